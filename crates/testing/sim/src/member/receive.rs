//! Receives a snapshot: writes it to disk, and then hands it to the node.
//!
//! *Contract.* Mirrors the steps of `member::network`, in the same order.

use std::io;

use node::Input;
use proto::raftpb::Message;
use storage::disk::Open;

use super::Member;

/// Bytes of a snapshot that are written between two syncs.
const UNSYNCED_MAX: usize = 64 << 10;

impl Member {
    /// Stores and verifies a snapshot, and queues it for the node.
    pub fn receive(&mut self, message: Message, file: &[u8]) -> Result<(), String> {
        let index = worker::pump::snapshot_index(&message);
        let (disk, snap) = (&self.files.disk, self.files.dir.snap());
        self.received += 1;
        let path = snap.join(format!("tmp{:016x}-{}", index.0, self.received));
        let received = self.files.dir.received(index);
        let describe = |error: io::Error| error.to_string();
        let opened = disk.open(&path, Open::Truncate).map_err(describe)?;
        let mut incoming = storage::bolt::Incoming::default();
        for (number, piece) in file.chunks(UNSYNCED_MAX).enumerate() {
            opened.write_all_at(piece, (number * UNSYNCED_MAX) as u64).map_err(describe)?;
            incoming.push(piece);
            opened.sync_data().map_err(describe)?;
        }
        if disk.exists(&received).map_err(describe)? {
            disk.remove(&path).map_err(describe)?;
        } else {
            let verified =
                worker::verify_received(&self.files, &path, incoming, index, base::etcd::LINE);
            if let Err(error) = verified {
                disk.remove(&path).map_err(describe)?;
                return Err(error.to_string());
            }
            disk.rename(&path, &received).map_err(describe)?;
            disk.sync_dir(&snap).map_err(describe)?;
        }
        self.inbox.push_back(Input::SnapshotReceived { message: Box::new(message) });
        Ok(())
    }
}
