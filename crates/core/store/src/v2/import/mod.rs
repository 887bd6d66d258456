//! Migrates the keys that an etcd before 3.6 has in its v2 store.
//!
//! ```text
//!  newest snapshot ─ document ─► State ◄─ requests, in the log behind it
//!                                  └─► rows of bucket `v2`
//! ```
//!
//! *Invariants.* The v2 indexes are the same as in etcd, whose internal changes to members and the
//! cluster version also increment the index.
//!
//! *Absent.* Reading files, and deciding whether a member may migrate (see `worker::V2Fate`).
//!
//! *Contract.* `server/etcdserver/apply_v2.go` and `api/membership` of etcd v3.4.

mod document;

use base::LogIndex;
use bytes::Bytes;
use proto::etcdserverpb::Request;
use proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType};

use super::census::Census;
use super::error::Code;
use super::event::{Action, Event, Shown};
use super::{State, TooLong, V2, path};
use crate::backend::Memtable;
use crate::membership::{InvalidEntry, Member, Membership};
use crate::sync::Mutex;
use crate::{BadEntry, legacy, schema};

/// The v2 store of an older etcd as of one log entry.
#[derive(Default)]
pub struct Old {
    pub(super) state: State,
    /// The database rows that represent `state`.
    table: Memtable,
    membership: Membership,
    /// The index of the last log entry that the store includes.
    upto: LogIndex,
}

impl Old {
    /// Parses the v2 store in a snapshot taken at `index`. The error is a message for the operator.
    pub fn read(document: &[u8], index: LogIndex) -> Result<Self, ImportError> {
        let mut old = Self { upto: index, ..Self::default() };
        old.membership = document::read(document, &mut old.state, &old.table)?;
        Ok(old)
    }

    /// The index of the last log entry that the store includes.
    pub fn upto(&self) -> LogIndex {
        self.upto
    }

    /// Counts the user data in the store.
    pub fn census(&self) -> Census {
        Census::of(&self.state.tree)
    }

    /// Whether the store has user data, or its event history shows that it once had some.
    pub fn was_used(&self) -> bool {
        let is_theirs = |key: &Bytes| !path::is_below(key, b"/0");
        !self.census().is_empty()
            || self.state.history.events().any(|event| is_theirs(&event.node().key))
    }

    /// The members of the cluster.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.membership.members()
    }

    /// The members and the version of the cluster.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Applies the next log entry to the store. The error is a message for the operator.
    pub fn replay(&mut self, entry: &Entry) -> Result<(), ImportError> {
        let data = entry.data.clone().unwrap_or_default();
        let result = match entry.r#type() {
            EntryType::EntryConfChange => self.change_members(data),
            EntryType::EntryNormal => match legacy::request(&data) {
                Some(request) => {
                    request.map_err(ImportError::Request).and_then(|request| self.apply(&request))
                }
                None => {
                    if legacy::is_cluster_request(&data) {
                        self.record_internal(Action::Set, b"/0");
                    }
                    Ok(())
                }
            },
            EntryType::EntryConfChangeV2 => Ok(()),
        };
        result.map_err(|why| ImportError::Entry(entry.index(), Box::new(why)))?;
        self.upto = LogIndex(entry.index());
        Ok(())
    }

    fn apply(&mut self, request: &Request) -> Result<(), ImportError> {
        let path = path::clean(request.path());
        if request.method() == "PUT" && path::is_below(&path, b"/0") {
            let member = legacy::member_of(&path);
            if member.is_none_or(|member| self.membership.member(member).is_some()) {
                self.record_internal(Action::Set, &path);
            }
            return Ok(());
        }
        match self.state.apply(request, &self.table) {
            // This is the only rejection that etcd would not have made too, so it is an error.
            Err(refused) if refused.code == Code::InvalidField => {
                Err(ImportError::Refused(String::from_utf8_lossy(&refused.cause).into_owned()))
            }
            _ => Ok(()),
        }
    }

    fn change_members(&mut self, data: Bytes) -> Result<(), ImportError> {
        let change: ConfChange =
            proto::decode(data).map_err(|error| ImportError::ConfChange(error.to_string()))?;
        let changed = self.membership.change(&change, usize::MAX, &self.table);
        if changed.map_err(|InvalidEntry(what)| ImportError::Refused(what))?.is_err() {
            return Ok(());
        }
        if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
            // etcd makes two changes: it deletes the member's directory and records the ID.
            self.record_internal(Action::Delete, b"/0/members");
            self.record_internal(Action::Create, b"/0/removed_members");
        } else {
            self.record_internal(Action::Set, b"/0/members");
        }
        Ok(())
    }

    /// Records a change to etcd's internal keys, which uses an index but cannot be watched.
    fn record_internal(&mut self, action: Action, key: &[u8]) {
        let modified = self.state.tree.advance(&self.table);
        let key = Bytes::copy_from_slice(key);
        let node = Shown { key, modified, created: modified, ..Shown::default() };
        self.state.history.add(&Event::new(action, node, None).into(), &self.table);
    }

    /// Copies the store's rows into `table` and returns the live v2 store.
    pub(crate) fn settle(self, table: &Memtable) -> V2 {
        self.table.copy_bucket(schema::V2, table);
        V2 { state: Mutex::new(self.state) }
    }
}

/// Why etcd's v2 store, or an entry that changes it, cannot be read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ImportError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error("{0:?} in {1:?} is not a valid key name")]
    Name(String, Bytes),
    #[error("{path} has invalid expiration time {text:?}")]
    Expiration { path: String, text: String },
    #[error("invalid event history: {size} events in {slots} slots")]
    HistorySize { size: usize, slots: usize },
    #[error("the event history has a gap")]
    HistoryGap,
    #[error("event {0} is out of order")]
    HistoryOrder(u64),
    #[error("unknown event action {0:?}")]
    Action(String),
    #[error("invalid member ID \"{}\"", .0.escape_ascii())]
    MemberId(Vec<u8>),
    #[error(transparent)]
    Request(#[from] BadEntry),
    #[error("not a conf change: {0}")]
    ConfChange(String),
    #[error("{0}")]
    Refused(String),
    #[error("entry {0}: {1}")]
    Entry(u64, Box<Self>),
}
