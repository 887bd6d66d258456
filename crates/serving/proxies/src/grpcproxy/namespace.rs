//! Implements `--namespace`: adds a prefix to keys in requests and removes it from responses.
//!
//! *Invariants.* No request reaches a key outside the prefix. Empty keys are rejected here, because
//! a member would accept them once the prefix is added.
//!
//! *Contract.* `client/v3/namespace` of etcd v3.7, except that locks and elections get the prefix
//! too.

use base::key::{End, KeyRange, prefix_end};
use bytes::Bytes;
use node::requests::Rejected;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb::KeyValue;
use proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};

/// The key prefix of `--namespace`. An empty prefix means that there is no namespace.
#[derive(Debug, Clone, Default)]
pub(super) struct Namespace(Bytes);

impl Namespace {
    pub(super) fn new(prefix: &str) -> Self {
        Self(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    /// Whether no namespace is configured, so that keys pass through unchanged.
    pub(super) fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Puts the prefix in front of a key.
    pub(super) fn add_prefix(&self, key: &mut Bytes) {
        *key = [&self.0[..], key].concat().into();
    }

    /// Adds the prefix to both ends of a range. An unbounded range ends where the namespace ends.
    pub(super) fn add_prefixes(&self, key: &mut Bytes, end: &mut Bytes) {
        self.add_prefix(key);
        match End::of(end) {
            End::Single => {}
            End::Unbounded => *end = prefix_end(&self.0).into(),
            End::Before(_) => self.add_prefix(end),
        }
    }

    fn add_required_prefixes(&self, key: &mut Bytes, end: &mut Bytes) -> Result<(), Rejected> {
        if key.is_empty() {
            return Err(Rejected::EmptyKey);
        }
        self.add_prefixes(key, end);
        Ok(())
    }

    /// Removes the prefix from a key of a member's response.
    pub(super) fn strip_prefix(&self, key: &mut Bytes) {
        if key.starts_with(&self.0) {
            *key = key.slice(self.0.len()..);
        }
    }

    /// Whether a range of stored keys includes a key with the prefix.
    fn overlaps(&self, range: KeyRange<'_>) -> bool {
        range.start.starts_with(&self.0) || range.contains(&self.0)
    }

    fn strip_prefixes<'a>(&self, rows: impl IntoIterator<Item = &'a mut KeyValue>) {
        rows.into_iter().for_each(|row| self.strip_prefix(&mut row.key));
    }
}

/// A request whose keys must be moved into the namespace.
pub(super) trait NamespacedRequest {
    /// Adds the namespace prefix to all keys of the request. The default is for a request without
    /// keys.
    fn enter(&mut self, _: &Namespace) -> Result<(), Rejected> {
        Ok(())
    }
}

/// A response whose keys must be moved out of the namespace.
pub(super) trait NamespacedResponse {
    /// Removes the namespace prefix from all keys of the response. The default is for a response
    /// without keys.
    fn leave(&mut self, _: &Namespace) {}
}

/// Implements [`NamespacedRequest`] from a table of request types and the code that adds prefixes.
macro_rules! enter {
    (|$request:ident, $namespace:ident| $($($type:ty)|+ => $add:expr,)+) => {
        $($(impl NamespacedRequest for $type {
            fn enter(&mut self, $namespace: &Namespace) -> Result<(), Rejected> {
                let $request = self;
                $add;
                Ok(())
            }
        })+)+
    };
}

/// Implements [`NamespacedResponse`] from a table of response types and the code that strips
/// prefixes.
macro_rules! leave {
    (|$response:ident, $namespace:ident| $($type:ty => $strip:expr,)+) => {
        $(impl NamespacedResponse for $type {
            fn leave(&mut self, $namespace: &Namespace) {
                let $response = self;
                $strip;
            }
        })+
    };
}

enter! { |request, namespace|
    pb::RangeRequest | pb::DeleteRangeRequest =>
        namespace.add_required_prefixes(&mut request.key, &mut request.range_end)?,
    pb::PutRequest | lock::UnlockRequest =>
        namespace.add_required_prefixes(&mut request.key, &mut Bytes::new())?,
    lock::LockRequest | election::CampaignRequest | election::LeaderRequest =>
        namespace.add_prefix(&mut request.name),
    // The member rejects a request without a leader key.
    election::ProclaimRequest | election::ResignRequest =>
        if let Some(leader) = &mut request.leader {
            namespace.add_prefix(&mut leader.name);
            namespace.add_prefix(&mut leader.key);
        },
}

leave! { |response, namespace|
    pb::RangeResponse => namespace.strip_prefixes(&mut response.kvs),
    pb::RangeStreamResponse => if let Some(range) = &mut response.range_response {
        range.leave(namespace);
    },
    pb::PutResponse => namespace.strip_prefixes(&mut response.prev_kv),
    pb::DeleteRangeResponse => namespace.strip_prefixes(&mut response.prev_kvs),
    pb::WatchResponse => for event in &mut response.events {
        namespace.strip_prefixes(event.kv.iter_mut().chain(&mut event.prev_kv));
    },
    pb::LeaseTimeToLiveResponse => {
        // Keys outside the namespace are hidden.
        response.keys.retain(|key| key.starts_with(&namespace.0));
        response.keys.iter_mut().for_each(|key| namespace.strip_prefix(key));
    },
    // Permissions keep the prefix, because a grant names the stored keys.
    pb::AuthRoleGetResponse =>
        response.perm.retain(|it| namespace.overlaps(KeyRange::new(&it.key, &it.range_end))),
    lock::LockResponse => namespace.strip_prefix(&mut response.key),
    election::CampaignResponse => if let Some(leader) = &mut response.leader {
        namespace.strip_prefix(&mut leader.name);
        namespace.strip_prefix(&mut leader.key);
    },
    election::LeaderResponse => namespace.strip_prefixes(&mut response.kv),
}

impl NamespacedRequest for pb::LeaseTimeToLiveRequest {}
impl NamespacedRequest for pb::AuthRoleGetRequest {}
impl NamespacedResponse for lock::UnlockResponse {}
impl NamespacedResponse for election::ProclaimResponse {}
impl NamespacedResponse for election::ResignResponse {}

impl NamespacedRequest for pb::TxnRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        for compare in &mut self.compare {
            namespace.add_required_prefixes(&mut compare.key, &mut compare.range_end)?;
        }
        for operation in self.success.iter_mut().chain(&mut self.failure) {
            match &mut operation.request {
                Some(Request::RequestRange(request)) => request.enter(namespace)?,
                Some(Request::RequestPut(request)) => request.enter(namespace)?,
                Some(Request::RequestDeleteRange(request)) => request.enter(namespace)?,
                Some(Request::RequestTxn(request)) => request.enter(namespace)?,
                None => {}
            }
        }
        Ok(())
    }
}

