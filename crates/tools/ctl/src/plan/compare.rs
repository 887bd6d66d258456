//! Compares a source with the cluster, and decides what happens to each key.
//!
//! *Invariants.* The cluster is read at one revision, and nothing is written. Without a flag, no
//! key that has a lease on either side is changed.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use bytes::Bytes;
use cli::bar::{Bar, Unit};
use cli::failure::{Outcome, fail};
use cli::flag::Values;
use explore::{Entry, Sorted, Spool, Subtree};
use proto::mvccpb::KeyValue;

use super::{Origin, Source, Target, require_all};
use crate::explore::failed;

/// What happens to a key, in the order of the preview.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Delete,
    Overwrite,
    Create,
}

/// The change of one key.
pub(super) struct Change<'a> {
    pub(super) action: Action,
    pub(super) key: Bytes,
    /// The key in the source, unless it is deleted.
    pub(super) wanted: Option<&'a Entry>,
    /// The lease to attach, or 0.
    pub(super) lease: i64,
    /// The key's mod revision in the cluster, or 0 if it is absent.
    pub(super) mod_revision: i64,
    /// Whether the key takes more space afterwards.
    pub(super) grows: bool,
}

/// The changes that make a cluster equal to a source.
pub struct Plan<'a> {
    pub(super) target: &'a Target,
    pub(super) source: &'a Source,
    /// The revision at which the cluster was read.
    pub(crate) revision: i64,
    /// Sorted by action and key.
    pub(super) changes: Vec<Change<'a>>,
    /// The keys that differ but are left for their lease, each with the reason.
    pub(super) skipped: Vec<(Bytes, &'static str)>,
    pub(super) equal: usize,
    /// The number of selected keys that are only in the cluster, and stay.
    pub(super) others: usize,
    /// The number of changes that write a key without the lease that it had.
    pub(super) without_lease: usize,
    /// The values that the changes replace, if the preview shows differences.
    pub(super) replaced: Option<Sorted>,
}

const HAS_LEASE: &str = "it has a lease; see --include-leased";
const HAD_LEASE: &str = "it had a lease; see --without-leases";

impl<'a> Plan<'a> {
    /// Compares `source` with the cluster at `revision`, where 0 means the current one. Passes each
    /// key that it reads to `inspect`.
    pub async fn make(
        target: &'a Target,
        source: &'a Source,
        values: &Values,
        revision: i64,
        inspect: &mut dyn FnMut(&KeyValue) -> Outcome,
    ) -> Outcome<Plan<'a>> {
        let subtree = target.open(&source.selection, revision).await?;
        if source.deletes {
            require_all(&subtree)?;
        }
        let shows_differences = match values.changed("diff") {
            true => values.bool("diff"),
            false => std::io::stdout().is_terminal(),
        };
        let replaced = shows_differences.then(|| Spool::new(&source.rows.directory));
        let mut replaced = replaced.transpose().map_err(failed)?;
        let plan = Plan {
            target,
            source,
            revision: subtree.revision,
            changes: Vec::new(),
            skipped: Vec::new(),
            equal: 0,
            others: 0,
            without_lease: 0,
            replaced: None,
        };
        let mut planner = Planner {
            plan,
            subtree: &subtree,
            includes_leased: values.bool("include-leased"),
            drops_leases: values.bool("without-leases"),
            leases: BTreeMap::new(),
        };
        let bar = Bar::delayed("Comparing", subtree.keys.cast_unsigned(), Unit::Pieces);
        let mut absent = Vec::from_iter(source.rows.entries.iter().map(Some));
        let mut rows = subtree.rows();
        while let Some(live) = rows.next().await.map_err(failed)? {
            bar.add(1);
            inspect(&live)?;
            let wanted = source.rows.position(&live.key).and_then(|index| absent[index].take());
            let is_changed = match wanted {
                Some(wanted) => planner.write(wanted, Some(&live)).await?,
                None => source.selection.contains(&live.key)? && planner.delete(&live)?,
            };
            if let Some(replaced) = replaced.as_mut().filter(|_| is_changed) {
                replaced.push(&live).map_err(failed)?;
            }
        }
        for wanted in absent.into_iter().flatten() {
            if planner.write(wanted, None).await? && !subtree.includes(&wanted.row.key) {
                let key = (target.show)(&wanted.row.key);
                return Err(fail(format!("nothing was changed: you may not read the key {key}")));
            }
        }
        let mut plan = planner.plan;
        plan.changes.sort_by(|a, b| (a.action, &a.key).cmp(&(b.action, &b.key)));
        plan.skipped.sort();
        plan.replaced = replaced.map(Spool::sort).transpose().map_err(failed)?;
        Ok(plan)
    }

    /// Whether a key with `prefix` would be deleted.
    pub(crate) fn deletes_below(&self, prefix: &[u8]) -> bool {
        let is_before = |it: &Change<'_>| it.action == Action::Delete && *it.key < *prefix;
        let next = self.changes.get(self.changes.partition_point(is_before));
        next.is_some_and(|it| it.action == Action::Delete && it.key.starts_with(prefix))
    }

    /// Whether the selected keys of the cluster are exactly those of the source.
    pub fn is_equal(&self) -> bool {
        self.changes.is_empty() && self.skipped.is_empty() && self.others == 0
    }
}

