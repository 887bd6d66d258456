//! Compares a subtree of the running cluster with its past, and lists the changes that undo needs.
//!
//! *Invariants.* The cluster is read at one revision, and nothing is written. A plan holds keys,
//! but no values.

use std::collections::BTreeMap;

use bytes::Bytes;
use cli::failure::{Failure, Outcome, fail};
use ctl::{RequestError, Requester};
use proto::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest, ResponseHeader};
use proto::mvccpb::KeyValue;
use store::View;

use crate::subtree::{self, Subtree};

/// The size limit of a response. A page that exceeds it is requested again with fewer keys.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The number of keys in a page is adjusted so that a page has about this size.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS_FIRST: i64 = 8;
const PAGE_KEYS_MAX: i64 = 1024;

/// What is done to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Recreate,
    Revert,
    Delete,
}

/// The change of one key.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) action: Action,
    /// The key's mod revision in the preview, or 0 if it was absent.
    pub(super) mod_revision: i64,
    /// The lease to attach, or 0.
    pub(super) lease: i64,
}

/// The flags that decide which changes are made.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) keeps_new: bool,
    pub(super) drops_leases: bool,
}

/// The result of the comparison.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The revision at which the cluster was read.
    pub(super) revision: i64,
    /// The changes, sorted by key.
    pub(super) changes: Vec<Change>,
    /// The keys that are left out because their lease is gone, each with that lease.
    pub(super) expired: Vec<(Bytes, i64)>,
    /// The number of changes that put a key back without the lease that it had.
    pub(super) without_lease: usize,
    /// The number of new keys that `--keep-new` leaves.
    pub(super) retained: usize,
}

/// The ID and the current revision of `cluster`, for a user who may read `prefix`.
pub(super) async fn header(cluster: &Requester, prefix: &[u8]) -> Outcome<ResponseHeader> {
    let key = Bytes::copy_from_slice(prefix);
    let request = RangeRequest { key, count_only: true, ..RangeRequest::default() };
    let response = cluster.read(&rpc::kv::RANGE, &request).await;
    Ok(response.map_err(|error| unreadable(&error))?.header.unwrap_or_default())
}

/// Whether the cluster's own history shows that it had the subtree of `past` at `revision`.
pub(super) async fn had(cluster: &Requester, past: &View, prefix: &[u8], revision: i64) -> bool {
    let options = Options { keeps_new: false, drops_leases: false };
    let plan = make(cluster, past, prefix, revision, options).await;
    plan.is_ok_and(|plan| plan.changes.is_empty() && plan.expired.is_empty())
}

/// Compares the keys with `prefix` in `cluster` with those in `past`. The cluster is read at
/// `revision`, where 0 means the current one.
pub(super) async fn make(
    cluster: &Requester,
    past: &View,
    prefix: &[u8],
    revision: i64,
    options: Options,
) -> Outcome<Plan> {
    let mut planner = Planner { cluster, options, leases: BTreeMap::new(), plan: Plan::default() };
    let mut past = Subtree::new(past, prefix);
    let mut request = RangeRequest { limit: PAGE_KEYS_FIRST, revision, ..subtree::request(prefix) };
    loop {
        let page = match cluster.read(&rpc::kv::RANGE, &request).await {
            Err(error) if error.is_too_large() && request.limit > 1 => {
                request.limit = (request.limit / PAGE_KEYS_FIRST).max(1);
                continue;
            }
            result => result.map_err(|error| unreadable(&error))?,
        };
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
            planner.plan.revision = request.revision;
        }
        for live in &page.kvs {
            while let Some(old) = past.next_if(|key| *key < live.key)? {
                planner.put_back(old, None).await?;
            }
            match past.next_if(|key| *key == live.key)? {
                Some(old) => planner.put_back(old, Some(live)).await?,
                None => planner.delete(live),
            }
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
        let bytes: usize = page.kvs.iter().map(|row| row.key.len() + row.value.len()).sum();
        let limit = if bytes > PAGE_BYTES { request.limit / 2 } else { request.limit * 2 };
        (request.key, request.limit) =
            (subtree::successor(&last.key), limit.clamp(1, PAGE_KEYS_MAX));
    }
    while let Some(old) = past.next_if(|_| true)? {
        planner.put_back(old, None).await?;
    }
    Ok(planner.plan)
}

fn unreadable(error: &RequestError) -> Failure {
    fail(format!("cannot read from the cluster, so nothing was changed: {error}"))
}

struct Planner<'a> {
    cluster: &'a Requester,
    options: Options,
    /// Whether each lease that was looked up exists.
    leases: BTreeMap<i64, bool>,
    plan: Plan,
}

impl Planner<'_> {
    fn delete(&mut self, live: &KeyValue) {
        if self.options.keeps_new {
            self.plan.retained += 1;
            return;
        }
        // A slice would keep the whole page in memory.
        let (key, mod_revision) = (Bytes::copy_from_slice(&live.key), live.mod_revision);
        self.plan.changes.push(Change { key, action: Action::Delete, mod_revision, lease: 0 });
    }

    async fn put_back(&mut self, mut old: KeyValue, live: Option<&KeyValue>) -> Outcome {
        let is_in_place = |old: &KeyValue| live.is_some_and(|live| subtree::is_same(old, live));
        if is_in_place(&old) {
            return Ok(());
        }
        let key = Bytes::copy_from_slice(&old.key);
        if old.lease != 0 && !self.has_lease(old.lease).await? {
            if !self.options.drops_leases {
                self.plan.expired.push((key, old.lease));
                return Ok(());
            }
            old.lease = 0;
            if is_in_place(&old) {
                return Ok(());
            }
            self.plan.without_lease += 1;
        }
        let (action, mod_revision) =
            live.map_or((Action::Recreate, 0), |live| (Action::Revert, live.mod_revision));
        self.plan.changes.push(Change { key, action, mod_revision, lease: old.lease });
        Ok(())
    }

    async fn has_lease(&mut self, id: i64) -> Outcome<bool> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = self.cluster.read(&rpc::lease::LEASE_TIME_TO_LIVE, &request).await;
        let exists = response.map_err(|error| unreadable(&error))?.ttl >= 0;
        self.leases.insert(id, exists);
        Ok(exists)
    }
}
