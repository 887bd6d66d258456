//! A test harness: a store with its database, and a log that the test writes.

use std::path::Path;
use std::sync::Arc;

use base::invariant::Checked;
use base::{LogIndex, Moment, Revision};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use proto::raftpb::{ConfChange, Entry, EntryType};
use storage::bolt::{Database, Options};
use storage::disk::{Disk, SimDisk};
use store::{Applied, Fatal, Frozen, Shared, Store, StoreOptions, View};

/// The term of all entries.
pub(crate) const TERM: u64 = 2;

pub(crate) struct Member {
    pub disk: Arc<dyn Disk>,
    pub options: StoreOptions,
    database: Option<Database>,
    store: Option<Store>,
    frozen: Option<Frozen>,
    /// Entries since the last commit, to be applied again after a crash.
    pub log: Vec<Entry>,
    pub next: u64,
}

const PATH: &str = "db";

fn open_database(disk: &dyn Disk) -> Database {
    Database::open(disk, Path::new(PATH), Options::default()).expect("a database")
}

impl Member {
    pub(crate) fn new(options: StoreOptions) -> Self {
        Self::on(Arc::new(SimDisk::new(1)), options)
    }

    /// Opens the database on `disk`.
    pub(crate) fn on(disk: Arc<dyn Disk>, options: StoreOptions) -> Self {
        let database = open_database(&*disk);
        let store =
            Store::open(database.view(), options.clone(), Moment::default()).expect("opens");
        let next = store.applied().0.0 + 1;
        Self {
            disk,
            options,
            database: Some(database),
            store: Some(store),
            frozen: None,
            log: Vec::new(),
            next,
        }
    }

    /// Replaces the state with the database of `other`. The member cannot commit afterwards.
    pub(crate) fn replace(&mut self, other: &Self) -> Result<(), store::OpenError> {
        let view = other.database.as_ref().expect("open").view();
        self.store().replace(view, Moment::default())?;
        self.next = other.next;
        self.log.clear();
        Ok(())
    }

    /// A view of the committed database.
    pub(crate) fn committed(&self) -> storage::bolt::View {
        self.database.as_ref().expect("open").view()
    }

    pub(crate) fn store(&mut self) -> &mut Store {
        self.store.as_mut().expect("open")
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.store.as_ref().expect("open").handle()
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.shared().view()
    }

    pub(crate) fn entry(&mut self, kind: EntryType, data: Vec<u8>) -> Entry {
        let index = self.next;
        self.next += 1;
        let entry = Entry {
            r#type: Some(kind as i32),
            term: Some(TERM),
            index: Some(index),
            data: Some(Bytes::from(data)),
        };
        self.log.push(entry.clone());
        entry
    }

    pub(crate) fn apply(&mut self, request: InternalRaftRequest) -> Applied {
        self.try_apply(request).expect("not fatal")
    }

    pub(crate) fn try_apply(&mut self, mut request: InternalRaftRequest) -> Result<Applied, Fatal> {
        let author = request.header.take().unwrap_or_default();
        request.header = Some(RequestHeader { id: self.next, ..author });
        let entry = self.entry(EntryType::EntryNormal, request.encode_to_vec());
        self.store().apply(&entry, Moment::default())
    }

    pub(crate) fn change(&mut self, change: &ConfChange) -> Result<Applied, Fatal> {
        let entry = self.entry(EntryType::EntryConfChange, change.encode_to_vec());
        self.store().apply(&entry, Moment::default())
    }

    /// Starts a commit by freezing the pending changes, without writing them.
    pub(crate) fn freeze(&mut self) {
        if let Some(frozen) = self.store().freeze() {
            assert!(self.frozen.replace(frozen).is_none());
        }
    }

    /// Finishes the commit that `freeze` started.
    pub(crate) fn commit(&mut self) {
        let Some(frozen) = self.frozen.take() else { return };
        let database = self.database.as_mut().expect("open");
        let view = database.commit(frozen.batch()).expect("commits");
        self.store().committed(view);
        self.log.retain(|entry| LogIndex(entry.index()) > frozen.upto);
    }

    /// Commits everything.
    pub(crate) fn flush(&mut self) {
        self.commit();
        self.freeze();
        self.commit();
    }

    /// Runs all pending compactions to completion.
    pub(crate) fn sweep(&mut self) {
        while self.store().compact_slice().expect("readable") {}
    }

    /// Simulates a crash: drops the uncommitted state, reopens the database and replays the log.
    pub(crate) fn crash(&mut self) {
        (self.frozen, self.store, self.database) = (None, None, None);
        let database = open_database(&*self.disk);
        let options = self.options.clone();
        let store = Store::open(database.view(), options, Moment::default()).expect("opens");
        self.database = Some(database);
        let store = self.store.insert(store);
        for entry in &self.log {
            store.apply(entry, Moment::default()).expect("applied before");
        }
        assert_eq!(store.applied().0, LogIndex(self.next - 1));
    }

    /// Checks the invariants of all parts, and compares the index and the leases with the rows.
    pub(crate) fn check_invariants(&self) -> Checked {
        let (shared, view) = (self.shared(), self.view());
        view.check_invariants()?;
        view.check_index_against_rows()?;
        shared.lessor().check_invariants()?;
        shared.lessor().check_against_index(&view)?;
        shared.lessor().check_against_rows(&view)?;
        shared.hub().check_invariants(view.revision())?;
        self.database.as_ref().expect("open").check_invariants()
    }

    pub(crate) fn revision(&self) -> Revision {
        self.view().revision()
    }
}
