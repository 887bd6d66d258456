//! The plan for writes of the v2 API. v2 has its own users, stored in the v2 key tree, and their
//! permissions are checked before a request gets here.

use proto::etcdserverpb::Request as Change;
use store::auth::Need;
use store::auth::need::Judge;
use store::{ApplyError, quota};

use super::{Request, Way};

impl Request for Change {
    fn cost(&self) -> u64 {
        quota::v2_cost(self)
    }

    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::Nothing)
    }
}
