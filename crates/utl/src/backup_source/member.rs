//! Turns a database that was restored from a backup into a member of a new cluster.

use std::fs::File;
use std::path::{Path, PathBuf};

use backup::Parent;
use backup::record::{self, Record};
use base::Revision;
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};
use storage::bolt::Database;
use storage::disk::Real;

use crate::files::{damage, data_dir, io_failure};
use crate::snapshot::restore::{
    DATA_DIR, INITIAL_CLUSTER, INITIAL_CLUSTER_TOKEN, NAME, PEER_URLS, WAL_DIR,
};
use crate::snapshot::{Cluster, Directory, bump, check_free};
use crate::spinner;

/// A data directory under construction. Dropping it unfinished removes it.
pub struct NewMember<'a> {
    values: &'a Values,
    root: PathBuf,
    directory: Directory,
    /// The number of members in `--initial-cluster`.
    pub members: usize,
}

impl<'a> NewMember<'a> {
    /// The flags of `snapshot restore` that describe the member and its cluster.
    pub const FLAGS: [Flag; 6] =
        [DATA_DIR, WAL_DIR, NAME, INITIAL_CLUSTER, INITIAL_CLUSTER_TOKEN, PEER_URLS];

    /// Checks the flags, removes what a killed run has left, and creates the temporary directory.
    pub fn begin(values: &'a Values) -> Outcome<Self> {
        let members = cluster(values, "")?.members.len();
        let root = match values.text(DATA_DIR.name) {
            "" => PathBuf::from(format!("{}.etcd", values.text(NAME.name))),
            given => PathBuf::from(given),
        };
        let dir = data_dir(&root, values.text(WAL_DIR.name));
        check_free(DATA_DIR.name, &dir).map_err(|failure| {
            fail(format!("{}; move it away, or name a new directory", failure.reason()))
        })?;
        let directory = Directory::begin_anew(dir.root(), dir.wal())?;
        Ok(Self { values, root, directory, members })
    }

    /// The data directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The temporary directory that has everything until [`NewMember::finish`] is called.
    pub fn unfinished(&self) -> PathBuf {
        self.directory.member()
    }

    /// The file in which the database must be built.
    pub fn file(&self) -> PathBuf {
        self.directory.snap().join("db")
    }

    /// Replaces the members in `database`, raises its revision to `bumped`, and publishes the
    /// directory. `state` identifies the restored state. It becomes part of the cluster token, so
    /// that members with different states reject each other.
    pub fn finish(
        self,
        mut database: Database,
        bumped: Option<Revision>,
        state: &str,
        parent: Parent,
    ) -> Outcome {
        let (file, member) = (self.file(), self.unfinished());
        let cluster = cluster(self.values, state)?;
        let mut batch = cluster.batch(&database.view(), &file, 0)?;
        if let Some(revision) = bumped {
            bump::write(&mut batch, revision);
        }
        database.commit(batch).map_err(damage)?;
        drop(database);
        spinner("Writing the database", || File::open(&file)?.sync_all())
            .map_err(io_failure("cannot sync", &file))?;
        cluster.write_log(&self.directory)?;
        record::write(&Real, &member, &Record { parent: Some(parent), ..Record::default() })
            .map_err(io_failure("cannot write to", &member))?;
        self.directory.publish()
    }
}

fn cluster(values: &Values, state: &str) -> Outcome<Cluster> {
    let token = format!("{}/{state}", values.text(INITIAL_CLUSTER_TOKEN.name));
    let (name, members) = (values.text(NAME.name), values.text(INITIAL_CLUSTER.name));
    Cluster::read(name, members, &token, values.text(PEER_URLS.name), false).map_err(|reason| {
        fail(format!(
            "{reason}; --initial-cluster must list --name with its --initial-advertise-peer-urls"
        ))
    })
}
