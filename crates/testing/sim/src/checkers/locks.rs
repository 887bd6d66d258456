//! Checks that a lock has one holder, in the order of its waiters, and that fencing works.
//!
//! Each key of a lock is a *place* in the lock's queue, from its creation to its deletion.
//!
//! *Invariants that are checked.*
//! 1. A client gets the lock for a place that the log has, and only after all older places are
//!    gone. So waiters get the lock in order, and none whose place has ended while it waited.
//! 2. A holder keeps its place until it sends a release, or its lease ends. With 1, this is mutual
//!    exclusion. [`super::leases`] checks that the lease does not end early.
//! 3. A fenced write takes effect only while its place is the oldest. So the fencing revisions of a
//!    lock never decrease.
//! 4. Without faults, every waiter gets the lock ([`still_waiting`]).
//!
//! *Absent.* Elections, which use the same queue.

use std::collections::BTreeMap;

use base::{MemberId, Moment, Revision};
use bytes::Bytes;

use super::Violation;
use super::model::{self, Truth};
use crate::history::{Call, ClientId, History};

const CHECKER: &str = "locks";

/// The beginning of the names of all locks.
const LOCKS: &[u8] = b"lock/";

/// The beginning of the keys that holders write.
const FENCED: &[u8] = b"fenced/";

/// A time in which a client believed that it held a lock.
#[derive(Debug, Clone)]
pub struct Hold {
    /// The holder.
    pub client: ClientId,
    /// The holder's key.
    pub key: Bytes,
    /// The create revision of that key.
    pub created: i64,
    /// When the client learned that it holds the lock.
    pub acquired: Moment,
    /// When the client sent its release.
    pub released: Option<Moment>,
}

/// The key to which the holders of the queue with this prefix write their fencing revisions.
pub fn fenced_key(prefix: &[u8]) -> Bytes {
    [FENCED, prefix].concat().into()
}

/// Returns one of `clients` that has not got a lock since the given time.
pub fn still_waiting(holds: &[Hold], clients: &[ClientId], since: Moment) -> Option<ClientId> {
    let has_held = |id| holds.iter().any(|hold| hold.client == id && hold.acquired >= since);
    clients.iter().copied().find(|id| !has_held(*id))
}

/// A place in a queue.
struct Place {
    key: Bytes,
    /// When a member first applied the deletion, and whether the key's lease had ended.
    deleted: Option<(Moment, bool)>,
    /// The revision of its last change.
    changed: Revision,
}

/// The places of each queue by their create revisions.
type Queues = BTreeMap<Vec<u8>, BTreeMap<i64, Place>>;

fn prefix_of(key: &[u8]) -> &[u8] {
    &key[..key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)]
}

/// Checks rules 1 to 3.
///
/// # Errors
/// A rule is violated, or the log cannot be read.
pub fn check(history: &History, truth: &Truth) -> Result<(), Violation> {
    if history.holds.is_empty() {
        return Ok(());
    }
    let queues = replay(history, truth)?;
    for hold in &history.holds {
        let wrong = |what: String| Violation::new(CHECKER, format!("{hold:?}: {what}"));
        check_hold(hold, &queues).map_err(wrong)?;
    }
    Ok(())
}

/// Collects the places, and checks each fenced write on the way.
fn replay(history: &History, truth: &Truth) -> Result<Queues, Violation> {
    let logged = model::logged(&history.log)?;
    let entries = BTreeMap::from_iter(logged.iter().map(|entry| (entry.request, entry)));
    let mut queues = Queues::new();
    for revision in (2..=truth.revision().get()).map(Revision) {
        let Some(entry) = truth.maker(revision).and_then(|id| entries.get(&id)) else { continue };
        for change in truth.changes(revision) {
            let key = &change.kv.key;
            if let Some(prefix) = key.strip_prefix(FENCED).filter(|_| !change.is_delete) {
                let mut places = queues.get(prefix).into_iter().flatten();
                let oldest = places.find(|(_, it)| it.deleted.is_none()).map(|(at, _)| *at);
                if oldest.is_none_or(|oldest| change.kv.value != oldest.to_string()) {
                    let fence = &change.kv.value;
                    let what =
                        format!("revision {revision} is fenced by {fence:?}, not {oldest:?}");
                    return Err(Violation::new(CHECKER, what));
                }
            } else if key.starts_with(LOCKS) {
                let members = (entry.index, MemberId::NONE)..(entry.index.next(), MemberId::NONE);
                let applied = history.log.applied.range(members).map(|(_, at)| *at).min();
                let is_revocation = matches!(entry.call, Some(Call::LeaseRevoke(_)));
                let deleted = applied.filter(|_| change.is_delete).map(|at| (at, is_revocation));
                let created = change.before.as_ref().unwrap_or(&change.kv).create_revision;
                let queue = queues.entry(prefix_of(key).to_vec()).or_default();
                queue.insert(created, Place { key: key.clone(), deleted, changed: revision });
            }
        }
    }
    Ok(queues)
}

fn check_hold(hold: &Hold, queues: &Queues) -> Result<(), String> {
    let queue = queues.get(prefix_of(&hold.key)).ok_or("the lock has no keys")?;
    let own = queue.get(&hold.created).filter(|place| place.key == hold.key);
    let own = own.ok_or("no such key was created")?;
    let remains = |place: &Place| place.deleted.is_none_or(|(at, _)| at > hold.acquired);
    if let Some((created, older)) = queue.range(..hold.created).find(|(_, it)| remains(it)) {
        return Err(format!("{:?} of revision {created} was still ahead", older.key));
    }
    let outlasts = |(_, older): (_, &Place)| older.changed >= own.changed;
    match own.deleted {
        Some(_) if queue.range(..hold.created).any(outlasts) => {
            Err("the key was deleted before its turn".to_owned())
        }
        Some((at, false)) if hold.released.is_none_or(|released| at < released) => {
            Err(format!("the key was deleted at {at:?}, although its lease lived"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
