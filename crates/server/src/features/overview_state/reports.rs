//! Shows what the member's witnesses know of other histories, in its metrics and its readings.
//!
//! *Invariants.* No text from a witness becomes a label.

use node::start::{Report, Witness};
use proto::quorate::v1::HistoryReport;
use telemetry::metrics::{Kind, Page};

/// The longest text in the readings, which all members exchange.
const TEXT_CHARS_MAX: usize = 2_000;

/// The result of the member's last comparison with its witnesses.
#[derive(Default)]
pub(crate) struct Reports {
    pub(crate) found: Vec<Report>,
    /// Whether the comparison included a listing of the backup location.
    pub(crate) is_backup_compared: bool,
}

/// Counts the reports in `/metrics`. A backup that was not compared has no count, not even 0.
pub(crate) fn show(Reports { found, is_backup_compared }: &Reports, page: &mut Page) {
    let help = "Callers, listed peers and backup timelines with another history or lost writes.";
    for witness in
        Witness::ALL.into_iter().filter(|it| *it != Witness::Backup || *is_backup_compared)
    {
        for (level, is_advice) in [("advice", true), ("warning", false)] {
            let is_counted = |it: &&Report| it.witness == witness && it.is_advice == is_advice;
            let count = found.iter().filter(is_counted).count() as f64;
            let labels = [("level", level), ("witness", witness.name())];
            page.sample("quorate_history_reports", help, Kind::Gauge, &labels, count);
        }
    }
}

/// The report as a diagnosis reads it.
pub(crate) fn reading(report: &Report) -> HistoryReport {
    let bounded = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect();
    HistoryReport {
        witness: report.witness.name().to_owned(),
        subject: bounded(&report.subject),
        is_advice: report.is_advice,
        finding: bounded(&report.finding),
        remedy: bounded(&report.remedy),
    }
}
