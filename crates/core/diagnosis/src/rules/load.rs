//! Checks what clients can exhaust: file descriptors, and the buffers of watchers.

use crate::check::Severity::Warning;
use crate::check::Verdict::Passed;
use crate::check::{Outcome, fail};
use crate::remedy::Remedy;
use crate::{Observed, Summary};

/// From this share of the descriptors, etcd logs a warning.
const DESCRIPTORS_WARNING: f64 = 0.8;
/// etcd accepts no client that would need one of its last descriptors.
const ETCD_RESERVED_DESCRIPTORS: f64 = 150.0;

pub(super) fn descriptors(_: &Summary, member: &Observed) -> Outcome {
    let (open, limit) = (member.number("process_open_fds")?, member.number("process_max_fds")?);
    let reserved = if member.is_quorate() { 0.0 } else { ETCD_RESERVED_DESCRIPTORS };
    if open <= (limit - reserved) * DESCRIPTORS_WARNING {
        return Ok(Passed);
    }
    let summary = format!("{} is running out of file descriptors.", member.name());
    let step = "Restart the client that leaks connections, or raise LimitNOFILE= of the member.";
    fail(Warning, "descriptors", summary, [format!("Open: {open} of {limit}.")], Remedy::new(step))
}

pub(super) fn watchers(_: &Summary, member: &Observed) -> Outcome {
    let slow = member.sustained("etcd_debugging_mvcc_slow_watcher_total")?;
    // etcd also counts each new watcher of an earlier revision, for up to 100 ms.
    let is_backlog =
        member.is_quorate() || member.sustained("etcd_debugging_mvcc_pending_events_total")? > 0.0;
    if slow <= 0.0 || !is_backlog {
        return Ok(Passed);
    }
    let summary = format!("Watchers of {} do not keep up.", member.name());
    let all = member.metrics().counters().watchers;
    let evidence = format!("Behind in both readings: {slow} of {all} watchers.");
    let remedy = Remedy::new(
        "Restart the client that has stopped reading, or let it watch fewer keys. \
         \"quorate ctl top\" shows the prefixes that change most.",
    );
    fail(Warning, "slow-watchers", summary, [evidence], remedy)
}
