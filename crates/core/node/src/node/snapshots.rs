//! Sends and receives snapshots, and compacts the in-memory log while keeping the entries that
//! lagging followers need.
//!
//! ```text
//!   raft: MsgSnap ─► the next commit of the database ─► SendSnapshot ─► SnapshotSent
//!   SnapshotReceived ─► raft ─► log queue: file, record, sync ─► workers idle? ─► Install
//! ```
//!
//! *Contract.* `createMergedSnapshotMessage`, `applySnapshot`, `compactRaftLog` of
//! `server/etcdserver` of etcd v3.7.

use std::collections::BTreeSet;

use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId, Term};
use proto::raftpb::{Entry, Message};
use raft::snapshot_position;

use super::Node;
use super::work::Install;
use crate::effect::{ApplyEffect, LogEffect, LogRead, SendSnapshot};
use crate::in_flight::InFlight;
use crate::input::is_lent;
use crate::recipients::Recipients;

/// The size limit of the applied entries in memory while the cluster has no other member. They
/// could then serve only a member that joins, which gets the same data in a snapshot.
const ALONE_BYTES_MAX: usize = 1 << 20;

/// Applied entries between two compactions of the log in memory.
const COMPACT_EVERY: u64 = 100;

/// Applied entries that exceed their size limit by this fraction of it trigger a compaction before
/// [`COMPACT_EVERY`] is reached. A hundred can take 150 MB.
const EXCESS_FRACTION: usize = 16;

/// A silent member may lag by the catch-up entries for each this many bytes of the database. By
/// default that is one entry for 3 KB, which take about as long to send as an entry takes to apply.
const CATCHUP_DATABASE_BYTES: u64 = 16 << 20;

/// The snapshots that this member is installing or sending.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Snapshots {
    /// The next snapshot to be installed.
    pub(super) install: Option<Install>,
    /// The index of the snapshot that the apply worker is installing.
    pub(super) installing: Option<LogIndex>,
    /// The indexes of the received databases that may still be on disk.
    pub(super) received: BTreeSet<LogIndex>,
    /// The index up to which the log is released once the current installation is done.
    pub(super) release_at: Option<LogIndex>,
    /// The index of the newest snapshot that replaced raft's log. Its configuration is in force,
    /// although earlier entries may still be in the apply worker's queue.
    pub(super) restored: LogIndex,
    /// The applied index at the last compaction of the in-memory log.
    pub(super) compacted_at: LogIndex,
    pub(super) recipients: Recipients,
    /// The recipients of raft's snapshots that are on their way, with the term of each.
    pub(super) sending: Vec<(MemberId, Term)>,
}

impl Node {
    /// Whether a received snapshot is being installed or waits to be.
    pub(super) fn is_replacing_state(&self) -> bool {
        self.snapshots.install.is_some() || self.snapshots.installing.is_some()
    }

    /// Reports raft's snapshots that still wait for a commit as failed.
    pub(super) fn abandon_snapshots(&mut self) {
        for message in self.commits.abandon_snapshots() {
            self.snapshot_sent(MemberId(message.to()), false);
        }
    }

    /// Ends the transfers of a term that this member no longer leads. Their recipients would ignore
    /// them, and they would take bandwidth from those of the next leader.
    pub(super) fn cancel_stale_snapshots(&mut self) {
        let (raft, sending) = (&self.raft, &mut self.snapshots.sending);
        for SendSnapshot { message } in &self.effects.snapshots {
            if !is_lent(message) && !is_on(Mutant::DeposedKeepsSending) {
                sending.push((MemberId(message.to()), Term(message.term())));
            }
        }
        let stale = sending.extract_if(.., |it| !raft.is_leader() || it.1 != raft.status().term);
        self.effects.cancelled_snapshots.extend(stale.map(|(to, _)| to));
    }

    /// Passes a received snapshot to the repair or to raft. Either may ignore it.
    pub(super) fn snapshot_received(&mut self, message: Message) {
        let index = message.snapshot.as_ref().map(snapshot_position).unwrap_or_default().index;
        self.snapshots.received.insert(index);
        if is_lent(&message) {
            self.lent(message);
        } else if message.to() == self.config.member.0 && !self.ignores_peers() {
            let _dropped = self.raft.step(message);
        }
    }

    /// Deletes the received databases that are older than this member's own, which neither raft nor
    /// a repair accepts. Any other file must stay even if its snapshot was ignored: it is named
    /// after its index alone, so it may also be the file of an earlier or a later snapshot.
    pub(super) fn discard_received(&mut self) {
        let obsolete = self.snapshots.received.extract_if(..self.commits.database(), |_| true);
        self.effects.log.extend(obsolete.map(LogEffect::Discard));
    }

    pub(super) fn snapshot_sent(&mut self, member: MemberId, ok: bool) {
        self.snapshots.sending.retain(|(to, _)| *to != member);
        self.raft.report_snapshot(member, ok);
        self.snapshots.recipients.end(member, ok, self.now);
    }

    /// The index after which lagging members need the entries.
    fn needed_floor(&self) -> Option<LogIndex> {
        mutant!(SnapshotLoop, return None);
        self.snapshots.recipients.floor(&self.raft).filter(|_| self.leads())
    }

    /// The index below which a snapshot is the faster way for a silent member to catch up.
    fn horizon(&self, applied: LogIndex) -> LogIndex {
        let factor = (self.state.database_bytes() / CATCHUP_DATABASE_BYTES).max(1);
        let entries = self.config.snapshot_catchup_entries.saturating_mul(factor);
        LogIndex(applied.0.saturating_sub(entries).max(1))
    }