struct Planner<'a, 'b> {
    plan: Plan<'a>,
    subtree: &'b Subtree<'a>,
    includes_leased: bool,
    drops_leases: bool,
    /// Whether each lease that was looked up exists.
    leases: BTreeMap<i64, bool>,
}

impl<'a> Planner<'a, '_> {
    /// Plans for a selected key that the source lacks. Returns whether the key changes.
    fn delete(&mut self, live: &KeyValue) -> Outcome<bool> {
        let source = self.plan.source;
        let is_known = match &source.origin {
            Origin::Import(Some(exported)) => {
                let rest = &live.key[source.selection.prefix.len()..];
                exported.contains(&[&exported.prefix[..], rest].concat())?
            }
            _ => true,
        };
        if !(source.deletes && is_known) {
            self.plan.others += 1;
            return Ok(false);
        }
        // A slice would keep the entire page in memory.
        let (key, mod_revision) = (Bytes::copy_from_slice(&live.key), live.mod_revision);
        if live.lease != 0 && !self.includes_leased {
            return Ok(self.skip(key, HAS_LEASE));
        }
        let (action, wanted) = (Action::Delete, None);
        self.plan.changes.push(Change {
            action,
            key,
            wanted,
            lease: 0,
            mod_revision,
            grows: false,
        });
        Ok(true)
    }

    /// Plans for a key of the source. Returns whether the key changes.
    async fn write(&mut self, wanted: &'a Entry, live: Option<&KeyValue>) -> Outcome<bool> {
        let Source { rows, origin, .. } = self.plan.source;
        let has_value = match live {
            Some(live) if live.value.len() == wanted.length => {
                rows.value(wanted).map_err(failed)? == live.value
            }
            _ => false,
        };
        let (old_lease, live_lease) = (wanted.row.lease, live.map_or(0, |live| live.lease));
        let is_import = matches!(origin, Origin::Import(_));
        if has_value && (is_import || old_lease == live_lease) {
            self.plan.equal += 1;
            return Ok(false);
        }
        // Without these flags the key is skipped whether or not its old lease exists.
        let needs_lookup = old_lease != 0 && (self.includes_leased || self.drops_leases);
        let is_alive = needs_lookup && !is_import && self.has_lease(old_lease).await?;
        let loses_lease = old_lease != 0 && !is_alive;
        let lease = match is_alive {
            true => old_lease,
            false if is_import => live_lease,
            false => 0,
        };
        // An earlier undo has put the key back without its lease.
        if has_value && self.drops_leases && lease == live_lease {
            self.plan.equal += 1;
            return Ok(false);
        }
        let key = wanted.row.key.clone();
        if (live_lease != 0 || is_alive) && !self.includes_leased {
            return Ok(self.skip(key, HAS_LEASE));
        } else if loses_lease && !self.drops_leases {
            return Ok(self.skip(key, HAD_LEASE));
        }
        self.plan.without_lease += usize::from(loses_lease && lease == 0);
        self.plan.changes.push(Change {
            action: if live.is_some() { Action::Overwrite } else { Action::Create },
            key,
            wanted: Some(wanted),
            lease,
            mod_revision: live.map_or(0, |live| live.mod_revision),
            grows: live.is_none_or(|live| live.value.len() < wanted.length),
        });
        Ok(true)
    }

    fn skip(&mut self, key: Bytes, reason: &'static str) -> bool {
        self.plan.skipped.push((key, reason));
        false
    }

    async fn has_lease(&mut self, id: i64) -> Outcome<bool> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let exists = self.subtree.lease(id).await.map_err(failed)?.ttl >= 0;
        self.leases.insert(id, exists);
        Ok(exists)
    }
}
