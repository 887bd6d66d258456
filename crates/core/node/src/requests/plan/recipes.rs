//! Plans for lock and election requests, which need the permissions for their underlying keys.
//!
//! *Invariants.* Each key-value request that a recipe makes is planned separately for the same
//! caller. This module covers only the permissions for what a recipe reads outside those requests.

use bytes::Bytes;
use proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use proto::v3lockpb::{LockRequest, UnlockRequest};
use store::auth::Need;
use store::auth::need::Judge;
use store::{ApplyError, Shared};

use super::{RateClass, Request, Subject, Way, read, simple_plans, write};

/// The key range (first key and exclusive end) of all waiters for the lock or election `name`.
pub fn line_of(name: &[u8]) -> (Bytes, Bytes) {
    let with = |last: u8| Bytes::from([name, &[last]].concat());
    (with(b'/'), with(b'/' + 1))
}

/// Checks the permission to read the keys of all waiters for `name`.
fn read_line(name: &[u8], judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    let (first, end) = line_of(name);
    judge(read(&first, &end))
}

macro_rules! waiting {
    ($($request:ident)*) => {
        $(impl Request for $request {
            fn way(&self) -> Way {
                Way::Here
            }

            fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
                read_line(&self.name, judge)
            }

            fn accesses(&self, visit: &mut Judge<'_>) -> Result<(), ApplyError> {
                let (first, end) = line_of(&self.name);
                visit(read(&first, &end))?;
                visit(write(&first, &end))
            }

            fn subject(&self) -> Subject<'_> {
                Subject::lease(self.lease)
            }

            fn rate_class(&self, _: &Shared) -> RateClass {
                RateClass::Lock
            }
        })*
    };
}

waiting! { LockRequest CampaignRequest }

impl Request for LeaderRequest {
    fn way(&self) -> Way {
        Way::ConfirmedView
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        read_line(&self.name, judge)
    }

    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Election
    }
}

/// The permission to write the leader key. A request without that key needs no permission here: it
/// is rejected as invalid later.
fn write_leader(leader: Option<&LeaderKey>) -> Need<'_> {
    leader.map_or(Need::Nothing, |leader| write(&leader.key, &[]))
}

fn leader_lease(leader: Option<&LeaderKey>) -> Subject<'_> {
    Subject::lease(leader.map_or(0, |leader| leader.lease))
}

simple_plans! {
    ProclaimRequest: Here [Lock],
        |it| write_leader(it.leader.as_ref()), |it| leader_lease(it.leader.as_ref());
    ResignRequest: Here [Release],
        |it| write_leader(it.leader.as_ref()), |it| leader_lease(it.leader.as_ref());
    UnlockRequest: Here [Release], |it| write(&it.key, &[]);
}
