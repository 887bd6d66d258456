//! Errors, by who must act.

use base::{LogIndex, Revision};
use bytes::Bytes;
use storage::bolt;
use thiserror::Error;

use crate::backend::ScanError;
use crate::mvcc::RevKey;
use crate::schema;

/// A deterministic outcome of a request: part of the replicated state, without an I/O cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// `ignore_value` or `ignore_lease` on a key that does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// A lease that does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A grant of a lease that exists.
    #[error("lease already exists")]
    LeaseExists,
    /// A grant of a lease that would live too long.
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// A revision below the newest compaction.
    #[error("required revision has been compacted")]
    Compacted,
    /// A revision that is not written yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// An alarm, or the quota of this member, forbids what takes space.
    #[error("database space exceeded")]
    NoSpace,
    /// A `CORRUPT` alarm is active.
    #[error("corrupt cluster")]
    Corrupt,
    /// An alarm action that etcd does not know (and crashes on).
    #[error("unknown alarm action")]
    InvalidAlarmAction,
    /// Authentication is to be enabled, and there is no user root.
    #[error("auth: root user does not exist")]
    RootUserNotExist,
    /// The same, and root has not the role root.
    #[error("auth: root user does not have root role")]
    RootRoleNotExist,
    /// A user with this name is there.
    #[error("auth: user already exists")]
    UserExists,
    /// A request without a user, or a user without a name to be added.
    #[error("auth: user name is empty")]
    UserEmpty,
    /// No user has this name.
    #[error("auth: user not found")]
    UserNotFound,
    /// A role with this name is there.
    #[error("auth: role already exists")]
    RoleExists,
    /// No role has this name.
    #[error("auth: role not found")]
    RoleNotFound,
    /// A role without a name is to be added.
    #[error("auth: role name is empty")]
    RoleEmpty,
    /// A wrong name or password.
    #[error("auth: authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A permission is to be granted, and none is given.
    #[error("auth: permission not given")]
    PermissionNotGiven,
    /// The user may not do this.
    #[error("auth: permission denied")]
    PermissionDenied,
    /// The user does not have the role that is to be taken away.
    #[error("auth: role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission that is to be taken away.
    #[error("auth: permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication is off.
    #[error("auth: authentication is not enabled")]
    AuthNotEnabled,
    /// Users and roles have changed since the caller was authenticated.
    #[error("auth: revision in header is old")]
    AuthOldRevision,
    /// What would lock all users out, or an interval that is none.
    #[error("auth: invalid auth management")]
    InvalidAuthManagement,
    /// A password of a user who has none, or a stored one that cannot be read.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
}

/// Why a conf change had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ConfChangeError {
    /// The member was removed once.
    #[error("membership: ID removed")]
    IdRemoved,
    /// The member is there.
    #[error("membership: ID exists")]
    IdExists,
    /// The member is not there.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member has one of the peer URLs.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// The member to promote has a vote.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// There would be more learners than this member allows.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
    /// No voter would be left.
    #[error("membership: the last voter cannot be removed")]
    LastVoter,
}

/// A read cannot be answered.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The revision lies below the newest compaction.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is not written yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The database cannot be read, or lacks what the index refers to: stop the process.
    #[error(transparent)]
    Damaged(#[from] Damage),
}

/// The database cannot be read or contradicts itself.
#[derive(Debug, Error)]
pub enum Damage {
    /// Reading failed.
    #[error(transparent)]
    Database(#[from] bolt::Error),
    /// A row key in bucket `key` is not a revision.
    #[error("bucket key holds a row that is not named by a revision: {0:?}")]
    RowName(Bytes),
    /// The index refers to a row that is not there.
    #[error("bucket key lacks row {0}, which the index names")]
    RowMissing(RevKey),
    /// A row is not a key-value message.
    #[error("bucket key, row {0}: not a key-value message")]
    RowMalformed(RevKey),
    /// A row differs from what a put or a delete at its revision writes.
    #[error("bucket key, row {0}: the row is not of this revision, or has no key")]
    RowContradicts(RevKey),
    /// A row has the name of the one before it, or is out of order.
    #[error("bucket key, row {0}: the row does not come after the one before it")]
    RowOrder(RevKey),
    /// Another row cannot be read.
    #[error("bucket {bucket}, row {}: {what}", row.escape_ascii())]
    Row {
        /// The bucket.
        bucket: String,
        /// The row's key.
        row: Bytes,
        /// What is wrong.
        what: String,
    },
}

impl Damage {
    pub(crate) fn row(bucket: &[u8], row: &[u8], what: impl Into<String>) -> Self {
        Self::Row {
            bucket: bucket.escape_ascii().to_string(),
            row: Bytes::copy_from_slice(row),
            what: what.into(),
        }
    }