impl NamespacedResponse for pb::TxnResponse {
    fn leave(&mut self, namespace: &Namespace) {
        for response in &mut self.responses {
            match &mut response.response {
                Some(Response::ResponseRange(response)) => response.leave(namespace),
                Some(Response::ResponsePut(response)) => response.leave(namespace),
                Some(Response::ResponseDeleteRange(response)) => response.leave(namespace),
                Some(Response::ResponseTxn(response)) => response.leave(namespace),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(prefix: &str, key: &str, end: &str) -> (Vec<u8>, Vec<u8>) {
        let (mut key, mut end) = (key.to_owned().into(), end.to_owned().into());
        Namespace::new(prefix).add_prefixes(&mut key, &mut end);
        (key.to_vec(), end.to_vec())
    }

    #[test]
    fn a_range_stays_inside_the_namespace() {
        let pair = |key: &str, end: &str| (key.as_bytes().to_vec(), end.as_bytes().to_vec());
        assert_eq!(interval("ns/", "a", ""), pair("ns/a", ""));
        assert_eq!(interval("ns/", "a", "b"), pair("ns/a", "ns/b"));
        assert_eq!(interval("ns/", "\0", "\0"), pair("ns/\0", "ns0"));
    }

    #[test]
    fn nested_transactions_get_the_prefix() {
        let namespace = Namespace::new("ns/");
        let of = |request| pb::RequestOp { request: Some(request) };
        let put = |key: &str| {
            of(Request::RequestPut(pb::PutRequest {
                key: key.to_owned().into(),
                ..Default::default()
            }))
        };
        let transaction = |key: &str| pb::TxnRequest {
            compare: vec![pb::Compare { key: "c".into(), ..Default::default() }],
            success: vec![of(Request::RequestTxn(pb::TxnRequest {
                failure: vec![put(key)],
                ..Default::default()
            }))],
            failure: vec![],
        };
        let mut entered = transaction("a");
        assert_eq!(entered.enter(&namespace), Ok(()));
        assert_eq!(entered.compare[0].key, "ns/c");
        assert_eq!(entered.success, transaction("ns/a").success);
        assert_eq!(transaction("").enter(&namespace), Err(Rejected::EmptyKey));
    }
}
