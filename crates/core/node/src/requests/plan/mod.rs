//! The plan for each request type: its checks, how it is answered, and the permissions that its
//! caller needs. Servers only execute these plans.
//!
//! ```text
//!  call ─► admit (learner, metadata, leader) ─► plan (quota, validation) ─► rights (permissions)
//!       ─► answer from a view, through the log, or by the leader
//! ```
//!
//! *Invariants.*
//! 1. A request that does not implement [`Request`] cannot be served. A request that lists no
//!    permission still needs an authenticated user.
//! 2. A plan depends only on the request and the member's state, so it is the same in a server, in
//!    the simulator and in a test.
//!
//! *Absent.* Executing the plan (waiting, proposing, reading), and authenticating the caller.
//!
//! *Contract.* `server/etcdserver/api/v3rpc` of etcd v3.7: interceptors, quota and validation run
//! in that order, because a client sees only the first error.

mod cluster;
mod entry;
mod explore;
mod keys;
mod recipes;
mod users;
mod v2;

use std::str;

use store::auth::need::Judge;
use store::auth::{Need, Right};
use store::{ApplyError, Shared};

use super::Rejected;
pub use entry::Entry;
pub use keys::{ListedKeys, Streamed, WatchedKeys};
pub use recipes::line_of;

/// How a request is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// The request is answered from this member's newest view.
    View,
    /// The request is answered from a view after a read index, so the read is linearizable.
    ConfirmedView,
    /// The request goes through the log, and the apply worker answers it.
    Propose,
    /// The request is forwarded to the leader.
    AskLeader,
    /// This member answers the request itself, from its local state or as a stream.
    Here,
}

/// The reasons why planning rejects a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The request is rejected with this error.
    Because(Rejected),
    /// The request would exceed the space quota, so a voter must raise the `NOSPACE` alarm.
    NoSpace,
}

impl Rejection {
    /// Whether the member must propose its `NOSPACE` alarm. The voters' writes do not depend on a
    /// learner's quota.
    pub fn raises_alarm(&self, is_learner: bool) -> bool {
        *self == Self::NoSpace && !is_learner
    }
}

impl From<Rejected> for Rejection {
    fn from(reason: Rejected) -> Self {
        Self::Because(reason)
    }
}

/// The state and the limits that a request is checked against.
#[derive(Clone, Copy)]
pub struct Standing<'a> {
    /// The replicated state.
    pub store: &'a Shared,
    /// The value of `--max-txn-ops`.
    pub max_txn_ops: usize,
}

/// A request of the API, as it was received.
pub trait Request: Sync {
    /// Whether a learner may serve the request.
    fn is_for_learners(&self) -> bool {
        false
    }

    /// An estimate of the bytes that the request adds to the database (see [`store::quota`]).
    fn cost(&self) -> u64 {
        0
    }

    /// Runs the checks that do not depend on the replicated state.
    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        Ok(())
    }

    /// How the request is answered.
    fn way(&self) -> Way;

    /// Calls `judge` with each permission that the caller needs.
    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError>;

    /// Whether a member that may lag can allow the request's change. For a log entry, that is safe
    /// if applying checks its keys, or if it needs neither keys nor a role.
    fn tolerates_lag(&self, _has_user: bool) -> bool {
        matches!(self.way(), Way::Here | Way::AskLeader) || self.ignores_credentials()
    }

    /// Whether the request is served even if the caller's token is invalid.
    fn ignores_credentials(&self) -> bool {
        false
    }

    /// Whether a certificate without a name counts as a user without permissions, as in etcd. Its
    /// gRPC proxy sends such requests without a login, and none creates or deletes anything.
    fn accepts_proxy_certificate(&self) -> bool {
        false
    }

    /// Whether a JWT from before its user's current password still permits the request.
    fn accepts_earlier_password(&self) -> bool {
        false
    }

    /// Calls `visit` with the keys and leases that the request may access, for the audit log.
    fn accesses(&self, visit: &mut Judge<'_>) -> Result<(), ApplyError> {
        self.needs(visit)
    }

    /// The user, role, member or lease that the request refers to.
    fn subject(&self) -> Subject<'_> {
        Subject::default()
    }

    /// The rate limit class that the request counts against.
    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Ordinary
    }

    /// The number of requests that this request counts as for the rate limit.
    fn weight(&self) -> usize {
        1
    }

    /// Calls the function with each key and value that the request may write.
    fn stores(&self, _: &mut dyn FnMut(&[u8], &[u8])) {}
}

/// The user, role, member or lease that a request refers to. Unused fields are empty or 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Subject<'a> {
    /// A user's name.
    pub user: &'a str,
    /// A role's name.
    pub role: &'a str,
    /// A member's id.
    pub member: u64,
    /// A lease's id.
    pub lease: i64,
}

