//! A member's log on disk. It stands for `storage::wal` and `worker::log`: records are written in
//! their order, and a crash keeps any prefix of those that are not synced.

use prost::Message as _;
use proto::raftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Append, Restored, snapshot_position};

use super::item::{Change, Id, Item};
use crate::{Violation, require};

#[derive(Debug, Clone, Hash)]
pub(super) enum Record {
    /// A snapshot counts only once a hard state commits it, so the two are one record here.
    Snapshot(Snapshot, Option<HardState>),
    Entry(Entry),
    HardState(HardState),
}

/// The records of a write: the snapshot, then the entries, then the hard state.
pub(super) fn records(append: &Append) -> Vec<Record> {
    let snapshot = append.snapshot.iter().map(|snapshot| {
        let at = snapshot_position(snapshot).index.0;
        let cap = |state: HardState| HardState { commit: Some(state.commit().min(at)), ..state };
        Record::Snapshot(snapshot.clone(), append.hard_state.map(cap))
    });
    let entries = append.entries.iter().cloned().map(Record::Entry);
    snapshot.chain(entries).chain(append.hard_state.map(Record::HardState)).collect()
}

/// The state of a snapshot is the list of all entries that it covers.
pub(super) fn encode_state(entries: &[Entry]) -> Vec<u8> {
    entries.iter().flat_map(Entry::encode_length_delimited_to_vec).collect()
}

pub(super) fn decode_state(snapshot: &Snapshot) -> Vec<Entry> {
    let (mut data, mut entries) = (snapshot.data(), Vec::new());
    while let Ok(entry) = Entry::decode_length_delimited(&mut data) {
        entries.push(entry);
    }
    entries
}

/// The records that are sure to survive a crash.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Disk {
    /// The position and the members of the snapshot.
    base: (raft::Position, ConfState),
    /// All entries from index 1 on, including those in the snapshot.
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: HardState,
}

impl Disk {
    /// The disk of a founder: the entries that add the `founders`, all committed in term 1.
    pub(super) fn founded(founders: Id) -> Self {
        let entry = |id| Entry {
            term: Some(1),
            index: Some(u64::from(id)),
            ..raft::conf_change_entry(&Change::AddVoter(id).encode())
        };
        Self {
            entries: (1..=founders).map(entry).collect(),
            hard_state: HardState { term: Some(1), vote: Some(0), commit: Some(founders.into()) },
            ..Self::default()
        }
    }

    pub(super) fn items(&self) -> Vec<Item> {
        self.entries.iter().map(Item::of).collect()
    }

    /// The number of entries that the snapshot covers.
    pub(super) fn base(&self) -> usize {
        self.base.0.index.0 as usize
    }

    pub(super) fn restored(&self) -> Restored {
        let (base, conf_state) = self.base.clone();
        let entries = self.entries[self.base()..].to_vec();
        Restored { base, conf_state, hard_state: self.hard_state, entries }
    }

    /// Records a snapshot of entries that the log has.
    pub(super) fn compact(&mut self, at: raft::Position, members: ConfState) {
        self.base = (at, members);
        self.hard_state.commit = Some(self.hard_state.commit().max(at.index.0));
    }

    pub(super) fn store(&mut self, record: Record) -> Result<(), Violation> {
        match record {
            Record::Snapshot(snapshot, hard_state) => {
                self.entries = decode_state(&snapshot);
                let at = snapshot_position(&snapshot);
                self.base =
                    (at, snapshot.metadata.and_then(|it| it.conf_state).unwrap_or_default());
                hard_state.map_or(Ok(()), |state| self.store(Record::HardState(state)))
            }
            Record::Entry(entry) => {
                let before = entry.index() as usize - 1;
                require!(before <= self.entries.len(), "writes entry {} after a gap", before + 1);
                let commit = self.hard_state.commit();
                require!(entry.index() > commit, "overwrites the committed entry {}", before + 1);
                self.entries.truncate(before);
                self.entries.push(entry);
                Ok(())
            }
            Record::HardState(new) => {
                let old = std::mem::replace(&mut self.hard_state, new);
                require!(new.term() >= old.term(), "returns to term {}", new.term());
                let keeps_vote = new.term() > old.term() || [0, new.vote()].contains(&old.vote());
                require!(keeps_vote, "changes its vote in term {}", new.term());
                Ok(())
            }
        }
    }
}
