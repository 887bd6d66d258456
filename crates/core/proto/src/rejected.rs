//! The reasons for rejecting a request, in one table with etcd's exact gRPC code and text for each.
//!
//! Clients match on the text, so it must be exact. Quorate's own clients use [`Rejected::of`] and
//! [`Rejected::is`]. The golden test below prints the table.
//!
//! *Contract.* `api/v3rpc/rpctypes/error.go` and `server/etcdserver/api/v3rpc/util.go` of etcd
//! v3.7. etcd sends two errors as `Unknown` although it defines other codes for them, because its
//! server maps the client-side form of the error. This table does the same.

use std::borrow::Cow;

use base::grpc::Code;

macro_rules! reasons {
    ($($(#[$doc:meta])+ $name:ident => $code:ident, $text:literal;)+) => {
        /// The reasons why a request is rejected.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Rejected {
            $($(#[$doc])+ $name,)+
            /// An error from a lower layer, whose text is passed on unchanged as in etcd.
            Other(Code, String),
        }

        impl Rejected {
            /// The code and the text that the client gets.
            pub fn status(&self) -> (Code, Cow<'static, str>) {
                match self {
                    $(Self::$name => (Code::$code, Cow::Borrowed($text)),)+
                    Self::Other(code, text) => (*code, Cow::Owned(text.clone())),
                }
            }

            /// The text that the client gets.
            pub const fn text(&self) -> &str {
                match self {
                    $(Self::$name => $text,)+
                    Self::Other(_, text) => text.as_str(),
                }
            }

            /// The reason that has exactly this text. Clients ignore the code, because it differs
            /// between versions of etcd, and etcd's gRPC proxy drops it.
            pub fn of(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$name),)+
                    _ => None,
                }
            }

            /// Whether `text` is the text of this reason.
            pub fn is(&self, text: &str) -> bool {
                self.text() == text
            }

            /// Every reason with a fixed text, in the order of the table.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];
        }
    };
}

