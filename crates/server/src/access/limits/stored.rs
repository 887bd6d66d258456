//! Tracks the prefixes that have a storage limit, and computes how much a write adds to each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use node::requests::plan::{RateClass, Request};
use parking_lot::RwLock;
use prost::Message;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use store::View;

use super::counter::{self, size};
use super::rules::Amount;
use super::usage::{Claim, Refusal, Space, Usage};
use crate::state::core::Core;

/// How long a write's space stays reserved after its client disconnects. The write may still be
/// applied during that time.
const ABANDONED_HOLD: Duration = Duration::from_millis(500);

/// The usage of every limited prefix, sorted by prefix.
#[derive(Default)]
pub(crate) struct Stored(RwLock<Vec<Arc<Usage>>>);

/// The space that is reserved for a write in progress.
#[must_use]
#[derive(Default)]
pub(crate) struct Reservation(Vec<(Arc<Usage>, Space)>);

impl Reservation {
    /// Releases the space, because the write has finished or will not be proposed.
    pub(crate) fn finish(mut self) {
        self.0.drain(..).for_each(|(usage, space)| usage.release(space));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !self.0.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let held = std::mem::take(&mut self.0);
            runtime.spawn(async move {
                tokio::time::sleep(ABANDONED_HOLD).await;
                held.into_iter().for_each(|(usage, space)| usage.release(space));
            });
        }
    }
}

impl Stored {
    /// Replaces the set of limited prefixes. A prefix that stays limited keeps its count.
    pub(super) fn limit(&self, prefixes: &BTreeMap<String, Amount>, core: &Arc<Core>) {
        let mut all = self.0.write();
        let before = std::mem::take(&mut *all);
        for (prefix, limit) in prefixes {
            let same = before.iter().find(|usage| usage.prefix == *prefix);
            let usage = same.map(Arc::clone).unwrap_or_else(|| {
                let usage = Arc::new(Usage::new(prefix.clone()));
                net::spawn(counter::run(Arc::downgrade(core), Arc::downgrade(&usage)));
                usage
            });
            usage.set_limit(*limit);
            all.push(usage);
        }
    }

    /// Calls `visit` with the keys and bytes of each prefix.
    pub(crate) fn each(&self, mut visit: impl FnMut(&str, i64, i64)) {
        for usage in &*self.0.read() {
            let Amount { keys, bytes } = usage.stored();
            visit(&usage.prefix, keys, bytes);
        }
    }

    /// Reserves the space that a write may add under each prefix. All writes reserve prefixes in
    /// the same order, so they cannot deadlock.
    pub(super) async fn reserve(
        &self,
        core: &Core,
        request: &dyn Request,
    ) -> Result<Reservation, Refusal> {
        let mut reservation = Reservation::default();
        for (usage, written) in self.affected(request) {
            let space = || space(&written, Some(&core.store.view()));
            let is_lock = request.rate_class(&core.store) == RateClass::Lock;
            let claim = Claim { space: &space, members: core.store.member_count(), is_lock };
            // Far from the limit, the present rows need not be read.
            let most = self::space(&written, None);
            if usage.reserve_if_ample(most, &claim) {
                reservation.0.push((usage, most));
                continue;
            }
            let reserved = tokio::time::timeout(core.options.request_timeout, usage.reserve(claim));
            match reserved.await.unwrap_or(Err(Refusal::Busy)) {
                Ok(space) => reservation.0.push((usage, space)),
                Err(refusal) => {
                    reservation.finish();
                    return Err(refusal);
                }
            }
        }
        Ok(reservation)
    }

    /// The limited prefixes that a request writes under, each with the written keys and value
    /// lengths.
    fn affected(&self, request: &dyn Request) -> Vec<(Arc<Usage>, BTreeMap<Bytes, usize>)> {
        let (all, mut found) = (self.0.read(), BTreeMap::<usize, BTreeMap<_, usize>>::new());
        request.stores(&mut |key, value| {
            // A prefix of the key is not greater than the key.
            let candidates = all.partition_point(|usage| usage.prefix.as_bytes() <= key);
            for at in (0..candidates).filter(|at| key.starts_with(all[*at].prefix.as_bytes())) {
                // If several branches of a transaction write the same key, count the longest value.
                let written = found.entry(at).or_default();
                let longest = written.entry(Bytes::copy_from_slice(key)).or_default();
                *longest = value.len().max(*longest);
            }
        });
        found.into_iter().map(|(at, written)| (Arc::clone(&all[at]), written)).collect()
    }
}

/// The most space that these writes can add. A write that shrinks a value frees no space for the
/// other writes, because it may be in a transaction branch that does not run.
/// Without a view, all keys count as new.
fn space(written: &BTreeMap<Bytes, usize>, view: Option<&View>) -> Space {
    let mut space = Space::default();
    for (key, value_bytes) in written {
        let before = view.and_then(|view| row(view, key)).as_ref().map(size);
        let after = i64::try_from(key.len() + value_bytes).unwrap_or(i64::MAX);
        let replaced =
            Amount { keys: before.is_some().into(), bytes: after.min(before.unwrap_or(0)) };
        space.growth = space.growth + Amount { keys: 1, bytes: after } - replaced;
        space.replaced = space.replaced + replaced;
    }
    space
}

/// Reads the current row of a key.
fn row(view: &View, key: &Bytes) -> Option<KeyValue> {
    let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let mut found = None;
    // A read error is ignored here, because the request itself will report it.
    view.range(&request, &mut |row| found = KeyValue::decode(row).ok()).ok()?;
    found
}
