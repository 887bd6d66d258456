//! The errors of the store, grouped by who has to handle them.

use base::{Generation, LogIndex, Revision};
use bytes::Bytes;
use storage::bolt;
use thiserror::Error;

use crate::mvcc::RevKey;
use crate::mvcc::index::Missing;
use crate::schema;

/// The deterministic rejection of a request. Every member gets the same one; I/O never causes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// A put uses `ignore_value` or `ignore_lease` on a key that does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A lease with the requested ID already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// The requested TTL exceeds the maximum.
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// The requested revision has been compacted.
    #[error("required revision has been compacted")]
    Compacted,
    /// The requested revision has not been written yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// A `NOSPACE` alarm forbids a request that needs space.
    #[error("database space exceeded")]
    NoSpace,
    /// A `CORRUPT` alarm is active.
    #[error("corrupt cluster")]
    Corrupt,
    /// The alarm action is unknown. etcd crashes on such a request.
    #[error("unknown alarm action")]
    InvalidAlarmAction,
    /// Authentication cannot be enabled because the root user does not exist.
    #[error("auth: root user does not exist")]
    RootUserNotExist,
    /// Authentication cannot be enabled because the root user lacks the root role.
    #[error("auth: root user does not have root role")]
    RootRoleNotExist,
    /// A user with this name already exists.
    #[error("auth: user already exists")]
    UserExists,
    /// The request has no authenticated user, or tries to add a user with an empty name.
    #[error("auth: user name is empty")]
    UserEmpty,
    /// No user has this name.
    #[error("auth: user not found")]
    UserNotFound,
    /// A role with this name already exists.
    #[error("auth: role already exists")]
    RoleExists,
    /// No role has this name.
    #[error("auth: role not found")]
    RoleNotFound,
    /// The request tries to add a role with an empty name.
    #[error("auth: role name is empty")]
    RoleEmpty,
    /// The user name or the password is wrong.
    #[error("auth: authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A request to grant a permission does not contain a permission.
    #[error("auth: permission not given")]
    PermissionNotGiven,
    /// The user lacks a permission that the request needs.
    #[error("auth: permission denied")]
    PermissionDenied,
    /// The user does not have the role that the request revokes.
    #[error("auth: role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission that the request revokes.
    #[error("auth: permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication is not enabled.
    #[error("auth: authentication is not enabled")]
    AuthNotEnabled,
    /// Users and roles have changed since the caller was authenticated.
    #[error("auth: revision in header is old")]
    AuthOldRevision,
    /// The request would lock out the root user, or grants a permission for an invalid range.
    #[error("auth: invalid auth management")]
    InvalidAuthManagement,
    /// The user has no password, or the password in the request cannot be decoded or hashed.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
}

/// The reason why a conf change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ConfChangeError {
    /// The member ID belongs to a removed member and cannot be reused.
    #[error("membership: ID removed")]
    IdRemoved,
    /// A member with this ID already exists.
    #[error("membership: ID exists")]
    IdExists,
    /// No member has this ID.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member has one of the peer URLs.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// The member to promote is already a voter.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// There would be more learners than this member allows.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
    /// The change would remove the last voter.
    #[error("membership: the last voter cannot be removed")]
    LastVoter,
}

/// The reason why a read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The requested revision has been compacted.
    #[error("required revision has been compacted")]
    Compacted,
    /// The requested revision has not been written yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The key index was released to make room for that of a snapshot.
    #[error("the member is installing a snapshot; retry, or use another member")]
    Installing,
    /// The database is unreadable or lacks a row that the index refers to. The process must stop.
    #[error(transparent)]
    Damaged(#[from] Damage),
}

