//! Plans for the requests of `quorate.v1`.
//!
//! Most of them need only an authenticated user, because their handlers leave out the keys that the
//! user may not read.

use base::key::prefix_end;
use proto::quorate::v1::{
    FindRequest, HistoryRequest, ListRequest, OverviewRequest, TopRequest, UsageRequest,
};
use store::ApplyError;
use store::auth::Need;
use store::auth::need::Judge;

use super::keys::read_way;
use super::{Request, Standing, Way, read, simple_plans};
use crate::requests::Rejected;

/// Reports a read of all keys with `prefix`, so that the audit policy's rules for prefixes apply.
fn reads_prefix(prefix: &[u8], visit: &mut Judge<'_>) -> Result<(), ApplyError> {
    visit(read(prefix.max(&[0]), &prefix_end(prefix)))
}

macro_rules! filtered_reads {
    ($($request:ident)*) => {
        $(impl Request for $request {
            fn is_for_learners(&self) -> bool {
                self.serializable
            }

            fn way(&self) -> Way {
                read_way(self.serializable)
            }

            fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
                judge(Need::User)
            }

            fn accesses(&self, visit: &mut Judge<'_>) -> Result<(), ApplyError> {
                reads_prefix(&self.prefix, visit)
            }
        })*
    };
}

filtered_reads!(ListRequest UsageRequest FindRequest);

impl Request for HistoryRequest {
    fn is_for_learners(&self) -> bool {
        self.serializable
    }

    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        if self.key.is_empty() { Err(Rejected::EmptyKey) } else { Ok(()) }
    }

    fn way(&self) -> Way {
        read_way(self.serializable)
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(read(&self.key, &[]))
    }
}

impl Request for TopRequest {
    fn is_for_learners(&self) -> bool {
        true
    }

    fn way(&self) -> Way {
        Way::Here
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)
    }

    fn accesses(&self, visit: &mut Judge<'_>) -> Result<(), ApplyError> {
        reads_prefix(&self.prefix, visit)
    }
}

simple_plans! {
    OverviewRequest: Here [Status] + is_for_learners, |_| Need::User;
}
