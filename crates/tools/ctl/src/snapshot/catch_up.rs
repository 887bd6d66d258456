//! Lets a member apply all acknowledged writes before it sends a snapshot.
//!
//! *Invariants.* A snapshot counts as current only if its member has just answered a linearizable
//! read. Every release of etcd serves that read, so the member needs no support for this.

use std::time::Duration;

use bytes::Bytes;
use cli::failure::{Outcome, fail};
use cli::output::report;
use proto::{Rejected, etcdserverpb as pb};

use crate::client::{Client, RequestError, bounded};

/// How long a member may take to catch up. That is enough for several elections.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(10);

/// Whether a snapshot has all writes that were acknowledged before it began.
pub(super) enum Freshness {
    Current,
    /// The user has passed `--consistency s`.
    Unchecked,
    /// The member is a learner that serves no linearizable reads.
    Learner,
    /// The member has not caught up, for this reason.
    Unconfirmed(RequestError),
}

/// Waits up to `wait` for the member to catch up.
pub(super) async fn run(client: &Client, wait: Duration) -> Freshness {
    // The wait begins once the member is reachable. The download reports any lasting error.
    let _status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await;
    let key = Bytes::from_static(b"health");
    let request = pb::RangeRequest { key, count_only: true, ..Default::default() };
    match bounded(wait, client.send_repeatable(&rpc::kv::RANGE, &request)).await {
        Ok(_) => Freshness::Current,
        // Older releases of etcd reject the read for a CORRUPT alarm, but only after catching up.
        Err(error) if Rejected::Corrupt.is(error.message()) => Freshness::Current,
        Err(error) if Rejected::NotSupportedForLearner.is(error.message()) => Freshness::Learner,
        Err(error) => Freshness::Unconfirmed(error),
    }
}

impl Freshness {
    /// Says why a saved snapshot may lack writes. Fails if it had to be current.
    pub(super) fn judge(self, must_be_current: bool) -> Outcome {
        const MISSING: &str = "the snapshot is saved, but acknowledged writes may be missing";
        let cause = match self {
            Self::Current => return Ok(()),
            Self::Unchecked => "--consistency s does not let the member catch up".to_owned(),
            Self::Learner => "the member is a learner; prefer a voter".to_owned(),
            Self::Unconfirmed(error) => {
                let cause = match error {
                    RequestError::Deadline => "the member has no quorum or lags behind".to_owned(),
                    error => format!("the member could not catch up ({error})"),
                };
                if must_be_current {
                    return Err(fail(format!(
                        "{MISSING}: {cause}; save from another member, or accept that with \
                         --consistency s"
                    )));
                }
                cause
            }
        };
        report(format!("Warning: {MISSING}: {cause}."));
        Ok(())
    }
}
