//! One plan for every request: its checks, how it is answered, and the rights of its caller.
//! Servers carry plans out and compose nothing.
//!
//! ```text
//!  call ─► admit (learners, metadata, a leader) ─► plan (space, form) ─► Way
//!                                                                         │
//!            rights (what its caller needs, by one walk over the request) ┘─► view, log, leader
//! ```
//!
//! *Invariants.*
//! 1. A request without an implementation of [`Request`] cannot be served; one that lists no need
//!    still needs a known user.
//! 2. A plan follows from the request and the member's state: the same in a server, in the
//!    simulator, in a test.
//!
//! *Absent.* Carrying it out: waiting, proposing, reading. Who the caller is.
//!
//! *Contract.* `server/etcdserver/api/v3rpc` of etcd v3.7: interceptors, quota and checks, in that
//! order, since a client sees the first complaint only.

mod cluster;
mod entry;
mod keys;
mod recipes;
mod users;
mod v2;

use std::str;

use store::auth::need::Judge;
use store::auth::{Need, Right};
use store::{ApplyError, Shared};

use super::error::Rejected;
pub use entry::Entry;
pub use keys::{Streamed, WatchedKeys};
pub use recipes::line_of;

/// How a request is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// From the newest view.
    View,
    /// From a view that is at least as new as the cluster is now.
    ConfirmedView,
    /// By the apply worker, once it is in the log.
    Propose,
    /// By the leader, whichever member that is.
    AskLeader,
    /// By this member, from its own state or as a stream.
    Here,
}

/// Why a request is refused before it is answered in any way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// For this reason.
    Because(Rejected),
    /// It does not fit the space quota: the alarm is to be raised.
    NoSpace,
}

impl From<Rejected> for Refusal {
    fn from(reason: Rejected) -> Self {
        Self::Because(reason)
    }
}

/// What a request is checked against.
#[derive(Clone, Copy)]
pub struct Standing<'a> {
    /// The replicated state.
    pub store: &'a Shared,
    /// `--max-txn-ops`.
    pub txn_ops_max: usize,
}

/// A request of the API, as it was received.
pub trait Request: Sync {
    /// Whether a member without a vote answers it.
    fn is_for_learners(&self) -> bool {
        false
    }

    /// What it may add to the database (see [`store::quota`]).
    fn cost(&self) -> u64 {
        0
    }

    /// Checks that do not depend on the state.
    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        Ok(())
    }

    /// How it is answered.
    fn way(&self) -> Way;

    /// Calls `judge` with each right that its caller needs.
    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError>;

    /// Whether it is served even if the caller's token is invalid.
    fn ignores_credentials(&self) -> bool {
        false
    }

    /// Calls `visit` with the keys and leases that it may read or change, for the audit log.
    fn accesses(&self, visit: &mut Judge<'_>) -> Result<(), ApplyError> {
        self.needs(visit)
    }

    /// What it is about, apart from keys.
    fn subject(&self) -> Subject<'_> {
        Subject::default()
    }

    /// How the rate limit of its caller applies to it.
    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Ordinary
    }

    /// How many requests it counts as for the rate limit.
    fn weight(&self) -> usize {
        1
    }

    /// Calls the function with each key that it may write and the new value.
    fn stores(&self, _: &mut dyn FnMut(&[u8], &[u8])) {}
}

/// What a request is about, apart from keys. Names are empty and ids are 0 where it has none.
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
    /// Only this user.
    pub fn user(user: &'a str) -> Self {
        Self { user, ..Self::default() }
    }

    /// Only this role.
    pub fn role(role: &'a str) -> Self {
        Self { role, ..Self::default() }
    }

    /// Only this member.
    pub fn member(member: u64) -> Self {
        Self { member, ..Self::default() }
    }

    /// Only this lease.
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
    /// Taking, checking and releasing locks, and campaigning in elections.
    Lock,
    /// Granting leases, which each new session begins with.
    Lease,
    /// Creating watchers.
    Watch,
    /// Looking for the leader of an election.
    Election,
    /// Logging in.
    Login,
    /// The list of members, and their status.
    Status,
    /// Never limited: renewals of leases, health checks, and requests of other members.
    Exempt,
}

/// The metadata of a call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Metadata<'a> {
    /// The version of the client's library.
    pub client_version: Option<&'a [u8]>,
    /// The client wants an error instead of silence when there is no leader.
    pub wants_leader: bool,
}

impl<'a> Metadata<'a> {
    /// The version, for the metrics.
    pub fn version(&self) -> Result<&'a str, Rejected> {
        match self.client_version {
            Some(version) => str::from_utf8(version).map_err(|_| Rejected::InvalidClientApiVersion),
            None => Ok("unknown"),
        }
    }
}

/// The checks of every call from outside.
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

/// Decides how a request is answered, or refuses it.
pub fn plan(request: &dyn Request, standing: &Standing<'_>) -> Result<Way, Refusal> {
    let cost = request.cost();
    if cost > 0 && !standing.store.fits_quota(cost) {
        return Err(Refusal::NoSpace);
    }
    request.check(standing)?;
    Ok(request.way())
}

/// Judges all rights that a request needs. One that needs nothing in particular still needs a known
/// user.
pub fn rights(request: &dyn Request, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    let mut is_named = false;
    request.needs(&mut |need| {
        is_named = true;
        judge(need)
    })?;
    if is_named { Ok(()) } else { judge(Need::User) }
}

/// To see these keys.
fn read<'a>(key: &'a [u8], range_end: &'a [u8]) -> Need<'a> {
    Need::Keys(Right::Read, key, range_end)
}

/// To change these keys.
fn write<'a>(key: &'a [u8], range_end: &'a [u8]) -> Need<'a> {
    Need::Keys(Right::Write, key, range_end)
}

/// Implements [`Request`] for requests without checks.
macro_rules! plain {
    ($($request:ident: $way:ident, $need:expr $(, $about:expr)?;)*) => {
        $(impl super::Request for $request {
            fn way(&self) -> super::Way {
                super::Way::$way
            }

            $(fn subject(&self) -> super::Subject<'_> {
                let about: fn(&Self) -> super::Subject<'_> = $about;
                about(self)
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

use plain;
