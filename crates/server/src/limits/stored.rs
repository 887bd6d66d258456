//! The prefixes with a limit, and what a write would add to each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use node::requests::plan::{RateClass, Request};
use parking_lot::RwLock;
use prost::Message;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use store::{Shared, View};

use super::counter::{self, size};
use super::rules::Amount;
use super::usage::{Claim, Refusal, Space, Usage};
use crate::core::Core;

/// How long the space of a write remains reserved after its client has gone: it may still be
/// applied.
const ABANDONED_HOLD: Duration = Duration::from_millis(500);

/// Every prefix with a limit, in the order of the prefixes.
#[derive(Default)]
pub(crate) struct Stored(RwLock<Vec<Arc<Usage>>>);

/// The space of a write in progress.
#[must_use]
#[derive(Default)]
pub(crate) struct Reservation(Vec<(Arc<Usage>, Space)>);

impl Reservation {
    /// The write has ended, or will not be proposed.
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
    /// From now on these are limited.
    pub(super) fn limit(&self, prefixes: &BTreeMap<String, Amount>, core: &Arc<Core>) {
        let mut all = self.0.write();
        let before = std::mem::take(&mut *all);
        for (prefix, limit) in prefixes {
            let same = before.iter().find(|usage| usage.prefix == *prefix);
            let usage = same.map(Arc::clone).unwrap_or_else(|| {
                let usage = Arc::new(Usage::new(prefix.clone()));
                tokio::spawn(counter::run(Arc::downgrade(core), Arc::downgrade(&usage)));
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

    /// Reserves what a write may add under each prefix. All writes take their prefixes in the same
    /// order, so none waits for another that waits for it.
    pub(super) async fn reserve(
        &self,
        core: &Core,
        request: &dyn Request,
    ) -> Result<Reservation, Refusal> {
        let mut reservation = Reservation::default();
        for (usage, written) in self.affected(request) {
            let space = || space(&core.store, &written);
            let is_lock = request.rate_class(&core.store) == RateClass::Lock;
            let claim = Claim { space: &space, members: core.store.members().len(), is_lock };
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

    /// The prefixes under which a request writes, each with the keys and the lengths of the values.
    fn affected(&self, request: &dyn Request) -> Vec<(Arc<Usage>, BTreeMap<Bytes, usize>)> {
        let under = |usage: &Arc<Usage>| {
            let mut written: BTreeMap<Bytes, usize> = BTreeMap::new();
            request.stores(&mut |key, value| {
                if key.starts_with(usage.prefix.as_bytes()) {
                    // Of a key that is written in several branches the longest value counts.
                    let longest = written.entry(Bytes::copy_from_slice(key)).or_default();
                    *longest = value.len().max(*longest);
                }
            });
            (!written.is_empty()).then(|| (Arc::clone(usage), written))
        };
        self.0.read().iter().filter_map(under).collect()
    }
}

/// What these writes add at most. One that shrinks its key makes no room for the others, because
/// it may be in a branch that is not taken.
fn space(store: &Shared, written: &BTreeMap<Bytes, usize>) -> Space {
    let (view, mut space) = (store.view(), Space::default());
    for (key, value_bytes) in written {
        let before = row(&view, key).as_ref().map(size);
        let after = i64::try_from(key.len() + value_bytes).unwrap_or(i64::MAX);
        let replaced =
            Amount { keys: before.is_some().into(), bytes: after.min(before.unwrap_or(0)) };
        space.growth = space.growth + Amount { keys: 1, bytes: after } - replaced;
        space.replaced = space.replaced + replaced;
    }
    space
}

/// The newest value of a key.
fn row(view: &View, key: &Bytes) -> Option<KeyValue> {
    let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let mut found = None;
    // A read error is reported by the request itself.
    view.range(&request, &mut |row| found = KeyValue::decode(row).ok()).ok()?;
    found
}
