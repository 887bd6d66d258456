//! Implements `--namespace`: adds a prefix to keys in requests and removes it from responses.
//!
//! *Invariants.* No request reaches a key outside the prefix. Empty keys are rejected here, because
//! a member would accept them once the prefix is added.
//!
//! *Contract.* `client/v3/namespace` of etcd v3.7, except that locks and elections get the prefix
//! too.

use base::key::prefix_end;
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
        match &end[..] {
            [] => {}
            [0] => *end = prefix_end(&self.0).into(),
            _ => self.add_prefix(end),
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

    fn strip_prefixes<'a>(&self, rows: impl IntoIterator<Item = &'a mut KeyValue>) {
        rows.into_iter().for_each(|row| self.strip_prefix(&mut row.key));
    }
}

/// A request whose keys must be moved into the namespace.
pub(super) trait NamespacedRequest {
    /// Adds the namespace prefix to all keys of the request.
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected>;
}

/// A response whose keys must be moved out of the namespace.
pub(super) trait NamespacedResponse {
    /// Removes the namespace prefix from all keys of the response.
    fn leave(&mut self, namespace: &Namespace);
}

impl NamespacedRequest for pb::RangeRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_required_prefixes(&mut self.key, &mut self.range_end)
    }
}

impl NamespacedRequest for pb::PutRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_required_prefixes(&mut self.key, &mut Bytes::new())
    }
}

impl NamespacedRequest for pb::DeleteRangeRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_required_prefixes(&mut self.key, &mut self.range_end)
    }
}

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

impl NamespacedRequest for pb::LeaseTimeToLiveRequest {
    fn enter(&mut self, _: &Namespace) -> Result<(), Rejected> {
        Ok(())
    }
}

impl NamespacedRequest for lock::LockRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_prefix(&mut self.name);
        Ok(())
    }
}

impl NamespacedRequest for lock::UnlockRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_required_prefixes(&mut self.key, &mut Bytes::new())
    }
}

impl NamespacedRequest for election::CampaignRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_prefix(&mut self.name);
        Ok(())
    }
}

impl NamespacedRequest for election::LeaderRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        namespace.add_prefix(&mut self.name);
        Ok(())
    }
}

/// Adds the prefix to the leader key in an election request. The member rejects a missing key.
fn enter_leader(leader: &mut Option<election::LeaderKey>, namespace: &Namespace) {
    if let Some(leader) = leader {
        namespace.add_prefix(&mut leader.name);
        namespace.add_prefix(&mut leader.key);
    }
}

impl NamespacedRequest for election::ProclaimRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        enter_leader(&mut self.leader, namespace);
        Ok(())
    }
}

impl NamespacedRequest for election::ResignRequest {
    fn enter(&mut self, namespace: &Namespace) -> Result<(), Rejected> {
        enter_leader(&mut self.leader, namespace);
        Ok(())
    }
}

impl NamespacedResponse for pb::RangeResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.strip_prefixes(&mut self.kvs);
    }
}

impl NamespacedResponse for pb::RangeStreamResponse {
    fn leave(&mut self, namespace: &Namespace) {
        if let Some(response) = &mut self.range_response {
            response.leave(namespace);
        }
    }
}

impl NamespacedResponse for pb::PutResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.strip_prefixes(&mut self.prev_kv);
    }
}

impl NamespacedResponse for pb::DeleteRangeResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.strip_prefixes(&mut self.prev_kvs);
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

impl NamespacedResponse for pb::WatchResponse {
    fn leave(&mut self, namespace: &Namespace) {
        for event in &mut self.events {
            namespace.strip_prefixes(event.kv.iter_mut().chain(&mut event.prev_kv));
        }
    }
}

impl NamespacedResponse for pb::LeaseTimeToLiveResponse {
    fn leave(&mut self, namespace: &Namespace) {
        // Keys outside the namespace are hidden.
        self.keys.retain(|key| key.starts_with(&namespace.0));
        self.keys.iter_mut().for_each(|key| namespace.strip_prefix(key));
    }
}

impl NamespacedResponse for lock::LockResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.strip_prefix(&mut self.key);
    }
}

impl NamespacedResponse for lock::UnlockResponse {
    fn leave(&mut self, _: &Namespace) {}
}

impl NamespacedResponse for election::CampaignResponse {
    fn leave(&mut self, namespace: &Namespace) {
        if let Some(leader) = &mut self.leader {
            namespace.strip_prefix(&mut leader.name);
            namespace.strip_prefix(&mut leader.key);
        }
    }
}

impl NamespacedResponse for election::LeaderResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.strip_prefixes(&mut self.kv);
    }
}

impl NamespacedResponse for election::ProclaimResponse {
    fn leave(&mut self, _: &Namespace) {}
}

impl NamespacedResponse for election::ResignResponse {
    fn leave(&mut self, _: &Namespace) {}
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