impl<'a> Subject<'a> {
    /// A subject that names only a user.
    pub fn user(user: &'a str) -> Self {
        Self { user, ..Self::default() }
    }

    /// A subject that names only a role.
    pub fn role(role: &'a str) -> Self {
        Self { role, ..Self::default() }
    }

    /// A subject that names only a member.
    pub fn member(member: u64) -> Self {
        Self { member, ..Self::default() }
    }

    /// A subject that names only a lease.
    pub fn lease(lease: i64) -> Self {
        Self { lease, ..Self::default() }
    }
}

/// Requests of one user that share a rate limit. Each class is counted separately, so that too
/// many ordinary requests do not cost the user a lease, a lock or a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RateClass {
    /// Everything that is in no other class.
    Ordinary,
    /// Acquiring and checking locks, and campaigning in elections.
    Lock,
    /// Releasing locks, resigning from elections, and revoking leases.
    Release,
    /// Granting leases, which each new session begins with.
    Lease,
    /// The class for requests that create watchers.
    Watch,
    /// Looking for the leader of an election.
    Election,
    /// The class for login requests.
    Login,
    /// Listing the members and querying their status.
    Status,
    /// Never limited: renewals of leases, health checks, and requests of other members.
    Exempt,
}

/// The metadata of a call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Metadata<'a> {
    /// The version of the client's library.
    pub client_version: Option<&'a [u8]>,
    /// Whether the client wants an error instead of waiting when there is no leader.
    pub wants_leader: bool,
}

impl<'a> Metadata<'a> {
    /// The client's version as text, for the metrics.
    pub fn version(&self) -> Result<&'a str, Rejected> {
        match self.client_version {
            Some(version) => str::from_utf8(version).map_err(|_| Rejected::InvalidClientApiVersion),
            None => Ok("unknown"),
        }
    }
}

/// Runs the checks common to all client calls: learner support, metadata, and a required leader.
/// A replica does not count as a learner here.
pub fn admit(
    is_for_learners: bool,
    metadata: &Metadata<'_>,
    is_learner: bool,
    has_leader: impl FnOnce() -> bool,
) -> Result<(), Rejected> {
    if is_learner && !is_for_learners {
        return Err(Rejected::NotSupportedForLearner);
    }
    metadata.version()?;
    if metadata.wants_leader && !has_leader() {
        return Err(Rejected::NoLeader);
    }
    Ok(())
}

/// Checks the quota, validates the request, and returns how it is answered.
pub fn plan(request: &dyn Request, standing: &Standing<'_>) -> Result<Way, Rejection> {
    let cost = request.cost();
    if cost > 0 && !standing.store.fits_quota(cost) {
        return Err(Rejection::NoSpace);
    }
    request.check(standing)?;
    Ok(request.way())
}

/// Checks all permissions that a request needs. A request that lists none still needs an
/// authenticated user.
pub fn rights(request: &dyn Request, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    let mut is_named = false;
    request.needs(&mut |need| {
        is_named = true;
        judge(need)
    })?;
    if is_named { Ok(()) } else { judge(Need::User) }
}

/// The permission to read a key range.
fn read<'a>(key: &'a [u8], range_end: &'a [u8]) -> Need<'a> {
    Need::Keys(Right::Read, key, range_end)
}

/// The permission to write a key range.
fn write<'a>(key: &'a [u8], range_end: &'a [u8]) -> Need<'a> {
    Need::Keys(Right::Write, key, range_end)
}

/// Implements [`Request`] for request types that need no validation. Each row is
/// `Type: Way [RateClass] + flag, permission, subject`, where a flag is a method that returns true.
/// The rate class, the flags and the subject are optional.
macro_rules! simple_plans {
    ($($request:ident: $way:ident $([$class:ident])? $(+ $flag:ident)*,
        $need:expr $(, $about:expr)?;)*) => {
        $(impl super::Request for $request {
            fn way(&self) -> super::Way {
                super::Way::$way
            }

            $(fn $flag(&self) -> bool {
                true
            })*

            $(fn subject(&self) -> super::Subject<'_> {
                let about: fn(&Self) -> super::Subject<'_> = $about;
                about(self)
            })?

            $(fn rate_class(&self, _: &store::Shared) -> super::RateClass {
                super::RateClass::$class
            })?

            fn needs(
                &self,
                judge: &mut store::auth::need::Judge<'_>,
            ) -> Result<(), store::ApplyError> {
                let need: fn(&Self) -> store::auth::Need<'_> = $need;
                judge(need(self))
            }
        })*
    };
}

use simple_plans;
