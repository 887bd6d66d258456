//! Receives a snapshot: writes it to disk, and then hands it to the node.
//!
//! *Contract.* `member::network`. [`Reception`] makes the decisions for both.

use std::io;
use std::path::Path;

use node::Input;
use proto::raftpb::Message;
use storage::bolt::Incoming;
use storage::disk::Open;
use worker::{ReceivedError, Reception};

use super::Member;

/// Bytes of a snapshot that are written between two syncs.
const UNSYNCED_MAX: usize = 64 << 10;

impl Member {
    /// Stores and verifies a snapshot, and queues it for the node.
    pub fn receive(&mut self, message: Message, file: &[u8]) -> Result<(), ReceivedError> {
        self.received += 1;
        let reception = Reception::begin(self.files.clone(), &message, self.received)?;
        self.inbox.extend(reception.notice(true));
        let written = self.write(reception.path(), file).map(Some);
        let finished = reception.finish(written, base::etcd::LINE);
        finished.inspect_err(|_| self.inbox.extend(reception.notice(false)))?;
        self.inbox.push_back(Input::SnapshotReceived { message: Box::new(message) });
        Ok(())
    }

    fn write(&self, path: &Path, file: &[u8]) -> io::Result<Incoming> {
        let (opened, mut incoming) =
            (self.files.disk.open(path, Open::Truncate)?, Incoming::default());
        for (number, piece) in file.chunks(UNSYNCED_MAX).enumerate() {
            opened.write_all_at(piece, (number * UNSYNCED_MAX) as u64)?;
            incoming.push(piece);
            opened.sync_data()?;
        }
        Ok(incoming)
    }
}
