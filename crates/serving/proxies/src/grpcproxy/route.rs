//! Decides how the proxy handles each gRPC method, including whether its keys get the namespace.
//!
//! *Invariants.* A method that is neither listed here nor marked `keyless` is refused if there is a
//! namespace. Unknown methods are rejected before routing.

use grpc::method::Method;
use proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};

use super::forward::Translation;
use super::kv::WriteKind;

/// The handler for a gRPC method.
pub(super) enum Route {
    Range,
    Write(WriteKind),
    Rare(Rare),
}

/// The handler for a method that is called less often than reads and writes.
pub(super) enum Rare {
    Watch,
    KeepAlive,
    MemberList,
    Namespaced(Translation),
    /// Forwarded without regard to the namespace.
    Unchanged,
    /// Forwarded unless there is a namespace.
    WithoutNamespace,
}

pub(super) const fn route(method: Method) -> Route {
    use Method as M;
    use Rare::Namespaced;
    use Translation as T;
    Route::Rare(match method {
        M::Range => return Route::Range,
        M::Put => return Route::Write(WriteKind::of::<pb::PutRequest, pb::PutResponse>()),
        M::DeleteRange => {
            return Route::Write(WriteKind::of::<pb::DeleteRangeRequest, pb::DeleteRangeResponse>());
        }
        M::Txn => return Route::Write(WriteKind::of::<pb::TxnRequest, pb::TxnResponse>()),
        M::Watch => Rare::Watch,
        M::LeaseKeepAlive => Rare::KeepAlive,
        M::MemberList => Rare::MemberList,
        M::RangeStream => Namespaced(T::of::<pb::RangeRequest, pb::RangeStreamResponse>()),
        M::Observe => Namespaced(T::of::<election::LeaderRequest, election::LeaderResponse>()),
        M::LeaseTimeToLive => {
            Namespaced(T::of::<pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse>())
        }
        M::Lock => Namespaced(T::of::<lock::LockRequest, lock::LockResponse>()),
        M::Unlock => Namespaced(T::of::<lock::UnlockRequest, lock::UnlockResponse>()),
        M::Campaign => Namespaced(T::of::<election::CampaignRequest, election::CampaignResponse>()),
        M::Proclaim => Namespaced(T::of::<election::ProclaimRequest, election::ProclaimResponse>()),
        M::Leader => Namespaced(T::of::<election::LeaderRequest, election::LeaderResponse>()),
        M::Resign => Namespaced(T::of::<election::ResignRequest, election::ResignResponse>()),
        M::RoleGet => Namespaced(T::of::<pb::AuthRoleGetRequest, pb::AuthRoleGetResponse>()),
        // A keyless method may administer the whole cluster, as in etcd. Permissions name keys as
        // the members store them.
        _ if method.info().is_keyless => Rare::Unchanged,
        _ => Rare::WithoutNamespace,
    })
}
