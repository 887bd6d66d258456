//! Makes sure that the backup reaches the requested time.
//!
//! *Invariants.* The last state of a timeline counts as the state at a later time only if no later
//! revision is known. The cluster's revision is read after that time, so it covers every write.

use std::time::Duration;

use backup::{Restored, Target, Timeline};
use cli::failure::{Outcome, fail};
use tokio::time::{Instant, sleep};
use utl::backup_source::{Source, format_time};

/// How long to wait for the upload of recent writes. The default interval is one second.
const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(5);
const LISTING_PAUSE: Duration = Duration::from_millis(500);

/// Lists the location again while it lacks writes up to the cluster's `revision` that matter: those
/// that may precede `target`, and those that tell which of several timelines the cluster writes.
pub(super) async fn await_upload(source: &mut Source, target: Target, revision: i64) -> Outcome {
    let deadline = Instant::now() + UPLOAD_WAIT_MAX;
    let is_current = |timeline: &Timeline| timeline.last_revision().0 >= revision;
    loop {
        let timeline = source.named_or_only()?;
        let is_ambiguous = source.timelines.len() > 1 && !source.timelines.iter().any(is_current);
        let is_needed =
            is_ambiguous || (matches!(target, Target::Time(_)) && !is_current(timeline));
        if !is_needed || Instant::now() >= deadline {
            return Ok(());
        }
        sleep(LISTING_PAUSE).await;
        let timelines = source.archive.timelines().map_err(fail)?;
        if !timelines.is_empty() {
            source.timelines = timelines;
        }
    }
}

/// Refuses a time after the end of the backup if its history has gone on to revision `reached`.
pub(super) fn check(restored: &Restored, target: Target, reached: i64) -> Outcome {
    let last = restored.revision.0;
    if matches!(target, Target::Time(_)) && restored.is_latest && last < reached {
        return Err(fail(format!(
            "nothing was changed: the backup ends at revision {last}, at {}, and the later writes \
             up to revision {reached} may precede the requested time; repeat the command when the \
             backup has caught up, or pass --revision {last} to undo those writes too",
            format_time(restored.time_ms)
        )));
    }
    Ok(())
}
