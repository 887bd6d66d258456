//! The node leases and pods of the simulated cluster, with the last known revision of each.
//!
//! *Invariants.* Only one client changes an object at a time, so the last response has the object's
//! current revision.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use base::Rng;
use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::CompareResult;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::KeyValue;

use super::Source;
use crate::commands::compare_mod;

/// The prefix of all keys.
pub(super) const PREFIX: &str = "/quorate-bench/kubernetes/";
/// The key prefix of each resource type, below `PREFIX`. Each has its own watch.
pub(super) const RESOURCES: [&str; 2] = ["leases/", "pods/"];
pub(super) const LEASES: usize = 0;
pub(super) const PODS: usize = 1;
/// The number of pods in a namespace. A list request reads one namespace.
pub(super) const PODS_PER_NAMESPACE: usize = 100;
/// The size of a node's lease object.
const LEASE_BYTES: usize = 400;
/// The range of the sizes of pods is this many times their mean excess over the smallest size. Pods
/// of 10 to 70 KB thus average 20 KB.
const SIZE_SPREAD: f64 = 6.0;
/// The magic bytes that API servers put before each protobuf value.
const MAGIC: &[u8; 4] = b"k8s\0";

/// All objects, numbered with the node leases first and the pods after them.
pub(super) struct Objects {
    /// Each value contains its send time, relative to this instant.
    pub(super) epoch: Instant,
    pub(super) source: Source,
    nodes: usize,
    pod_sizes: RangeInclusive<usize>,
    /// The mod revision of each object, or 0 if it does not exist.
    revisions: Vec<AtomicI64>,
    /// The revision of the newest event of each object, negated for a deletion.
    watched: Vec<AtomicI64>,
}

/// The change that a transaction makes if the object's revision is as expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Write,
    Delete,
}