reasons! {
    /// A key is empty.
    EmptyKey => InvalidArgument, "etcdserver: key is not provided";
    /// A put keeps the value or lease of a missing key, or a transaction has an empty operation.
    KeyNotFound => InvalidArgument, "etcdserver: key not found";
    /// A put has both `ignore_value` and a value.
    ValueProvided => InvalidArgument, "etcdserver: value is provided";
    /// A put has both `ignore_lease` and a lease.
    LeaseProvided => InvalidArgument, "etcdserver: lease is provided";
    /// A transaction has more operations than `--max-txn-ops` allows.
    TooManyOps => InvalidArgument, "etcdserver: too many operations in txn request";
    /// A transaction that changes a key twice.
    DuplicateKey => InvalidArgument, "etcdserver: duplicate key given in txn request";
    /// The client's API version is not valid UTF-8.
    InvalidClientApiVersion => InvalidArgument, "etcdserver: invalid client api version";
    /// The sort order or sort target is unknown.
    InvalidSortOption => InvalidArgument, "etcdserver: invalid sort option";
    /// The requested revision has been compacted.
    Compacted => OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    /// The requested revision does not exist yet.
    FutureRevision => OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    /// The space quota is reached, or a `NOSPACE` alarm is active.
    NoSpace => ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    /// The lease does not exist.
    LeaseNotFound => NotFound, "etcdserver: requested lease not found";
    /// A lease with the requested ID already exists.
    LeaseExists => FailedPrecondition, "etcdserver: lease already exists";
    /// The requested TTL is above the maximum.
    LeaseTtlTooLarge => OutOfRange, "etcdserver: too large lease TTL";
    /// The client closed its watch stream.
    WatchCanceled => Canceled, "etcdserver: watch canceled";
    /// A member with this ID already exists.
    MemberExists => FailedPrecondition, "etcdserver: member ID already exist";
    /// Another member has one of the peer URLs.
    PeerUrlExists => FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// Too few members have started for the change (etcd sends `Unknown`).
    MemberNotEnoughStarted => Unknown,
        "etcdserver: re-configuration failed due to not enough started members";
    /// The peer URLs are invalid.
    MemberBadUrls => InvalidArgument, "etcdserver: given member URLs are invalid";
    /// The member does not exist.
    MemberNotFound => NotFound, "etcdserver: member not found";
    /// The member to promote is already a voter.
    MemberNotLearner => FailedPrecondition, "etcdserver: can only promote a learner member";
    /// The learner to promote has not caught up with the leader.
    LearnerNotReady => FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader";
    /// The cluster already has the maximum number of learners.
    TooManyLearners => FailedPrecondition, "etcdserver: too many learner members in cluster";
    /// The request comes from another cluster.
    ClusterIdMismatch => FailedPrecondition, "etcdserver: cluster ID mismatch";
    /// The request is larger than `--max-request-bytes`.
    RequestTooLarge => InvalidArgument, "etcdserver: request is too large";
    /// Too many requests are waiting to be applied (etcd sends `Unknown`).
    TooManyRequests => Unknown, "etcdserver: too many requests";
    /// Authentication cannot be enabled without the user `root`.
    RootUserNotExist => FailedPrecondition, "etcdserver: root user does not exist";
    /// Authentication cannot be enabled while the user `root` lacks the role `root`.
    RootRoleNotExist => FailedPrecondition, "etcdserver: root user does not have root role";
    /// A user with this name already exists.
    UserAlreadyExist => FailedPrecondition, "etcdserver: user name already exists";
    /// The request has no user, or the user to add has an empty name.
    UserEmpty => InvalidArgument, "etcdserver: user name is empty";
    /// The user does not exist.
    UserNotFound => FailedPrecondition, "etcdserver: user name not found";
    /// A role with this name already exists.
    RoleAlreadyExist => FailedPrecondition, "etcdserver: role name already exists";
    /// The role does not exist.
    RoleNotFound => FailedPrecondition, "etcdserver: role name not found";
    /// The role to add has an empty name.
    RoleEmpty => InvalidArgument, "etcdserver: role name is empty";
    /// The user name or the password is wrong.
    AuthFailed => InvalidArgument,
        "etcdserver: authentication failed, invalid user ID or password";
    /// A request to grant a permission contains no permission.
    PermissionNotGiven => InvalidArgument, "etcdserver: permission not given";
    /// The user does not have the role to revoke.
    RoleNotGranted => FailedPrecondition, "etcdserver: role is not granted to the user";
    /// The role does not have the permission to revoke.
    PermissionNotGranted => FailedPrecondition,
        "etcdserver: permission is not granted to the role";
    /// The change would lock out all users, or a permission has an invalid key range.
    InvalidAuthManagement => InvalidArgument, "etcdserver: invalid auth management";
    /// Users or roles have changed since the token was issued.
    AuthOldRevision => InvalidArgument, "etcdserver: revision of auth store is old";
    /// A password was given for a user who has none (etcd sends no specific code).
    NoPasswordUser => Unknown,
        "auth: authentication failed, password was given for no password user";
    /// A client tried to log in while authentication is disabled.
    AuthNotEnabled => FailedPrecondition, "etcdserver: authentication is not enabled";
    /// The user lacks a required permission.
    PermissionDenied => PermissionDenied, "etcdserver: permission denied";
    /// A v2 user lacks a required permission.
    V2PermissionDenied => PermissionDenied, "Insufficient credentials";
    /// The token is invalid or has expired.
    InvalidAuthToken => Unauthenticated, "etcdserver: invalid auth token";
    /// A running call began with a password that its user no longer has. etcd has no such error.
    PasswordChanged => Unavailable, "etcdserver: the user's password has changed; log in again";
    /// No leader is known.
    NoLeader => Unavailable, "etcdserver: no leader";
    /// Only the leader can serve the request.
    NotLeader => FailedPrecondition, "etcdserver: not leader";
    /// The leader changed while a read waited.
    LeaderChanged => Unavailable, "etcdserver: leader changed";
    /// The cluster version does not support the request.
    NotCapable => FailedPrecondition, "etcdserver: not capable";
    /// The member is stopping.
    Stopped => Unavailable, "etcdserver: server stopped";
    /// The request took too long.
    Timeout => Unavailable, "etcdserver: request timed out";
    /// The request timed out around the time when the leader was lost.
    TimeoutLeaderFail => Unavailable,
        "etcdserver: request timed out, possibly due to previous leader failure";
    /// The request took too long while too few members were connected.
    TimeoutConnectionLost => Unavailable,
        "etcdserver: request timed out, possibly due to connection lost";
    /// The applied index did not catch up in time.
    TimeoutWaitAppliedIndex => Unavailable,
        "etcdserver: request timed out, waiting for the applied index took too long";
    /// Too few members are connected for the change.
    Unhealthy => Unavailable, "etcdserver: unhealthy cluster";
    /// The members have inconsistent data.
    Corrupt => DataLoss, "etcdserver: corrupt cluster";
    /// A learner does not serve this kind of request.
    NotSupportedForLearner => FailedPrecondition, "etcdserver: rpc not supported for learner";
    /// The target of the leadership transfer is not a voter.
    BadLeaderTransferee => FailedPrecondition, "etcdserver: bad leader transferee";
    /// The downgrade target cannot be parsed.
    WrongDowngradeVersionFormat => InvalidArgument,
        "etcdserver: wrong downgrade target version format";
    /// The downgrade target is not one minor version below the cluster version.
    InvalidDowngradeTargetVersion => InvalidArgument,
        "etcdserver: invalid downgrade target version";
    /// The cluster has no version yet.
    ClusterVersionUnavailable => FailedPrecondition,
        "etcdserver: cluster version not found during downgrade";
    /// A downgrade is already in progress.
    DowngradeInProcess => FailedPrecondition,
        "etcdserver: cluster has a downgrade job in progress";
    /// No downgrade is in progress.
    NoInflightDowngrade => FailedPrecondition, "etcdserver: no inflight downgrade job";
    /// A write timed out while it waited for a leader (etcd passes on Go's context error).
    DeadlineExceeded => DeadlineExceeded, "context deadline exceeded";
    /// The caller canceled the request.
    Canceled => Canceled, "context canceled";
    /// The request has an unknown action number.
    UnknownMethod => Unknown, "etcdserver: unknown method";
    /// A transfer of leadership took too long.
    LeaderTransferTimeout => Unknown,
        "etcdserver: request timed out, leader transfer took too long";
    /// Leadership could not be confirmed for a keepalive.
    NotPrimaryLessor => Unknown, "not a primary lessor";
    /// A `RangeStream` request asks for a custom sort order.
    StreamSortUnsupported => Unimplemented, "RangeStream does not support custom sort orders";
    /// A `RangeStream` request has revision filters.
    StreamFilterUnsupported => Unimplemented, "RangeStream does not support revision filters";
}

impl std::fmt::Display for Rejected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Rejected {}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use expect_test::expect_file;

    use super::*;

    #[test]
    fn codes_and_texts_match_the_golden_file() {
        let mut table = String::new();
        for reason in Rejected::ALL {
            let (code, text) = reason.status();
            writeln!(table, "{:2} {code:?} {text:?} {reason:?}", code as i32).unwrap();
        }
        expect_file!["../testscripts/errors.txt"].assert_eq(&table);
    }

    #[test]
    fn a_reason_is_found_by_its_exact_text() {
        for reason in Rejected::ALL {
            assert_eq!(Rejected::of(&reason.status().1).as_ref(), Some(reason));
            assert!(reason.is(&reason.status().1));
            let longer = format!("{reason}: prefix /a/");
            assert!(Rejected::of(&longer).is_none() && !reason.is(&longer));
        }
    }
}
