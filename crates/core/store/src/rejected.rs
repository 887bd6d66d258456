//! Translates the store's errors to those that clients receive.

use base::grpc::Code;
use proto::Rejected;

use crate::{ApplyError, ConfChangeError, ReadError};

impl From<ApplyError> for Rejected {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::KeyNotFound => Self::KeyNotFound,
            ApplyError::LeaseNotFound => Self::LeaseNotFound,
            ApplyError::LeaseExists => Self::LeaseExists,
            ApplyError::TtlTooLarge => Self::LeaseTtlTooLarge,
            ApplyError::Compacted => Self::Compacted,
            ApplyError::FutureRevision => Self::FutureRevision,
            ApplyError::NoSpace => Self::NoSpace,
            ApplyError::Corrupt => Self::Corrupt,
            ApplyError::InvalidAlarmAction => Self::UnknownMethod,
            ApplyError::RootUserNotExist => Self::RootUserNotExist,
            ApplyError::RootRoleNotExist => Self::RootRoleNotExist,
            ApplyError::UserExists => Self::UserAlreadyExist,
            ApplyError::UserEmpty => Self::UserEmpty,
            ApplyError::UserNotFound => Self::UserNotFound,
            ApplyError::RoleExists => Self::RoleAlreadyExist,
            ApplyError::RoleNotFound => Self::RoleNotFound,
            ApplyError::RoleEmpty => Self::RoleEmpty,
            ApplyError::AuthFailed => Self::AuthFailed,
            ApplyError::PermissionNotGiven => Self::PermissionNotGiven,
            ApplyError::PermissionDenied => Self::PermissionDenied,
            ApplyError::RoleNotGranted => Self::RoleNotGranted,
            ApplyError::PermissionNotGranted => Self::PermissionNotGranted,
            ApplyError::AuthNotEnabled => Self::AuthNotEnabled,
            ApplyError::AuthOldRevision => Self::AuthOldRevision,
            ApplyError::InvalidAuthManagement => Self::InvalidAuthManagement,
            ApplyError::NoPasswordUser => Self::NoPasswordUser,
        }
    }
}

impl From<ConfChangeError> for Rejected {
    fn from(error: ConfChangeError) -> Self {
        match error {
            ConfChangeError::IdRemoved | ConfChangeError::IdNotFound => Self::MemberNotFound,
            ConfChangeError::IdExists => Self::MemberExists,
            ConfChangeError::PeerUrlExists => Self::PeerUrlExists,
            ConfChangeError::NotLearner => Self::MemberNotLearner,
            ConfChangeError::TooManyLearners => Self::TooManyLearners,
            ConfChangeError::LastVoter => Self::MemberNotEnoughStarted,
        }
    }
}

impl From<ReadError> for Rejected {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Compacted => Self::Compacted,
            ReadError::FutureRevision => Self::FutureRevision,
            ReadError::Installing => Self::Other(Code::Unavailable, error.to_string()),
            // `Unavailable` makes the client retry on another member, which has intact data.
            ReadError::Damaged(damage) => Self::Other(Code::Unavailable, damage.to_string()),
        }
    }
}
