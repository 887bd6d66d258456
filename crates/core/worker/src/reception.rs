//! Decides what becomes of a snapshot that another member sends.
//!
//! *Invariants.* The node gets a snapshot only after [`Reception::finish`] has succeeded. Its
//! database is then complete, verified and durable.
//!
//! *Absent.* Writing and syncing the bytes, which the caller does as they arrive.

use std::io;
use std::path::{Path, PathBuf};

use base::LogIndex;
use node::Input;
use proto::raftpb::Message;
use storage::bolt::Incoming;

use crate::install::{DataFiles, ReceivedError, verify_received};
use crate::old_members::check_snapshot;
use crate::pump::snapshot_index;

/// A snapshot that is being received.
#[derive(Clone)]
pub struct Reception {
    files: DataFiles,
    index: LogIndex,
    path: PathBuf,
    is_lent: bool,
}

impl Reception {
    /// Checks the snapshot's message. `number` differs for each reception of a process.
    pub fn begin(files: DataFiles, message: &Message, number: u64) -> Result<Self, ReceivedError> {
        let index = snapshot_index(message);
        if index == LogIndex(0) {
            return Err(ReceivedError::NoIndex);
        }
        message.snapshot.as_ref().map_or(Ok(()), check_snapshot)?;
        let path = files.dir.snap().join(format!("tmp{:016x}-{number}", index.0));
        Ok(Self { files, index, path, is_lent: node::is_lent(message) })
    }

    /// The temporary file to which the caller writes the database.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What the node must be told when the transfer begins (`true`), and if it fails (`false`).
    pub fn notice(&self, is_coming: bool) -> Option<Input> {
        self.is_lent.then_some(Input::LentComing(is_coming))
    }

    /// Verifies the temporary file and gives it its final name, or removes it. `written` has seen
    /// the bytes of the synced file, and is `None` if the sender disconnected early.
    pub fn finish(
        &self,
        written: io::Result<Option<Incoming>>,
        server_version: (u64, u64),
    ) -> Result<(), ReceivedError> {
        let Self { files, index, path, .. } = self;
        let (disk, received) = (&*files.disk, files.dir.received(*index));
        let failed = |source| ReceivedError::File { path: path.clone(), source };
        let verified = match written {
            // This snapshot was already received. Keep the earlier file, as etcd does, and do not
            // open it, because it may be about to be installed.
            Ok(Some(_)) if disk.exists(&received).map_err(failed)? => {
                return disk.remove(path).map_err(failed);
            }
            Ok(Some(incoming)) => verify_received(files, path, incoming, *index, server_version),
            Ok(None) => Err(ReceivedError::Incomplete),
            Err(error) => Err(failed(error)),
        };
        // If the removal fails, the next startup removes the file.
        verified.inspect_err(|_| drop(disk.remove(path)))?;
        disk.rename(path, &received).and_then(|()| disk.sync_dir(&files.dir.snap())).map_err(failed)
    }
}
