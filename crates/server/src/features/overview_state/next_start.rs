//! Checks that this member still has the files with which it would start again.
//!
//! *Invariants.* At most one check runs, so a stalled disk holds one thread. Every user may read
//! the result, so it names no path.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::sync::Arc;

use config::Config;
use member::Member;
use process::directory::check_writable;
use process::tls::{Endpoint, Tls};
use proto::quorate::v1::NextStart;
use storage::datadir::DataDir;
use storage::disk::Real;
use tokio::sync::Mutex;

use crate::access::auth;
use crate::settings::data_dir;

/// What a start reads, apart from the TLS files.
pub(super) struct Files {
    directory: DataDir,
    /// The directories of the log and of the database, as the start has found them.
    inodes: [Option<u64>; 2],
    auth_token: String,
}

/// The member's open files keep these numbers from being reused.
fn inodes(directory: &DataDir) -> [Option<u64>; 2] {
    [directory.wal(), &directory.snap()].map(|it| fs::metadata(it).ok().as_ref().map(Metadata::ino))
}

impl Files {
    pub(super) fn of(config: &Config) -> Arc<Mutex<Self>> {
        let (directory, auth_token) = (data_dir::of(config), config.auth_token.clone());
        Arc::new(Mutex::new(Self { inodes: inodes(&directory), directory, auth_token }))
    }

    /// A pipe is not read again, because the next start gets a new one.
    fn token_key_loads(&self) -> bool {
        let mut paths = self.auth_token.split(',').filter_map(|it| it.split_once("-key="));
        paths.any(|(_, path)| fs::metadata(path.trim()).is_ok_and(|it| it.file_type().is_fifo()))
            || auth::check_auth_token(&self.auth_token).is_ok()
    }

    pub(super) fn examine(&self, tls: &Tls, member: &Member) -> Option<NextStart> {
        if check_writable(&self.directory).is_err() {
            return Some(NextStart {
                obstacles: vec!["Its data directory is not writable.".into()],
            });
        }
        // An error may only mean that the process has run out of descriptors.
        let end = member.needed_segments()?.end;
        let found = storage::wal::sequences(&Real, self.directory.wal()).ok()?;
        // Segments come and go meanwhile, so only those count that were needed all the time.
        let has_log = (member.needed_segments()?.start..end).all(|it| found.contains(&it));
        let parts = [
            (inodes(&self.directory) == self.inodes, "Its data directory was moved or replaced."),
            (self.directory.database().exists(), "Its database file is missing."),
            (has_log, "Its write-ahead log is missing or incomplete."),
            (tls.would_load(Endpoint::Client), "Its client certificate, key or CA does not load."),
            (tls.would_load(Endpoint::Peer), "Its peer certificate, key or CA does not load."),
            (self.token_key_loads(), "Its token key does not load."),
        ];
        let failed = parts.into_iter().filter(|(is_intact, _)| !is_intact);
        Some(NextStart { obstacles: failed.map(|(_, text)| text.to_owned()).collect() })
    }
}