/// The database is unreadable or inconsistent.
#[derive(Debug, Error)]
pub enum Damage {
    /// Reading the database file failed.
    #[error(transparent)]
    Database(#[from] bolt::Error),
    /// A row key in bucket `key` is not a revision.
    #[error("bucket key holds a row that is not named by a revision: {0:?}")]
    RowName(Bytes),
    /// The index refers to a row that does not exist.
    #[error("bucket key: row {0} is in the index but missing from the database")]
    RowMissing(RevKey),
    /// A row of bucket `key` is not a valid `mvccpb.KeyValue`.
    #[error("bucket key, row {0}: not a key-value message")]
    RowMalformed(RevKey),
    /// A row's content is impossible for a put or a delete at the row's revision.
    #[error("bucket key, row {0}: the row is not of this revision, or has no key")]
    RowContradicts(RevKey),
    /// A row's revision is not greater than the previous row's revision.
    #[error("bucket key, row {0}: the revision is duplicated or out of order")]
    RowOrder(RevKey),
    /// A row in another bucket cannot be decoded.
    #[error("bucket {bucket}, row {}: {what}", row.escape_ascii())]
    Row {
        /// The name of the bucket.
        bucket: String,
        /// The row's key.
        row: Bytes,
        /// Why the row is invalid.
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

    /// Whether the stored data is damaged, as opposed to an I/O error.
    pub const fn is_in_data(&self) -> bool {
        !matches!(self, Self::Database(error) if !error.is_corrupt())
    }

    /// The damaged file. Pages have checksums, so damage in a file never shows as a wrong row.
    pub const fn generation(&self) -> Generation {
        if let Self::Database(error) = self { error.generation() } else { Generation::NEWEST }
    }

    /// Adds the file name and the byte offset of the damaged row, if the row can be found.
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

impl From<bolt::Error> for ReadError {
    fn from(error: bolt::Error) -> Self {
        Self::Damaged(error.into())
    }
}

impl From<Missing> for ReadError {
    fn from(missing: Missing) -> Self {
        match missing {
            Missing::Compacted => Self::Compacted,
            Missing::Released => Self::Installing,
        }
    }
}

/// An error after which no entry can be applied. Log its one-line text and stop the process.
#[derive(Debug, Error)]
pub enum Fatal {
    /// An entry of the log cannot be applied.
    #[error("log entry {index}: {what}")]
    Entry {
        /// The index of the entry.
        index: LogIndex,
        /// Why the entry cannot be applied.
        what: String,
    },
    /// The database is unreadable or inconsistent.
    #[error("database: {0}")]
    Damaged(#[from] Damage),
    /// A read failed while an entry was being applied, although the request had been validated.
    #[error("log entry {index}: {source}")]
    Read {
        /// The index of the entry.
        index: LogIndex,
        /// The error of the read.
        source: ReadError,
    },
}

impl Fatal {
    /// The message without the recovery advice; see [`bolt::Error::finding`].
    pub fn finding(&self) -> String {
        match self {
            Self::Damaged(Damage::Database(error)) => format!("database: {}", error.finding()),
            Self::Read { index, source: ReadError::Damaged(Damage::Database(error)) } => {
                format!("log entry {index}: {}", error.finding())
            }
            other => other.to_string(),
        }
    }

    /// Whether the database is damaged, so that a copy from another member could replace it. An I/O
    /// error does not count as damage.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(damage) | Self::Read { source: ReadError::Damaged(damage), .. } => {
                damage.is_in_data()
            }
            Self::Entry { .. } | Self::Read { .. } => false,
        }
    }
}

/// The reason why a database cannot be opened or installed, in one line.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The database's cluster version or storage version is newer than this server supports.
    #[error(
        "{what} version {found} in the database is higher than this server's {own}; \
         run `etcdctl downgrade enable {own}` on the newer release first"
    )]
    Version {
        /// Which version is too new: "cluster" or "storage".
        what: &'static str,
        /// The version in the database.
        found: String,
        /// The version of the server.
        own: String,
    },
    /// A received database is older than the state that it would replace.
    #[error(
        "the received database (entry {entry}, revision {revision}) is older than this member's \
         state (entry {own_entry}, revision {own_revision})"
    )]
    Backwards {
        /// The last entry in the received database.
        entry: LogIndex,
        /// The newest revision in the received database.
        revision: Revision,
        /// The last entry that this member has applied.
        own_entry: LogIndex,
        /// The newest revision on this member.
        own_revision: Revision,
    },
    /// The database is unreadable or inconsistent.
    #[error("database: {0}")]
    Damaged(#[from] Damage),
}

impl From<bolt::Error> for OpenError {
    fn from(error: bolt::Error) -> Self {
        Self::Damaged(error.into())
    }
}
