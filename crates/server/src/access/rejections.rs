//! The causes for which a member rejects a request, each with its setting and its remedy.
//! [`process::rejection`] writes their log lines.

use grpc::Status;
use grpc::method::Method;
use node::requests::authorization::Missing;
use node::requests::{Code, Rejected};
use process::rejection::Cause;

use crate::state::core::Options;

pub(crate) const TOO_LARGE: Cause = Cause::new(
    "rejected a request that is too large",
    "--max-request-bytes",
    "send less data in one request, or raise the setting on all members",
);
pub(crate) const TOO_MANY_OPERATIONS: Cause = Cause::new(
    "rejected a transaction with too many operations",
    "--max-txn-ops",
    "split the transaction, or raise the setting on all members",
);
pub(crate) const RATE: Cause = Cause::new(
    "too many requests",
    "--limits",
    "slow the client down, or raise its user's rate in the file",
);
const OVERLOAD: Cause = Cause::new(
    "rejected a request because too many are waiting",
    "",
    "check that the member has a leader, a fast disk and free CPU time, or reduce the load",
);
const PREFIX: Cause = Cause::new(
    "rejected a write that exceeds a prefix limit",
    "--limits",
    "delete keys under the prefix, or raise its limit in the file",
);
const QUOTA: Cause = Cause::new(
    "rejected a write because the database is full",
    "--quota-backend-bytes",
    "compact the history, delete keys, or raise the setting",
);
const MEMORY: Cause = Cause::new(
    "rejected a request for lack of memory",
    "--memory-limit",
    "read large ranges in pages, or raise the setting",
);
const AUDIT: Cause = Cause::new(
    "rejected a request that cannot be audited",
    "--audit-strict",
    "check the disk that holds --audit-log-path",
);
const LEARNERS: Cause = Cause::new(
    "rejected a learner because the cluster has too many",
    "--max-learners",
    "promote or remove a learner, or raise the setting on all members",
);
const NO_USER: Cause = Cause::new(
    "rejected a request without a user",
    "--client-cert-auth",
    "log in, or present a certificate that names a user and turn the setting on",
)
.routine();
const V2_DENIED: Cause = Cause::new(
    "v2 request refused",
    "",
    "check the password of the v2 user, and the permissions of its roles",
);
pub(crate) const DENIED: Cause =
    Cause::new("request refused", "", "grant the permission to one of the user's roles");
const NAMELESS: Cause = Cause::new(
    "request refused",
    "",
    "log in, or present a certificate that names a user; docs/tasks/security.md has the rules for \
     names and URIs",
);
const ROOT_ONLY: Cause =
    Cause::new("request refused", "", "use a login with the role root if this call is needed");
const NO_COMPACTION: Cause = Cause::new(
    "refused a compaction, so the history keeps growing",
    "",
    "give this client's user the role root, which Kubernetes' API server needs too",
);
pub(crate) const COMPACTED: Cause = Cause::new(
    "rejected a read or a watch at a compacted revision",
    "--auto-compaction-retention",
    "let the client read the current keys again, or keep more history",
);
pub(crate) const MANY_WATCHERS: Cause = Cause::new(
    "a watch stream has very many watchers",
    "",
    "check that the client cancels the watchers that it no longer needs, because each takes memory",
);
pub(crate) const LARGE_LIST: Cause = Cause::new(
    "a client has listed very much data in one request",
    "",
    "let the client read in smaller pages, or watch the keys instead of listing them again",
);
pub(crate) const BLOCKED_LOCK: Cause = Cause::new(
    "a lock or an election may be waiting for a key that has no lease",
    "",
    "if this client wants a lock or an election, move that key or choose another name, because \
     all keys below the name count as contenders",
);
const NO_LEASE: Cause = Cause::new(
    "rejected a write with a lease that has ended",
    "",
    "let the client renew its lease in time, and take a new one after a loss",
);
pub(crate) const LATE_RENEWAL: Cause = Cause::new(
    "rejected the renewal of a lease that has ended",
    "",
    "unless the lease was revoked, let the client renew it more often, or take a longer TTL",
);
const AT_LEARNER: Cause = Cause::new(
    "rejected a request because this member is a learner or is being repaired",
    "",
    "promote the learner with \"member promote\", or take it out of the client's endpoints",
);
pub(crate) const WRONG_LOGIN: Cause = Cause::new(
    "invalid authentication was requested",
    "",
    "correct the client's user name or password",
);

const INVALID_TOKEN: &str = "invalid auth token";
pub(crate) const UNKNOWN_TOKEN: Cause = Cause::new(
    INVALID_TOKEN,
    "--auth-token-ttl",
    "log in again: a token ends with its password, and when it is unused for this long",
);
pub(crate) const EXPIRED_TOKEN: Cause = Cause::new(
    INVALID_TOKEN,
    "--auth-token",
    "the token has expired: log in again, or raise the option ttl; check the clocks too",
);
pub(crate) const FOREIGN_TOKEN: Cause = Cause::new(
    INVALID_TOKEN,
    "--auth-token",
    "this member cannot verify the token: give all members the same kind of token and keys",
);
pub(crate) const OUTDATED_TOKEN: Cause = Cause::new(
    INVALID_TOKEN,
    "--auth-token",
    "log in again: users, roles or passwords have changed since the token was signed",
);

