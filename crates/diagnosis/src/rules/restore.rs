//! Finds a `--restore-from` that was not removed after the restore.

use crate::Summary;
use crate::report::Report;
use crate::report::Severity::Warning;

pub(super) fn flag_set(cluster: &Summary, report: &mut Report) {
    let members = cluster.select(&|it| it.metrics.number("quorate_restore_flag_set") > Some(0.0));
    if members.is_empty() {
        return;
    }
    let names: Vec<_> = members.iter().map(|member| member.name()).collect();
    let summary = format!("--restore-from is still set on {}.", names.join(", "));
    let risk = "With it, a member that loses its disk cannot rejoin, and the old data returns if \
                all disks are lost.";
    report.add(Warning, "restore-flag", summary).evidence(risk.to_owned()).step(
        "Once all members are healthy, remove the restore settings and restart one member at a \
         time. In the Helm chart, clear restore.from and keep restore.id.",
    );
}
