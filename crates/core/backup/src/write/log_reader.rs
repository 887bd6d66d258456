//! Reads consecutive committed entries from the WAL, and tracks their position.
//!
//! *Invariants.* No entry leaves the reader with a login's token, which is valid in the running
//! cluster. Positions are computed from the entries without tokens, as a restore sees them.

use std::path::Path;
use std::sync::Arc;

use base::{LogIndex, Term};
use prost::Message as _;
use proto::etcdserverpb::InternalRaftRequest;
use proto::raftpb::{Entry, EntryType};
use storage::disk::Disk;
use storage::wal::{self, Cursor};

use crate::name::{Position, Tracker};

/// The number of the field `authenticate` in `InternalRaftRequest`.
const AUTHENTICATE: u64 = 1012;

/// A reader of a WAL, which may be in use.
#[derive(Clone)]
pub struct LogReader {
    cursor: Cursor,
    tracker: Tracker,
}

impl LogReader {
    /// Opens the WAL in `dir` after entry `index`. `applied` is the index and the term of a
    /// committed entry that the WAL holds, at or after `index`.
    pub fn after(
        disk: Arc<dyn Disk>,
        dir: &Path,
        index: LogIndex,
        applied: (LogIndex, Term),
    ) -> Result<Self, wal::Error> {
        let cursor = Cursor::before(disk, dir, index)?;
        Self { cursor, tracker: Tracker::default() }.skip_to(index, applied)
    }

    /// Moves on to the position after entry `index`.
    pub(super) fn skip_to(
        self,
        index: LogIndex,
        applied: (LogIndex, Term),
    ) -> Result<Self, wal::Error> {
        let Self { mut cursor, mut tracker } = self;
        cursor.read(applied, index, &mut |entry| {
            if entry.index() != tracker.index().next().get() {
                tracker = Tracker::default();
            }
            tracker.advance(without_token(entry));
            true
        })?;
        if tracker.index() != index {
            tracker = Tracker::at(Position { index, digest: 0 });
        }
        Ok(Self { cursor, tracker })
    }

    /// The position of the last entry that was read. Its digest is 0 if the WAL does not show it.
    pub fn position(&mut self) -> Position {
        self.tracker.position()
    }

    /// Takes the digest of the current position from the backup, where the WAL does not show it.
    pub(super) fn assume(&mut self, position: Position) {
        if self.position().digest == 0 {
            self.tracker = Tracker::at(position);
        }
    }

    /// Passes the entries up to `applied` to `visit`, until that returns false. Returns false if
    /// the WAL lacks the next entry; the reader is then unusable.
    pub(super) fn read(
        &mut self,
        applied: (LogIndex, Term),
        visit: &mut dyn FnMut(&Entry) -> bool,
    ) -> Result<bool, wal::Error> {
        let (tracker, mut is_paused) = (&mut self.tracker, false);
        self.cursor.read(applied, applied.0, &mut |entry| {
            if entry.index() != tracker.index().next().get() {
                return false;
            }
            let entry = without_token(entry);
            is_paused = !visit(&entry);
            tracker.advance(entry);
            !is_paused
        })?;
        Ok(is_paused || tracker.index() == applied.0)
    }
}

/// Removes the token and the password from a login. Neither is part of the stored state.
fn without_token(mut entry: Entry) -> Entry {
    let mut rest = entry.data();
    // Reading past the last field would allocate an error for every entry.
    let next = || if rest.is_empty() { None } else { proto::next_field(&mut rest) };
    let mut fields = std::iter::from_fn(next);
    if entry.r#type() == EntryType::EntryNormal
        && fields.any(|(number, _)| number == AUTHENTICATE)
        && let Ok(mut request) = proto::decode::<InternalRaftRequest>(entry.data())
        && let Some(login) = &mut request.authenticate
    {
        login.simple_token.clear();
        login.password.clear();
        entry.data = Some(request.encode_to_vec().into());
    }
    entry
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::InternalAuthenticateRequest;

    use super::*;

    #[test]
    fn a_login_keeps_its_user_and_loses_its_token() {
        let login = |token: &str| {
            let (name, password, simple_token) = ("root".into(), token.into(), token.into());
            let authenticate = Some(InternalAuthenticateRequest { name, password, simple_token });
            let request = InternalRaftRequest { id: 7, authenticate, ..Default::default() };
            Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() }
        };
        assert_eq!(without_token(login("secret")), login(""));
    }
}
