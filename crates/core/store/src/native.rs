//! Marks a data directory as native, so that etcd refuses to open data that only Quorate knows.
//!
//! *Invariants.* The mark and the data that requires it become durable in the same commit.

use base::{LogIndex, Term};

use crate::error::Fatal;
use crate::legacy::at_least_3;
use crate::schema;
use crate::store::Store;
use crate::v2::{Old, V2};
use crate::version::Version;

impl Store {
    /// Marks the directory as native from the next commit on, so that it may hold requests that
    /// etcd does not know.
    pub(crate) fn make_native(&mut self) {
        if self.mark_native() {
            let members = self.shared.membership.read().members().count();
            self.shared.v2.begin(members, self.table());
        }
    }

    /// Sets the native storage version. Returns false if it is already set.
    fn mark_native(&mut self) -> bool {
        let cluster = self.shared.membership.read().version().cloned();
        let mut storage = self.shared.storage_version.write();
        if storage.as_ref().is_some_and(Version::is_native) {
            return false;
        }
        let (major, minor) = self.options.server_version;
        // Derive the version as a member that receives this state in a snapshot would.
        let version = storage.take().or(cluster);
        let version = version.unwrap_or_else(|| Version::new(major, minor)).native();
        let name = schema::name(schema::STORAGE_VERSION);
        self.tables.active.put(schema::META, name, version.to_string().into());
        *storage = Some(version);
        self.missing_buckets.push(schema::V2);
        true
    }

    /// Imports the v2 store of an older etcd, which must be as of the last applied entry.
    pub fn import(&mut self, old: Old) {
        assert!(old.upto() == self.applied.0, "the v2 store must be at the last applied entry");
        self.mark_native();
        let v2 = old.settle(self.table());
        self.shared.v2.replace(v2);
    }

    /// Removes the v2 keys and the native mark, so that etcd can open the directory after the next
    /// commit. The log must not contain native requests.
    pub fn leave_native(&mut self) {
        *self.shared.storage_version.write() = None;
        self.table().delete(schema::META, schema::name(schema::STORAGE_VERSION));
        self.follow_cluster_version();
        self.missing_buckets.retain(|bucket| *bucket != schema::V2);
        self.obsolete_buckets.push(schema::V2);
        self.shared.v2.replace(V2::default());
    }

    /// Initializes an empty store with the members from etcd before 3.0, which has no database.
    pub fn found(&mut self, old: &Old, term: Term) -> Result<(), Fatal> {
        assert!(self.applied.0 == LogIndex(0), "the store must be empty");
        let mut membership = old.membership().clone();
        membership.store(self.table());
        if let Some(version) = membership.version().cloned() {
            membership.set_version(at_least_3(version), self.table());
        }
        membership.store_conf_state(self.table());
        *self.shared.membership.write() = membership;
        self.applied = (old.upto(), term);
        Ok(())
    }
}
