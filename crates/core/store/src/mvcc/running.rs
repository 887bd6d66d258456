//! The running digest: a sum of row hashes that each commit updates, so that members can compare
//! their data without reading it.
//!
//! ```text
//!  digest(entry, compaction) = written up to the entry - removed up to the compaction
//! ```
//!
//! *Invariants.* The digest depends only on the log up to that entry and that compaction. It does
//! not depend on when a member started or committed, or on how far a later compaction has got.
//!
//! *Absent.* Everything that can differ between healthy members that once ran etcd: see
//! [`other_hash`], and decision 111 for why that splits no cluster. Work on the apply thread,
//! which only marks where each entry ends.
//!
//! *Contract.* Members exchange digests, so other hash functions need another path on the peer
//! port.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::num::Wrapping;
use std::sync::Arc;

use base::{LogIndex, Revision};
use bytes::Bytes;
use crc32c::crc32c;
use prost::Message;
use proto::authpb::{Permission, Role, User};
use serde::{Deserialize, Serialize};
use storage::bolt;

use super::chunk::Totals;
use super::digest::{mix, row_hash};
use super::index::{End, Index};
use super::revision::RevKey;
use super::row::key_of;
use super::view::{Core, View};
use crate::auth::RoleOrder;
use crate::backend::Tables;
use crate::error::Damage;
use crate::schema::{ALARM, AUTH, AUTH_ROLES, AUTH_USERS, LEASE};

/// The buckets that the digest covers besides `key`.
pub(crate) const BUCKETS: [&[u8]; 5] = [LEASE, ALARM, AUTH, AUTH_ROLES, AUTH_USERS];

/// The number of recent entries that have a digest: those of several full commits, in 1 MiB.
const ENTRIES_MAX: usize = 1 << 16;

/// The number of recent compactions that have a digest.
const COMPACTIONS_MAX: usize = 64;

pub(crate) type Sum = Wrapping<u64>;

/// The hash of a put, given its row, or of a delete, given its key.
pub(crate) fn change_hash(at: RevKey, bytes: &[u8]) -> Sum {
    let change = (at.sub as u64) << 32 | u64::from(crc32c(bytes));
    Wrapping(mix(mix(at.main.0 as u64) ^ change))
}

/// The hash of a row in one of [`BUCKETS`], or 0 if the row does not exist.
fn other_hash(bucket: &[u8], name: &[u8], row: Option<Bytes>) -> Sum {
    let Some(row) = row else { return Sum::default() };
    let comparable = match bucket {
        // etcd stores a TTL and its checkpoints according to each member's own settings.
        LEASE => Some(Vec::new()),
        // Old releases of etcd salted a password on each member.
        AUTH_USERS => proto::decode::<User>(row.clone())
            .ok()
            .map(|user| User { roles: user.roles, ..User::default() }.encode_to_vec()),
        // etcd's sort is unstable, and the order decides whether a second grant is listed again.
        AUTH_ROLES => proto::decode::<Role>(row.clone()).ok().map(|role| {
            let hash =
                |it: &Permission| row_hash(&it.key, &it.perm_type.to_be_bytes(), &it.range_end);
            let mut hashes = Vec::from_iter(role.key_permission.iter().map(hash).map(Wrapping));
            hashes.sort_unstable();
            hashes.dedup();
            hashes.iter().sum::<Sum>().0.to_be_bytes().to_vec()
        }),
        _ => None,
    };
    Wrapping(row_hash(bucket, name, comparable.as_deref().unwrap_or(&row)))
}

/// A member's digests after one log entry. Members exchange them as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The compaction revision after the entry, or 0.
    pub compacted: i64,
    /// The digest for each recently finished compaction, by its revision. 0 means no compaction.
    pub sums: BTreeMap<i64, u64>,
    /// The member's present order of permissions, which is no part of the digest. A server adds it
    /// to its answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_order: Option<RoleOrder>,
}

/// The two sums of the digest, with their recent values.
#[derive(Debug)]
pub(crate) struct Ledger {
    written: Sum,
    removed: Sum,
    /// `written` and the compaction revision after consecutive entries, up to entry `last`.
    entries: VecDeque<(Sum, Revision)>,
    last: LogIndex,
    /// `removed` at the end of each compaction.
    compactions: BTreeMap<Revision, Sum>,
}

impl Ledger {
    /// Starts from a database at entry `last`. `puts` is the sum of the hashes of all its puts.
    pub(crate) fn load(
        database: &bolt::View,
        index: &Index,
        puts: Sum,
        last: LogIndex,
        swept: Revision,
    ) -> Result<Self, bolt::Error> {
        let mut written = puts;
        // A delete counts until it is compacted, although its row may stay for longer.
        let is_old = |totals: Totals| totals.newest() <= swept;
        index.slots(&[], End::Unbounded, is_old, usize::MAX, |key, revisions| {
            revisions.changes_from(swept.next(), |at, tombstone| {
                if tombstone {
                    written += change_hash(at, key);
                }
                true
            });
            true
        });
        for bucket in BUCKETS {
            for row in database.scan(bucket, &[]) {
                let (name, row) = row?;
                written += other_hash(bucket, &name, Some(row));
            }
        }
        // An interrupted compaction has already removed some rows.
        let (compacted, removed) = (index.compacted(), Sum::default());
        let compactions = (swept == compacted).then_some((swept, removed)).into_iter().collect();
        Ok(Self { written, removed, entries: [(written, compacted)].into(), last, compactions })
    }
}