    /// Whether the data is wrong, as opposed to an error of the system.
    pub const fn is_in_data(&self) -> bool {
        !matches!(self, Self::Database(error) if !error.is_corrupt())
    }

    /// The same with the file and the offset in it, where the row is still there.
    pub(crate) fn located(self, database: &bolt::View) -> Self {
        let located =
            |bucket: &[u8], row: &[u8]| database.damaged_row(bucket, row, self.to_string());
        let found = match &self {
            Self::RowName(name) => located(schema::KEY, name),
            Self::RowMalformed(at) | Self::RowContradicts(at) | Self::RowOrder(at) => {
                match located(schema::KEY, at.encode(false).as_ref()) {
                    Ok(None) => located(schema::KEY, at.encode(true).as_ref()),
                    found => found,
                }
            }
            Self::Row { bucket, row, .. } => located(bucket.as_bytes(), row),
            Self::Database(_) | Self::RowMissing(_) => Ok(None),
        };
        match found {
            Ok(Some(error)) | Err(error) => Self::Database(error),
            Ok(None) => self,
        }
    }
}

impl From<ScanError> for Damage {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Database(error) => Self::Database(error),
            ScanError::Name(name) => Self::RowName(name),
        }
    }
}

impl From<bolt::Error> for ReadError {
    fn from(error: bolt::Error) -> Self {
        Self::Damaged(error.into())
    }
}

impl From<ScanError> for ReadError {
    fn from(error: ScanError) -> Self {
        Self::Damaged(error.into())
    }
}

impl From<crate::mvcc::index::Compacted> for ReadError {
    fn from(_: crate::mvcc::index::Compacted) -> Self {
        Self::Compacted
    }
}

/// Applying cannot go on: log the error and stop the process. One line.
#[derive(Debug, Error)]
pub enum Fatal {
    /// An entry of the log cannot be applied.
    #[error("log entry {index}: {what}")]
    Entry {
        /// Its position.
        index: LogIndex,
        /// What is wrong with it.
        what: String,
    },
    /// The database cannot be read or contradicts itself.
    #[error("database: {0}")]
    Damaged(#[from] Damage),
    /// A read that applying needs failed in a way that validation should have caught.
    #[error("log entry {index}: {source}")]
    Read {
        /// The entry.
        index: LogIndex,
        /// What failed.
        source: ReadError,
    },
}

impl Fatal {
    /// Whether the database does not hold what was written to it: another member's may take its
    /// place. An error of the system is none.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(damage) | Self::Read { source: ReadError::Damaged(damage), .. } => {
                damage.is_in_data()
            }
            Self::Entry { .. } | Self::Read { .. } => false,
        }
    }
}

/// The database cannot be served. One line.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The cluster, or the rows, are of a version that is not understood.
    #[error("{what} version {found} in the database is higher than this server's {own}")]
    Version {
        /// Which version.
        what: &'static str,
        /// The version in the database.
        found: String,
        /// The version of the server.
        own: String,
    },
    /// A database that was to replace a newer state.
    #[error(
        "the received database (entry {entry}, revision {revision}) is older than this member's \
         state (entry {own_entry}, revision {own_revision})"
    )]
    Backwards {
        /// The last entry it has.
        entry: LogIndex,
        /// Its newest revision.
        revision: Revision,
        /// The last entry that is applied.
        own_entry: LogIndex,
        /// The newest revision here.
        own_revision: Revision,
    },
    /// The database cannot be read or contradicts itself.
    #[error("database: {0}")]
    Damaged(#[from] Damage),
}

impl From<bolt::Error> for OpenError {
    fn from(error: bolt::Error) -> Self {
        Self::Damaged(error.into())
    }
}

impl From<ScanError> for OpenError {
    fn from(error: ScanError) -> Self {
        Self::Damaged(error.into())
    }
}
