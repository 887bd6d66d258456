//! The metrics of the continuous backup.

use backup::Activity;
use telemetry::metrics::{Kind, Page};

use super::Service;

impl Service {
    /// Adds the metrics to `/metrics`.
    pub(crate) fn show(&self, page: &mut Page) {
        let status = self.backup.status();
        let seconds = |unix_ms: u64| unix_ms as f64 / 1000.0;
        let help = "Age of the oldest change that cannot be restored yet, or 0 if there is none.";
        page.gauge("quorate_backup_lag_seconds", help, status.lag.as_secs_f64());
        let help = "The newest revision that can be restored, or 0 if that is unknown.";
        let revision = status.restorable.map_or(0, |newest| newest.revision);
        page.gauge("quorate_backup_restorable_revision", help, revision as f64);
        let help = "1 if this member uploads the log, otherwise 0.";
        page.gauge("quorate_backup_is_uploading", help, f64::from(status.is_uploading));
        if let Some(timeline) = status.timeline {
            let (help, id) = ("The timeline of the backup, as a label.", timeline.to_string());
            page.sample("quorate_backup_timeline", help, Kind::Gauge, &[("timeline", &id)], 1.0);
        }
        for activity in Activity::ALL {
            let help = "1 if the last attempt at this activity has failed, otherwise 0.";
            let (labels, is_failing) =
                ([("activity", activity.name())], status.failing.contains(&activity));
            page.sample(
                "quorate_backup_failing",
                help,
                Kind::Gauge,
                &labels,
                f64::from(is_failing),
            );
        }
        let help = "When the last successful verification ended, or 0 if there was none.";
        page.gauge("quorate_backup_verified_timestamp_seconds", help, seconds(status.verified_ms));
        let help = "The newest revision that the last verification compared, or 0 if unknown.";
        page.gauge("quorate_backup_verified_revision", help, status.verified_revision as f64);
        let help = "When a verification last found damage, or 0 if none has.";
        let failed = seconds(status.verification_failed_ms);
        page.gauge("quorate_backup_verification_failed_timestamp_seconds", help, failed);
        let help = "The --backup-verify-interval of this member.";
        let interval = self.verify_interval.as_secs_f64();
        page.gauge("quorate_backup_verify_interval_seconds", help, interval);
        let help = "Bases and log segments that this member has uploaded.";
        page.count("quorate_backup_uploaded_objects_total", help, &[], status.uploaded_objects);
        let help = "Size of the bases and log segments that this member has uploaded.";
        page.count("quorate_backup_uploaded_bytes_total", help, &[], status.uploaded_bytes);
        let help =
            "Gaps in the backup: entries that were never uploaded, or objects that vanished.";
        page.count("quorate_backup_gaps_total", help, &[], status.gaps);
    }
}