impl Objects {
    pub(super) fn new(
        nodes: usize,
        pods: usize,
        pod_sizes: RangeInclusive<usize>,
        source: Source,
    ) -> Objects {
        let zeros = || (0..nodes + pods).map(|_| AtomicI64::new(0)).collect();
        Objects {
            epoch: Instant::now(),
            source,
            nodes,
            pod_sizes,
            revisions: zeros(),
            watched: zeros(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.revisions.len()
    }

    pub(super) fn nodes(&self) -> usize {
        self.nodes
    }

    pub(super) fn key(&self, object: usize) -> Bytes {
        match object.checked_sub(self.nodes) {
            None => format!("{PREFIX}leases/kube-node-lease/node-{object:07}").into(),
            Some(pod) => format!("{}pod-{pod:08}", namespace_of(pod)).into(),
        }
    }

    /// Records a watch event, unless the watch of another API server is further ahead.
    pub(super) fn note_event(&self, resource: usize, kv: &KeyValue) {
        let digits = kv.key.rsplit(|byte| *byte == b'-').next().unwrap_or_default();
        let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<usize>().ok());
        let first = if resource == PODS { self.nodes } else { 0 };
        let Some(watched) = number.and_then(|number| self.watched[first..].get(number)) else {
            return;
        };
        let new = if kv.version == 0 { -kv.mod_revision } else { kv.mod_revision };
        let if_newer = |old: i64| (old.abs() < kv.mod_revision).then_some(new);
        let _ = watched.try_update(Ordering::Relaxed, Ordering::Relaxed, if_newer);
    }

    /// Draws a pod's size, which it keeps. Sizes are exponentially distributed: most are small.
    fn pod_size(&self, object: usize) -> usize {
        let (&least, &most) = (self.pod_sizes.start(), self.pod_sizes.end());
        let uniform = Rng::new(object as u64).next_u64() as f64 / u64::MAX as f64;
        let share = (-uniform.ln() / SIZE_SPREAD).min(1.0);
        least + (share * (most - least) as f64) as usize
    }

    fn value(&self, object: usize) -> Bytes {
        let size = if object < self.nodes { LEASE_BYTES } else { self.pod_size(object) };
        let nanos = self.epoch.elapsed().as_nanos() as u64;
        let mut value = [&MAGIC[..], &nanos.to_be_bytes()].concat();
        value.resize(size.max(value.len()), b'x');
        value.into()
    }

    /// Builds a transaction as an API server does: change the object if its revision is as
    /// expected, and otherwise read it, unless objects are read from the cache.
    pub(super) fn transaction(&self, object: usize, change: Change) -> pb::TxnRequest {
        let (key, revision) = (self.key(object), self.revisions[object].load(Ordering::Relaxed));
        let compare = compare_mod(&key, CompareResult::Equal, revision);
        let read = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let change = match change {
            Change::Write => {
                let value = self.value(object);
                Request::RequestPut(pb::PutRequest { key, value, ..Default::default() })
            }
            Change::Delete => {
                let delete = pb::DeleteRangeRequest { key, ..Default::default() };
                Request::RequestDeleteRange(delete)
            }
        };
        let one = |request| vec![pb::RequestOp { request: Some(request) }];
        let failure = match self.source {
            Source::Store => one(Request::RequestRange(read)),
            Source::Cache => Vec::new(),
        };
        pb::TxnRequest { compare: vec![compare], success: one(change), failure }
    }

    /// Records the object's revision from a response. Returns false after a conflict, in which case
    /// the transaction must be retried.
    pub(super) fn note(&self, object: usize, change: Change, response: &pb::TxnResponse) -> bool {
        use pb::response_op::Response;
        let revision = match (response.succeeded, change) {
            (true, Change::Write) => response.header.as_ref().map_or(0, |header| header.revision),
            (true, Change::Delete) => 0,
            (false, _) => match response.responses.first().and_then(|one| one.response.as_ref()) {
                Some(Response::ResponseRange(range)) => {
                    range.kvs.first().map_or(0, |kv| kv.mod_revision)
                }
                _ => self.watched[object].load(Ordering::Relaxed).max(0),
            },
        };
        self.revisions[object].store(revision, Ordering::Relaxed);
        response.succeeded
    }
}

/// The key prefix of a pod's namespace.
pub(super) fn namespace_of(pod: usize) -> String {
    format!("{PREFIX}pods/namespace-{:06}/", pod / PODS_PER_NAMESPACE)
}

/// Decodes the send time from a value.
pub(super) fn sent_at(value: &[u8]) -> Option<Duration> {
    let time = value.strip_prefix(MAGIC)?.first_chunk()?;
    Some(Duration::from_nanos(u64::from_be_bytes(*time)))
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::compare::TargetUnion;

    use super::*;

    #[test]
    fn most_pods_are_small() {
        let objects = Objects::new(0, 5000, 10_000..=70_000, Source::Store);
        let mut sizes = Vec::from_iter((0..5000).map(|pod| objects.value(pod).len()));
        sizes.sort_unstable();
        assert!(sizes[0] >= 10_000 && sizes[2500] < 18_000 && sizes[4999] == 70_000);
        assert!((sizes.iter().sum::<usize>() / 5000).abs_diff(20_000) < 1000);
        assert_eq!(Objects::new(0, 1, 4096..=4096, Source::Store).value(0).len(), 4096);
    }

    #[test]
    fn revisions_follow_the_responses() {
        let objects = Objects::new(2, 3, 100..=100, Source::Store);
        let response = |succeeded, revision| {
            let kv = KeyValue { mod_revision: 5, ..Default::default() };
            let range = pb::RangeResponse { kvs: vec![kv], ..Default::default() };
            let read = pb::response_op::Response::ResponseRange(range);
            pb::TxnResponse {
                header: Some(pb::ResponseHeader { revision, ..Default::default() }),
                succeeded,
                responses: vec![pb::ResponseOp { response: Some(read) }],
            }
        };
        let expected = |object| match objects.transaction(object, Change::Write).compare[0] {
            pb::Compare { target_union: Some(TargetUnion::ModRevision(revision)), .. } => revision,
            _ => panic!("another condition"),
        };
        assert_eq!(expected(4), 0);
        assert!(!objects.note(4, Change::Write, &response(false, 9)));
        assert_eq!(expected(4), 5, "somebody else has written it");
        assert!(objects.note(4, Change::Write, &response(true, 10)));
        assert_eq!(expected(4), 10);
        assert!(objects.note(4, Change::Delete, &response(true, 11)));
        assert_eq!(expected(4), 0);
        assert!(sent_at(&objects.value(0)).is_some_and(|time| time <= objects.epoch.elapsed()));
    }
}
