//! Migrates the keys that an etcd before 3.6 has in its v2 store.
//!
//! ```text
//!  newest snapshot ─ document ─► State ◄─ requests, in the log behind it
//!                                  └─► rows of bucket `v2`
//! ```
//!
//! *Invariants.* Indexes are those that the etcd would have: its own changes count, too, which are
//! about members and the cluster's version.
//!
//! *Absent.* Files, and whether a member may do it: `worker::old`.
//!
//! *Contract.* `server/etcdserver/apply_v2.go` and `api/membership` of etcd v3.4.

mod date;
mod document;

use base::LogIndex;
use bytes::Bytes;
use proto::etcdserverpb::Request;
use proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType};

use super::census::Census;
use super::error::Code;
use super::event::{Action, Event, Shown};
use super::{State, V2, path};
use crate::backend::Memtable;
use crate::legacy;
use crate::membership::{InvalidEntry, Member, Membership};
use crate::schema;
use crate::sync::Mutex;

/// The v2 store of an older etcd, as of an entry of its log.
#[derive(Default)]
pub struct Old {
    pub(super) state: State,
    /// The rows of `state`.
    table: Memtable,
    membership: Membership,
    /// The last entry that is in it.
    upto: LogIndex,
}

impl Old {
    /// The store in a snapshot that was made at `index`. The error is a line for the operator.
    pub fn read(document: &[u8], index: LogIndex) -> Result<Self, String> {
        let mut old = Self { upto: index, ..Self::default() };
        old.membership = document::read(document, &mut old.state, &old.table)?;
        Ok(old)
    }

    /// The last entry that is in it.
    pub fn upto(&self) -> LogIndex {
        self.upto
    }

    /// The data of users in it.
    pub fn census(&self) -> Census {
        Census::of(&self.state.tree)
    }

    /// Whether users have ever had data in it, as far as its history shows.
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

    /// Applies the next entry of the log to it. The error is a line for the operator.
    pub fn replay(&mut self, entry: &Entry) -> Result<(), String> {
        let data = entry.data.clone().unwrap_or_default();
        let result = match entry.r#type() {
            EntryType::EntryConfChange => self.change_members(data),
            EntryType::EntryNormal => match legacy::request(&data) {
                Some(request) => request.and_then(|request| self.apply(&request)),
                None => {
                    if legacy::is_cluster_request(&data) {
                        self.note(Action::Set, b"/0");
                    }
                    Ok(())
                }
            },
            EntryType::EntryConfChangeV2 => Ok(()),
        };
        result.map_err(|why| format!("entry {}: {why}", entry.index()))?;
        self.upto = LogIndex(entry.index());
        Ok(())
    }

    fn apply(&mut self, request: &Request) -> Result<(), String> {
        let path = path::clean(request.path());
        if request.method() == "PUT" && path::is_below(&path, b"/0") {
            let member = legacy::member_of(&path);
            if member.is_none_or(|member| self.membership.member(member).is_some()) {
                self.note(Action::Set, &path);
            }
            return Ok(());
        }
        match self.state.apply(request, &self.table) {
            // Of all refusals this is the only one that is not etcd's.
            Err(refused) if refused.code == Code::InvalidField => {
                Err(String::from_utf8_lossy(&refused.cause).into_owned())
            }
            _ => Ok(()),
        }
    }

    fn change_members(&mut self, data: Bytes) -> Result<(), String> {
        let change: ConfChange =
            proto::decode(data).map_err(|error| format!("not a conf change: {error}"))?;
        let changed = self.membership.change(&change, usize::MAX, &self.table);
        if changed.map_err(|InvalidEntry(what)| what)?.is_err() {
            return Ok(());
        }
        if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
            // Its directory is removed, and its id is remembered.
            self.note(Action::Delete, b"/0/members");
            self.note(Action::Create, b"/0/removed_members");
        } else {
            self.note(Action::Set, b"/0/members");
        }
        Ok(())
    }

    /// Counts a change of etcd's own keys, which cannot be watched.
    fn note(&mut self, action: Action, key: &[u8]) {
        let modified = self.state.tree.advance(&self.table);
        let key = Bytes::copy_from_slice(key);
        let node = Shown { key, modified, created: modified, ..Shown::default() };
        self.state.history.add(&Event::new(action, node, None).into(), &self.table);
    }

    /// The store, and its rows in `table`.
    pub(crate) fn settle(self, table: &Memtable) -> V2 {
        self.table.copy_plain(schema::V2, table);
        V2 { state: Mutex::new(self.state) }
    }
}