pub(crate) const HTTP_ON_GRPC_PORT: Cause = Cause::new(
    "rejected HTTP/1 on a port that serves only gRPC",
    "--listen-client-http-urls",
    "send HTTP requests to a URL of the setting",
);
pub(crate) const PEER_PORT_FULL: Cause = Cause::new(
    "rejected a request because the peer port is nearly full",
    "LimitNOFILE",
    "find what opens connections to the peer port, or raise the hard open-file limit",
);
pub(crate) const READ_ONLY_CONSOLE: Cause = Cause::new(
    "rejected a change through the read-only console",
    "--console-read-only",
    "use quorate ctl, or turn the setting off",
)
.routine();
pub(crate) const FORM_TOO_LARGE: Cause =
    Cause::new("rejected a v2 form that is too large", "", "send less than 10 MiB in one request");

const DISABLED: &str = "rejected a request for an API that is turned off";
const ENABLE: &str = "turn the setting on, or let the client use another API";
pub(crate) const NO_V2: Cause = Cause::new(DISABLED, "--enable-v2", ENABLE);
pub(crate) const NO_GATEWAY: Cause = Cause::new(DISABLED, "--enable-grpc-gateway", ENABLE);
pub(crate) const OLD_GATEWAY: Cause = Cause::new(
    "rejected a request for /v3alpha, which etcd 3.4 has removed",
    "",
    "let the client use the prefix /v3",
);
pub(crate) const NO_CONSOLE: Cause = Cause::new(DISABLED, "--enable-console", ENABLE).routine();
pub(crate) const NO_PROFILES: Cause = Cause::new(DISABLED, "--enable-pprof", ENABLE).routine();

/// The cause of a missing permission. It is routine for a caller that has yet to log in, and for
/// the inquiries that doctor and the console try with any login.
pub(crate) fn of_denial(method: Method, user: &str, need: &Missing) -> Cause {
    use Method as M;
    let cause = if need.is_root_only { ROOT_ONLY } else { DENIED };
    match method {
        M::Compact => NO_COMPACTION,
        // For `endpoint health`, this refusal means that the member works.
        M::Range if need.text == "read of health" => cause.routine(),
        _ if user.is_empty() => NAMELESS.routine(),
        M::Status
        | M::HashKv
        | M::Alarm
        | M::MemberList
        | M::AuthStatus
        | M::UserList
        | M::UserGet
        | M::RoleList
        | M::RoleGet
        | M::LeaseLeases
        | M::LeaseTimeToLive => cause.routine(),
        _ => cause,
    }
}

/// The cause of an error that a client gets, unless it lies in the data, or is logged where it
/// arises. The texts that are matched are part of the protocol.
pub(crate) fn of_status(status: &Status) -> Option<Cause> {
    let begins = |error: Rejected| status.message.starts_with(&*error.status().1);
    let is = |error: Rejected| status.message == error.status().1;
    Some(match status.code {
        Code::InvalidArgument if is(Rejected::RequestTooLarge) => TOO_LARGE,
        Code::InvalidArgument if is(Rejected::TooManyOps) => TOO_MANY_OPERATIONS,
        Code::ResourceExhausted if is(Rejected::NoSpace) => QUOTA,
        Code::ResourceExhausted if begins(Rejected::NoSpace) => PREFIX,
        Code::ResourceExhausted if status.message.starts_with("grpc: received") => TOO_LARGE,
        Code::ResourceExhausted if status.message.contains("too little memory") => MEMORY,
        Code::Unavailable if status.message == grpc::AUDIT_OUTAGE => AUDIT,
        _ if is(Rejected::TooManyRequests) => OVERLOAD,
        _ if is(Rejected::TooManyLearners) => LEARNERS,
        _ if is(Rejected::UserEmpty) => NO_USER,
        _ if is(Rejected::V2PermissionDenied) => V2_DENIED,
        _ => return None,
    })
}

/// The cause of an error that counts only for reads and writes of keys. The same errors are normal
/// for a repeated compaction or revocation, and for a tool that asks every member.
pub(crate) fn of_key_access(method: Method, status: &Status) -> Option<Cause> {
    if !matches!(method, Method::Range | Method::Put | Method::Txn) {
        return None;
    }
    let causes = [
        (Rejected::Compacted, COMPACTED),
        (Rejected::LeaseNotFound, NO_LEASE),
        (Rejected::NotSupportedForLearner, AT_LEARNER),
    ];
    causes
        .into_iter()
        .find_map(|(error, cause)| (status.message == error.status().1).then_some(cause))
}

/// The value of a cause's setting, if it is a number that requests are compared with.
pub(crate) fn limit(cause: Cause, options: &Options) -> Option<usize> {
    [(TOO_LARGE, options.max_request_bytes), (TOO_MANY_OPERATIONS, options.max_txn_ops)]
        .into_iter()
        .find_map(|(limited, limit)| (limited == cause).then_some(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_and_writes_can_be_late() {
        let cause = |method, error: Rejected| of_key_access(method, &error.into());
        assert_eq!(cause(Method::Range, Rejected::Compacted), Some(COMPACTED));
        assert_eq!(cause(Method::Txn, Rejected::LeaseNotFound), Some(NO_LEASE));
        assert_eq!(cause(Method::LeaseRevoke, Rejected::LeaseNotFound), None);
    }

    #[test]
    fn errors_about_the_data_have_no_cause() {
        for (error, cause) in [
            (Rejected::NoSpace, Some(QUOTA)),
            (Rejected::TooManyRequests, Some(OVERLOAD)),
            (Rejected::Other(Code::Unavailable, grpc::AUDIT_OUTAGE.to_owned()), Some(AUDIT)),
            (Rejected::V2PermissionDenied, Some(V2_DENIED)),
            (Rejected::PermissionDenied, None),
            (Rejected::Compacted, None),
            (Rejected::Timeout, None),
        ] {
            assert_eq!(of_status(&error.clone().into()), cause, "{error}");
        }
    }
}