impl View {
    /// The newest entry that has digests. `None` if a failed read has ended the running digest.
    pub fn digested(&self) -> Option<LogIndex> {
        self.core.ledger.lock().as_ref().map(|ledger| ledger.last)
    }

    /// The digests after entry `at`, if that is one of the most recently committed entries.
    pub fn digests(&self, at: LogIndex) -> Option<Digests> {
        let ledger = self.core.ledger.lock();
        let Ledger { entries, last, compactions, .. } = ledger.as_ref()?;
        let age = usize::try_from(last.0.checked_sub(at.0)?).ok()?;
        let (written, compacted) = entries.iter().nth_back(age)?;
        let sums = compactions.iter().map(|(at, removed)| (at.0.max(0), (written - removed).0));
        Some(Digests { compacted: compacted.0.max(0), sums: sums.collect(), role_order: None })
    }
}

/// Where an entry ends in the active memtable.
pub(crate) struct EntryEnd {
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) journal_len: usize,
}

/// Where a compaction ends in the active memtable.
pub(crate) struct CompactionEnd {
    pub(crate) at: Revision,
    pub(crate) removals: usize,
    /// The sum of the hashes of the deletes that it has compacted.
    pub(crate) deletes: Sum,
}

/// Assigns the changes in the active memtable to entries and compactions.
#[derive(Default)]
pub(crate) struct Marks {
    pub(crate) entries: Vec<EntryEnd>,
    pub(crate) compactions: Vec<CompactionEnd>,
}

/// The changes of one commit, which are yet to be added to the ledger.
pub(crate) struct Update {
    pub(crate) core: Arc<Core>,
    /// The tables just before the freeze: the changes are in the active one.
    pub(crate) tables: Arc<Tables>,
    pub(crate) marks: Marks,
}

impl fmt::Debug for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Update").finish_non_exhaustive()
    }
}

impl Update {
    /// Advances the ledger to entry `upto`. Reads only rows that the commit replaces or removes.
    pub(crate) fn run(self, upto: LogIndex, pause: fn()) {
        let mut handled = 0;
        let mut step = || {
            handled += 1;
            if handled % bolt::STEP == 0 {
                pause();
            }
        };
        let (written, removed) = (self.written(&mut step), self.removed(&mut step));
        let mut guard = self.core.ledger.lock();
        let (Some(ledger), Ok(written), Ok(removed)) = (guard.as_mut(), written, removed) else {
            // The commit reads the same pages, and reports the damage.
            *guard = None;
            return;
        };
        for (position, sum) in written.into_iter().enumerate() {
            ledger.written += sum;
            if let Some(end) = self.marks.entries.get(position) {
                if ledger.entries.len() == ENTRIES_MAX {
                    ledger.entries.pop_front();
                }
                ledger.entries.push_back((ledger.written, end.compacted));
            }
        }
        ledger.last = upto;
        for (position, sum) in removed.into_iter().enumerate() {
            ledger.removed += sum;
            if let Some(end) = self.marks.compactions.get(position) {
                if ledger.compactions.len() == COMPACTIONS_MAX {
                    ledger.compactions.pop_first();
                }
                ledger.removed += end.deletes;
                ledger.compactions.insert(end.at, ledger.removed);
            }
        }
    }

    /// The sum that each entry adds, followed by that of the changes after the last entry.
    fn written(&self, step: &mut impl FnMut()) -> Result<Vec<Sum>, Damage> {
        let (table, ends) = (&self.tables.active, &self.marks.entries);
        let (mut sums, mut entry) = (vec![Sum::default(); ends.len() + 1], 0);
        table.visit_rows(|row| {
            while ends.get(entry).is_some_and(|end| end.revision < row.at.main) {
                entry += 1;
            }
            sums[entry] += if row.tombstone {
                change_hash(row.at, &key_of(&row.bytes).unwrap_or_default())
            } else {
                change_hash(row.at, &row.bytes)
            };
            step();
        });
        let mut newest = BTreeMap::new();
        for (position, ((bucket, name), row)) in table.take_journal().into_iter().enumerate() {
            let new = other_hash(bucket, &name, row);
            let old = match newest.insert((bucket, name.clone()), new) {
                Some(old) => old,
                None => other_hash(bucket, &name, self.tables.database.get(bucket, &name)?),
            };
            sums[ends.partition_point(|end| end.journal_len <= position)] += new - old;
            step();
        }
        Ok(sums)
    }

    /// The sum of the puts that each finished compaction removes, followed by the running one's.
    fn removed(&self, step: &mut impl FnMut()) -> Result<Vec<Sum>, Damage> {
        let (rows, ends) = (self.tables.active.removed_rows(), &self.marks.compactions);
        let mut sums = vec![Sum::default(); ends.len() + 1];
        let puts = rows.iter().enumerate().filter(|(_, (_, tombstone))| !tombstone);
        let mut reader = self.tables.reader();
        reader.expect(puts.clone().map(|(_, (at, _))| *at));
        for (position, &(at, _)) in puts {
            let row = reader.row(at)?.ok_or(Damage::RowMissing(at))?;
            sums[ends.partition_point(|end| end.removals <= position)] += change_hash(at, &row);
            step();
        }
        Ok(sums)
    }
}
