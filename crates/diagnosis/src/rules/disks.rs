//! Checks the speed and the free space of the disks.

use std::time::Duration;

use crate::metrics::{disk_latency, low_space};
use crate::remedy::move_leader;
use crate::report::Report;
use crate::report::Severity::{Critical, Warning};
use crate::summary::stalled_seconds;
use crate::text::safe;
use crate::{Condition, Observed, Summary};

const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";

/// A disk is slow if its mean sync takes longer than the default heartbeat interval.
const SYNC_TIME_MAX: Duration = Duration::from_millis(100);
/// The slow syncs must add up to this time, so that one outlier on an idle disk is no finding.
const SLOW_SECONDS_MIN: f64 = 0.45;

pub(super) fn stalled(cluster: &Summary, report: &mut Report) {
    for member in &cluster.members {
        let evidence = match stalled_seconds(member) {
            Some(seconds) => format!("A write or a sync has been running for {seconds:.1} s."),
            None if is_blocked_etcd(cluster, member) => {
                "It receives messages, but completes no log sync and hardly replies.".to_owned()
            }
            None => continue,
        };
        let summary = format!("The disk of {} has stalled.", member.name());
        report.add(Critical, "disk-stalled", summary).evidence(evidence).step(
            "Repair or reconnect its volume; the kernel's log usually has the cause. The member \
             then catches up by itself.",
        );
    }
}

/// etcd does not report a sync in progress, but it answers no heartbeat during one.
fn is_blocked_etcd(cluster: &Summary, member: &Observed) -> bool {
    let received = member.increase("etcd_network_peer_received_bytes_total");
    let sent = member.increase("etcd_network_peer_sent_bytes_total");
    !member.is_quorate
        && cluster.condition(member) == Condition::NotServing
        && member.increase(SYNCS) == Some(0.0)
        && sent.map(|bytes| bytes * 2.0) < received
}

pub(super) fn slow(cluster: &Summary, report: &mut Report) {
    let mut fast = cluster.healthy();
    fast.retain(|it| slow_sync(it).is_none());
    for member in &cluster.members {
        let Some(mean) = slow_sync(member) else { continue };
        let summary = format!("The disk of {} is slow.", member.name());
        let draft = report.add(Warning, "disk-slow", summary);
        let millis = mean.as_millis();
        draft.evidence(format!("A log sync takes {millis} ms on average; up to 10 ms is normal."));
        if let Some(command) = move_leader(cluster, member, &fast) {
            draft.run("Let a member with a faster disk lead.", vec![command]);
        }
        draft.step("Stop other programs that use this disk, or move the data to a faster one.");
    }
    let idle = cluster.select(&|it| it.increase(SYNCS) == Some(0.0));
    report.skip("Disk latency", &idle, "no log sync was completed between the two readings");
}

fn slow_sync(member: &Observed) -> Option<Duration> {
    let mean = disk_latency(&member.metrics, &member.earlier)?.time;
    let total = mean.as_secs_f64() * member.increase(SYNCS)?;
    (mean > SYNC_TIME_MAX && total >= SLOW_SECONDS_MIN).then_some(mean)
}

pub(super) fn space(cluster: &Summary, report: &mut Report) {
    for member in cluster.select(&|it| !low_space(&it.metrics).is_empty()) {
        let summary = format!("The disk of {} is almost full.", member.name());
        let draft = report.add(Critical, "disk-space", summary);
        for (directory, free) in low_space(&member.metrics) {
            let (directory, free) = (safe(&directory), free >> 20);
            draft.evidence(format!("Only {free} MiB are free for its {directory} directory."));
        }
        draft.step("Enlarge the disk or remove other files from it, or the member will exit.");
    }
    let is_unreported =
        |it: &Observed| it.metrics.label("quorate_disk_free_bytes", "directory").is_none();
    let unreported = cluster.select(&|it| it.has_metrics() && is_unreported(it));
    report.skip("Free disk space", &unreported, "not in the metrics; run df on the machine");
}
