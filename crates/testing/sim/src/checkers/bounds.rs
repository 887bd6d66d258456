//! Checks that a member's queues are bounded.
//!
//! *Invariants checked.* Each queue inside a member stays below its limit, whatever faults occur.
//!
//! *Absent.* Allocated bytes, which the tests in `compat` measure.

use super::Violation;
use crate::member::Member;

const NAME: &str = "bounds";

/// The inbox limit, which covers all requests and messages that can be in flight in a run.
const INBOX_MAX: usize = 20_000;

/// The limit of the log worker's queue. The queue grows during a write, but only as far as raft's
/// flow control allows.
const LOG_QUEUE_MAX: usize = 5_000;

/// The limit of the apply queue: batches of entries, a freeze, a publication and an installation.
const APPLY_QUEUE_MAX: usize = 8;

/// The limit of the commit queue. Only one commit runs at a time.
const COMMIT_QUEUE_MAX: usize = 1;

/// Checks a member's queues.
pub fn check(member: &Member) -> Result<(), Violation> {
    let names = ["inbox", "log queue", "apply queue", "commit queue"];
    let bounds = [INBOX_MAX, LOG_QUEUE_MAX, APPLY_QUEUE_MAX, COMMIT_QUEUE_MAX];
    for ((name, waiting), bound) in names.into_iter().zip(member.waiting()).zip(bounds) {
        if waiting > bound {
            let id = member.id;
            let what = format!("{waiting} items are waiting in the {name} of member {id}");
            return Err(Violation::new(NAME, what));
        }
    }
    Ok(())
}
