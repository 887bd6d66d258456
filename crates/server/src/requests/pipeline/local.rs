//! Decides which requests the local socket serves. Its callers count as root.
//!
//! *Invariants.* No request on the socket changes data or waits for another member.

use grpc::method::Method;
use node::requests::plan::Way;
use node::requests::{Code, Rejected};

use super::Pipeline;

const NOT_SERVED: &str = "the local socket serves only `doctor`, `cluster status`, \
                          `endpoint status`, `endpoint hashkv`, and `snapshot save`, `get` and \
                          `member list` with --consistency=s";

impl Pipeline {
    /// Fails unless a request of this method, which is answered in this way, can be served now.
    pub(crate) fn check_local(&self, method: Method, way: Way) -> Result<(), Rejected> {
        let refuse = |text: &str| Err(Rejected::Other(Code::FailedPrecondition, text.to_owned()));
        match (method, way) {
            (Method::Status | Method::Overview, _) => return Ok(()),
            (Method::Snapshot | Method::Hash | Method::HashKv, _)
            | (Method::Range | Method::MemberList, Way::View) => {}
            (Method::Authenticate, _) => {
                return refuse("the local socket needs no login; omit --user");
            }
            _ => return refuse(NOT_SERVED),
        }
        let (member, status) = (&self.0.member, self.0.member.status());
        if status.is_damaged {
            refuse("this member's database is damaged; ask another member")
        } else if status.applied < status.committed {
            refuse("this member is still applying its log; try again")
        } else if member.store().member(member.id()).is_none() {
            refuse("this member has not received the cluster's data; ask another member")
        } else {
            Ok(())
        }
    }
}
