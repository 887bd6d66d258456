//! Turns a database that was restored from a backup into a member of a new cluster.

use std::fs::File;
use std::path::{Path, PathBuf};

use backup::Parent;
use base::Revision;
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};
use storage::bolt::Database;

use crate::files::{damage, io_failure};
use crate::snapshot::restore::{
    DATA_DIR, INITIAL_CLUSTER, INITIAL_CLUSTER_TOKEN, NAME, PEER_URLS, WAL_DIR,
};
use crate::snapshot::settings::{CONFIG_FILE, MemberSettings};
use crate::snapshot::{Cluster, Directory, bump, check_free};
use crate::spinner;

/// A data directory under construction. Dropping it unfinished removes it.
pub struct NewMember {
    settings: MemberSettings,
    directory: Directory,
    /// The number of members in `--initial-cluster`.
    pub members: usize,
}

impl NewMember {
    /// The flags of `snapshot restore` that describe the member and its cluster.
    pub const FLAGS: [Flag; 7] =
        [DATA_DIR, WAL_DIR, NAME, INITIAL_CLUSTER, INITIAL_CLUSTER_TOKEN, PEER_URLS, CONFIG_FILE];

    /// Checks the flags, removes what a killed run has left, and creates the temporary directory.
    pub fn begin(values: &Values) -> Outcome<Self> {
        let settings = MemberSettings::read(values)?;
        let (members, dir) = (cluster(&settings, "")?.members.len(), &settings.dir);
        check_free(DATA_DIR.name, dir).map_err(|failure| {
            fail(format!("{}; move it away, or name a new directory", failure.reason()))
        })?;
        let directory = Directory::begin_anew(dir.root(), dir.wal())?;
        Ok(Self { settings, directory, members })
    }

    /// The data directory.
    pub fn root(&self) -> &Path {
        self.settings.dir.root()
    }

    /// The temporary directory that has everything until [`NewMember::finish`] is called.
    pub fn unfinished(&self) -> PathBuf {
        self.directory.member()
    }

    /// The file in which the database must be built.
    pub fn file(&self) -> PathBuf {
        self.directory.database()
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
        let file = self.file();
        let cluster = cluster(&self.settings, state)?;
        let mut batch = cluster.batch(&database.view(), &file, 0)?;
        if let Some(revision) = bumped {
            bump::write(&mut batch, revision);
        }
        database.commit(batch).map_err(damage)?;
        drop(database);
        spinner("Writing the database", || File::open(&file)?.sync_all())
            .map_err(io_failure("cannot sync", &file))?;
        self.directory.finish(&cluster, Some(parent))
    }
}

fn cluster(settings: &MemberSettings, state: &str) -> Outcome<Cluster> {
    let MemberSettings { name, members, token, urls, .. } = settings;
    Cluster::read(name, members, &format!("{token}/{state}"), urls, false).map_err(|reason| {
        fail(format!(
            "{reason}; --initial-cluster must list --name with its --initial-advertise-peer-urls"
        ))
    })
}
