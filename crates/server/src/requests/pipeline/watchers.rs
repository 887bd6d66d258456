//! Checks the running watchers of a stream, which is one long call of one user.

use std::collections::BTreeMap;

use base::WatchId;
use node::requests::Rejected;
use node::requests::authorization::{Purpose, Waited};
use node::requests::plan::WatchedKeys;
use store::watch::Watched;

use super::Permit;

/// The permit of a watch stream.
pub(crate) struct WatchPermit {
    pub(crate) permit: Permit,
    pub(super) checked_at: u64,
}

impl WatchPermit {
    /// The count of auth changes up to which all watchers are checked.
    pub(crate) fn checked_at(&self) -> u64 {
        self.checked_at
    }

    /// Notes an admitted watcher. The first watcher begins the call.
    pub(crate) fn add(&mut self, admitted: Permit, keys: &WatchedKeys<'_>, is_first: bool) {
        if is_first {
            self.permit = admitted;
        }
        // The other watchers may have been checked again while this one waited for its admission.
        if !matches!(self.permit.decide(keys, Purpose::Serve, &Waited::default()), Ok(Ok(_))) {
            self.checked_at = 0;
        }
    }

    /// Returns the watchers that have lost their permission. They share one read index.
    pub(crate) async fn denials(
        &mut self,
        watchers: impl Iterator<Item = (WatchId, &Watched)>,
    ) -> BTreeMap<WatchId, Rejected> {
        let (permit, mut denied, mut waited) =
            (&mut self.permit, BTreeMap::new(), Waited::default());
        let auth = permit.pipeline.0.store.auth();
        let since = std::mem::replace(&mut self.checked_at, auth.changes());
        if !auth.read(|auth| auth.has_changed_for(permit.user_name(), since)) {
            return denied;
        }
        for (id, Watched { key, range_end, .. }) in watchers {
            tokio::task::consume_budget().await;
            let keys = WatchedKeys { key, range_end };
            match permit.authorize_with(&keys, Purpose::Serve, &mut waited).await {
                // A stream from before `auth enable` gets its user here.
                Ok(grant) => permit.grant = grant.for_long_call(),
                Err(reason) => drop(denied.insert(id, reason)),
            }
        }
        denied
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use proto::etcdserverpb::{
        AuthUserAddRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    };

    use super::*;
    use crate::requests::cluster::members;
    use crate::tests::{apply, enable_auth, poll_once, with_member};

    fn watched() -> Watched {
        Watched { key: "a".into(), range_end: "".into(), filter: <_>::default(), prev_kv: false }
    }

    #[tokio::test]
    async fn denied_watchers_share_one_read_index() {
        with_member(<_>::default(), async |api| {
            // A member that is alone would not wait for a read index.
            let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let urls = [format!("http://{}", silent.local_addr().unwrap())];
            let mut stream = WatchPermit { permit: Permit::of(api, ""), checked_at: 0 };
            members::add(&stream.permit, &urls, true).await.unwrap();
            enable_auth(api).await;
            let keys = watched();
            let mut denials = pin!(stream.denials((0..1_000).map(|id| (WatchId(id), &keys))));
            let mut polled = poll_once(denials.as_mut());
            if polled.is_pending() {
                // The first may be answered in the same batch, just before that of the watchers.
                for _ in 0..2 {
                    api.read_index().await.unwrap();
                }
                polled = poll_once(denials);
            }
            assert_eq!(polled.map(|denied| denied.len()), 1_000.into());
        })
        .await;
    }

    #[tokio::test]
    async fn a_watcher_of_a_new_user_does_not_save_those_of_the_deleted_user() {
        with_member(<_>::default(), async |api| {
            let add_ann = async || {
                apply(api, AuthUserAddRequest { name: "ann".into(), ..<_>::default() }).await;
                apply(api, AuthUserGrantRoleRequest { user: "ann".into(), role: "root".into() })
                    .await;
                Permit::of(api, "ann")
            };
            enable_auth(api).await;
            let mut stream = WatchPermit { permit: add_ann().await, checked_at: 0 };
            apply(api, AuthUserDeleteRequest { name: "ann".into() }).await;
            stream.add(add_ann().await, &WatchedKeys { key: b"b", range_end: b"" }, false);
            let denied = stream.denials([(WatchId(0), &watched())].into_iter()).await;
            assert_eq!(denied, [(WatchId(0), Rejected::InvalidAuthToken)].into());
        })
        .await;
    }
}
