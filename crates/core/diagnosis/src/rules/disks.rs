//! Checks the speed and the free space of the disks.

use std::time::Duration;

use crate::check::Severity::{Critical, Warning};
use crate::check::Verdict::Passed;
use crate::check::{NotChecked, Outcome, fail};
use crate::metrics::{disk_latency, low_space};
use crate::remedy::{Remedy, move_leader};
use crate::summary::stalled_seconds;
use crate::text::safe;
use crate::{Condition, Observed, Summary};

const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";

/// A disk is slow if its mean sync takes longer than the default heartbeat interval.
const SYNC_TIME_MAX: Duration = Duration::from_millis(100);
/// The slow syncs must add up to this time, so that one outlier on an idle disk is no finding.
const SLOW_SECONDS_MIN: f64 = 0.45;

pub(super) fn stalled(cluster: &Summary, member: &Observed) -> Outcome {
    member.page()?;
    let evidence = match stalled_seconds(member) {
        Some(seconds) => format!("A write or a sync has been running for {seconds:.1} s."),
        None if !member.is_quorate() && is_blocked_etcd(cluster, member)? => {
            "It receives messages, but completes no log sync and hardly replies.".to_owned()
        }
        None => return Ok(Passed),
    };
    let summary = format!("The disk of {} has stalled.", member.name());
    let remedy = Remedy::new(
        "Repair or reconnect its volume; the kernel's log usually has the cause. The member then \
         catches up by itself.",
    );
    fail(Critical, "disk-stalled", summary, [evidence], remedy)
}

/// etcd does not report a sync in progress, but it answers no heartbeat during one.
fn is_blocked_etcd(cluster: &Summary, member: &Observed) -> Result<bool, NotChecked> {
    let received = member.increase("etcd_network_peer_received_bytes_total")?;
    let sent = member.increase("etcd_network_peer_sent_bytes_total")?;
    Ok(cluster.condition(member) == Condition::NotServing
        && member.increase(SYNCS)? == 0.0
        && sent * 2.0 < received)
}

pub(super) fn slow(cluster: &Summary, member: &Observed) -> Outcome {
    let Some(mean) = slow_sync(member)? else { return Ok(Passed) };
    let mut fast = cluster.healthy();
    fast.retain(|it| !matches!(slow_sync(it), Ok(Some(_))));
    let mut remedy = Remedy::default();
    if let Some(command) = move_leader(cluster, member, &fast) {
        remedy = remedy.run("Let a member with a faster disk lead.", [command]);
    }
    remedy =
        remedy.step("Stop other programs that use this disk, or move the data to a faster one.");
    let (summary, millis) = (format!("The disk of {} is slow.", member.name()), mean.as_millis());
    let evidence = format!("A log sync takes {millis} ms on average; up to 10 ms is normal.");
    fail(Warning, "disk-slow", summary, [evidence], remedy)
}

/// The mean time of the recent syncs, if it is too long.
fn slow_sync(member: &Observed) -> Result<Option<Duration>, NotChecked> {
    let syncs = member.increase(SYNCS)?;
    let recent = disk_latency(member.metrics(), member.earlier()).filter(|it| it.is_recent);
    let mean = recent.ok_or("no log sync was completed between the two readings")?.time;
    Ok((mean > SYNC_TIME_MAX && mean.as_secs_f64() * syncs >= SLOW_SECONDS_MIN).then_some(mean))
}

pub(super) fn space(_: &Summary, member: &Observed) -> Outcome {
    let page = member.page()?;
    page.label("quorate_disk_free_bytes", "directory").ok_or("not in the metrics; run df there")?;
    let low = low_space(page);
    if low.is_empty() {
        return Ok(Passed);
    }
    let evidence = low.iter().map(|(directory, free)| {
        format!("Only {} MiB are free for its {} directory.", free >> 20, safe(directory))
    });
    let summary = format!("The disk of {} is almost full.", member.name());
    let step = "Enlarge the disk or remove other files from it, or the member will exit.";
    fail(Critical, "disk-space", summary, evidence, Remedy::new(step))
}
