//! Converts v2 keys to v3 keys.
//!
//! *Invariants.* One commit adds all v3 keys and removes the v2 keys. No v3 key is overwritten.
//!
//! *Absent.* Directories, which v3 does not have, and users, whose passwords are hashed.
//!
//! *Contract.* `etcdctl migrate` of etcd v3.4 for key names and values. That tool turns expiring
//! keys into permanent keys, which this one does not.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{LeaseId, Moment};
use bytes::Bytes;
use proto::etcdserverpb::{LeaseGrantRequest, PutRequest};

use super::node::{Content, Node};
use super::tree::Tree;
use super::{Old, path};
use crate::store::Store;

/// Why v2 keys cannot become v3 keys.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ExportError {
    #[error("{count} of the keys already exist in v3, such as \"{}\"; use --prefix",
        .first.escape_ascii())]
    Conflict { count: usize, first: Bytes },
    #[error(transparent)]
    Put(#[from] crate::TxnError),
    #[error(transparent)]
    Grant(#[from] crate::ApplyError),
}

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Options for converting v2 keys to v3.
#[derive(Debug, Clone)]
pub struct ToV3 {
    /// The prefix that is added to each converted key.
    pub prefix: Bytes,
    /// The current time in nanoseconds since 1970. Keys that have expired by then are skipped.
    pub time: i64,
    /// Whether keys with a TTL are converted too, each with a lease.
    pub takes_expiring: bool,
}

/// The numbers of converted and skipped keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Made {
    /// The number of v3 keys that were created.
    pub keys: usize,
    /// The number of created keys that have a lease.
    pub leased: usize,
    /// The number of keys that were skipped because they have a TTL or have expired.
    pub left_out: usize,
}

/// A v2 key with its value, and the earliest expiration of the key and its parent directories.
struct Key {
    name: Bytes,
    value: Bytes,
    expiration: Option<i64>,
}

impl ToV3 {
    /// Selects the keys to convert and adds the prefix to their names.
    fn choose(&self, mut keys: Vec<Key>) -> Vec<Key> {
        keys.retain(|key| {
            key.expiration.is_none_or(|expiration| self.takes_expiring && expiration > self.time)
        });
        for key in &mut keys {
            key.name = [&self.prefix[..], &key.name].concat().into();
        }
        keys
    }
}

impl Tree {
    /// Lists all user keys, sorted by name.
    fn keys(&self) -> Vec<Key> {
        let root = Bytes::from_static(b"/1");
        let Ok(found) = self.find(&root).cloned() else { return Vec::new() };
        let mut keys = Vec::new();
        let mut left: Vec<(Bytes, Arc<Node>, Option<i64>)> = vec![(Bytes::new(), found, None)];
        while let Some((name, node, above)) = left.pop() {
            let expiration = above.into_iter().chain(node.expiration).min();
            match &node.content {
                Content::Value(value) => {
                    keys.push(Key { name, value: value.clone(), expiration });
                }
                Content::Children(children) => {
                    left.extend(children.iter().map(|(part, child)| {
                        (path::join(&name, part), Arc::clone(child), expiration)
                    }))
                }
            }
        }
        keys.sort_by(|one, other| one.name.cmp(&other.name));
        keys
    }
}

impl Store {
    /// Checks that converting would not overwrite a v3 key. If `old` is given, its keys are checked
    /// instead of the store's v2 keys. The error is a message for the operator.
    pub fn check_v3(&self, old: Option<&Old>, how: &ToV3) -> Result<(), ExportError> {
        let keys = match old {
            Some(old) => old.state.tree.keys(),
            None => self.shared.v2.state.lock().tree.keys(),
        };
        self.check_no_v3_conflict(&how.choose(keys))
    }

    /// Converts the v2 keys to v3 and removes them. This bypasses the log, so it is only for a
    /// stopped single-member cluster. The error is a message for the operator.
    pub fn make_v3(&mut self, how: &ToV3, now: Moment) -> Result<Made, ExportError> {
        let mut made = Made::default();
        let keys = self.shared.v2.state.lock().tree.keys();
        let all = keys.len();
        let keys = how.choose(keys);
        made.left_out = all - keys.len();
        self.check_no_v3_conflict(&keys)?;
        let mut leases = BTreeMap::new();
        for Key { name, value, expiration } in keys {
            let lease = match expiration {
                Some(expiration) => match leases.get(&expiration) {
                    Some(lease) => *lease,
                    None => {
                        let lease = self.lease_until(expiration, how.time, now)?;
                        leases.insert(expiration, lease);
                        lease
                    }
                },
                None => LeaseId(0),
            };
            made.keys += 1;
            made.leased += usize::from(expiration.is_some());
            let put = PutRequest { key: name, value, lease: lease.0, ..PutRequest::default() };
            self.write(|writer| writer.put(&put))?;
        }
        self.leave_native();
        Ok(made)
    }

    fn check_no_v3_conflict(&self, keys: &[Key]) -> Result<(), ExportError> {
        let index = self.view.core().index.read();
        let revision = self.view.revision();
        let mut taken = keys.iter().filter(|key| index.get(&key.name, revision).is_some());
        let Some(first) = taken.next() else { return Ok(()) };
        Err(ExportError::Conflict { count: 1 + taken.count(), first: first.name.clone() })
    }

    /// Grants a lease that expires at `end`. Its ID is `end`, or the next unused number.
    fn lease_until(&mut self, end: i64, time: i64, now: Moment) -> Result<LeaseId, ExportError> {
        let left = end - time;
        let ttl = left / NANOS_PER_SECOND + i64::from(left % NANOS_PER_SECOND > 0);
        let ttl = ttl.max(self.options.min_lease_ttl);
        let is_free = |id: &i64| !self.shared.lessor.exists(LeaseId(*id));
        let id = (end..).find(is_free).unwrap_or(end);
        let granted = self.grant(&LeaseGrantRequest { id, ttl }, now);
        granted.map(|_| LeaseId(id)).map_err(ExportError::Grant)
    }
}