    /// The index after which members within the horizon need entries that only the WAL has.
    fn silent_floor(&self) -> Option<LogIndex> {
        let (log, floor) = (self.raft.log(), self.raft.floor());
        let only_in_wal = self.horizon(log.applied()).next()..log.base().index;
        // A new leader knows no `matched` of a member that has been silent since the election.
        let needs = self.raft.tracker().members().map(|(_, it)| it.matched.max(floor));
        needs.filter(|index| self.leads() && only_in_wal.contains(index)).min()
    }

    pub(super) fn purge_files(&mut self) {
        // If the link is faster than the writes, less than the database size is written during the
        // transfer of a snapshot.
        let bytes_max = self.config.bounds.retained_wal_bytes + 2 * self.state.database_bytes();
        let floor = self.needed_floor().into_iter().chain(self.silent_floor()).min();
        let mut retained = floor.map(|floor| (floor, bytes_max));
        mutant!(RetainWalForever if self.leads(), retained = Some((LogIndex(0), bytes_max)));
        self.effects.log.push(LogEffect::Purge(self.commits.snapshot(), retained));
    }

    /// Has the log worker read the entries that raft no longer has in memory.
    pub(super) fn read_old_entries(&mut self) {
        while let Some((to, first, bytes)) = self.raft.take_old_entries_read() {
            // Read beyond the start of the log in memory. That start moves on during each read, so
            // the member might otherwise never reach it.
            let (log, index) = (self.raft.log(), self.raft.log().applied());
            let last = log.term(index).map_or(log.base(), |term| raft::Position { index, term });
            self.effects.log.push(LogEffect::Read(LogRead { to, first, last, bytes }));
        }
    }

    pub(super) fn send_old_entries(
        &mut self,
        to: MemberId,
        first: LogIndex,
        read: &Result<Vec<Entry>, String>,
    ) {
        let ok = self.raft.send_old_entries(to, first, read.as_deref().map_err(String::as_str));
        if !ok && !self.snapshots.recipients.is_sending(to) {
            // If the member has had a snapshot, that did not help, so the next one has to wait.
            self.snapshots.recipients.end(to, false, self.now);
        }
    }

    /// Handles the receipt for a logged snapshot: it may now be installed, and older files
    /// released.
    pub(super) fn snapshot_logged(&mut self, at: LogIndex) {
        if let Some(install) = self.snapshots.install.as_mut().filter(|install| install.index == at)
        {
            install.is_logged = true;
        }
        // Releasing now would delete the database that is being installed, so wait until that is
        // done.
        if self.snapshots.installing.is_some() {
            self.snapshots.release_at = Some(at);
        } else {
            self.effects.log.push(LogEffect::Release(at));
        }
    }

    /// Queues a snapshot to be sent after the next commit, unless the transfer has to wait.
    pub(super) fn want_snapshot(&mut self, message: Message) {
        let to = MemberId(message.to());
        let index = message.snapshot.as_ref().map(snapshot_position).unwrap_or_default().index;
        if self.is_stopping() || !self.snapshots.recipients.begin(to, index, self.now) {
            mutant!(ForgetDeferredSnapshot, return);
            // Raft pauses its appends to the member until the transfer ends. Without this report,
            // the member would not catch up.
            self.raft.report_snapshot(to, false);
            return;
        }
        self.commits.want_snapshot(message);
    }

    /// Hands a logged snapshot to the apply worker once no commit or other installation is running.
    pub(super) fn advance_install(&mut self) {
        self.commits.hold(self.is_replacing_state() || self.is_damaged());
        let is_free = self.snapshots.installing.is_none() && self.commits.is_quiet();
        // If the database were replaced before the log has the snapshot, a crash would leave it
        // ahead of the log.
        let is_due = |it: &mut Install| it.is_logged || is_on(Mutant::InstallBeforeLogged);
        let Some(install) = self.snapshots.install.take_if(|it| is_free && is_due(it)) else {
            return;
        };
        self.snapshots.installing = Some(install.index);
        if !is_on(Mutant::RepeatAfterSnapshot) {
            // The snapshot does not tell which proposals it contains, so none may be repeated.
            self.proposals.in_flight = InFlight::default();
        }
        self.effects.apply.push(ApplyEffect::Install(install.snapshot));
    }

    /// Drops applied entries from the in-memory log. Lagging followers get them from the WAL.
    pub(super) fn compact_log(&mut self, applied: LogIndex) {
        // Without the first entry, a new member always gets a snapshot. It must not replay entries
        // that carry no settings, because their results would depend on its own settings.
        if self.raft.log().base().index == LogIndex(0) {
            self.raft.compact(LogIndex(1), None);
        }
        let held = self.raft.log().bytes().saturating_sub(self.unapplied.0 + self.proposed_bytes);
        let is_early = applied.0.saturating_sub(self.snapshots.compacted_at.0) <= COMPACT_EVERY;
        let is_alone = self.raft.tracker().members().map(|(id, _)| id).eq([self.config.member]);
        let bytes_max = if is_alone { ALONE_BYTES_MAX } else { self.config.bounds.catchup_bytes };
        if is_early && held <= bytes_max + bytes_max / EXCESS_FRACTION {
            return;
        }
        let mut keep = self.config.snapshot_catchup_entries;
        if held > bytes_max {
            // The entries are large, so keep only the fraction that fits the size limit.
            let share = bytes_max as u64 * 100 / held as u64;
            let count = applied.0.saturating_sub(self.raft.log().base().index.0);
            keep = keep.min(count * share / 100);
        }
        let horizon = self.horizon(applied);
        let needed = self.raft.tracker().members().map(|(_, it)| it.matched.max(horizon));
        let floor = needed.chain(self.needed_floor()).min();
        self.snapshots.compacted_at = applied;
        self.raft.compact(LogIndex(applied.0.saturating_sub(keep).max(1)), floor);
    }
}
