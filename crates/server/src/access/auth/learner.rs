//! Bounds the time that a login spends on a learner.
//!
//! etcd's learners reject every login at once, and a client with several endpoints then tries the
//! next one. Quorate's learners serve logins, so that users can ask for their status. A learner
//! that lags or is cut off must not hold up those clients, so it falls back to etcd's rejection.
//! A replica waits as a follower does, because it may be far from the leader.

use std::time::{Duration, Instant};

use node::requests::Rejected;
use parking_lot::Mutex;

use crate::state::core::Core;

/// How long a learner rejects logins at once after the cluster has failed to answer it in time.
const PAUSE: Duration = Duration::from_secs(10);

/// The time at which a login last failed to get the cluster's answer.
#[derive(Debug, Default)]
pub(super) struct LearnerLogins(Mutex<Option<Instant>>);

impl LearnerLogins {
    /// Runs a step of a login that waits for the cluster. A learner waits at most half an election
    /// timeout.
    pub(super) async fn limit<T>(
        &self,
        core: &Core,
        step: impl Future<Output = Result<T, Rejected>>,
    ) -> Result<T, Rejected> {
        if core.serves_clients() {
            return step.await;
        }
        if self.0.lock().is_some_and(|failed_at| failed_at.elapsed() < PAUSE) {
            return Err(Rejected::NotSupportedForLearner);
        }
        match tokio::time::timeout(core.options.election_timeout / 2, step).await {
            Ok(answer) => answer.map_err(|_| Rejected::NotSupportedForLearner),
            Err(_) => {
                *self.0.lock() = Some(Instant::now());
                Err(Rejected::NotSupportedForLearner)
            }
        }
    }
}
