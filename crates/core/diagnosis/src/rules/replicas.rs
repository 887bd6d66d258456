//! Checks that replicas, and members that were replicas, let a lost voter be replaced.

use crate::check::Severity::Warning;
use crate::check::{NotChecked, Outcome, fail, pass_if_all};
use crate::metrics::has_replica_flag;
use crate::remedy::{IN_THE_FILE, Remedy};
use crate::text::names;
use crate::{Observed, Summary};

pub(super) fn flag_on_voters(cluster: &Summary) -> Outcome {
    let voters = cluster.select(&|it| !it.is_learner() && has_replica_flag(it.metrics()));
    if voters.is_empty() {
        return pass_if_all(cluster, Observed::page);
    }
    let summary = format!("--replica is still set on voters: {}.", names(&voters));
    let effect = "A voter with this flag cannot rejoin after the loss of its disk.".to_owned();
    let step = format!("Remove the flag, and restart one member at a time. {IN_THE_FILE}");
    fail(Warning, "replica-flag", summary, [effect], Remedy::new(&step))
}

pub(super) fn learner_limit(cluster: &Summary) -> Outcome {
    // A silent learner may be a replica. One that answers and is none is probably being promoted.
    let staying = cluster.select(&|it| it.is_replica() || (it.is_learner() && it.status.is_none()));
    let limit = |it: &Observed| -> Result<usize, NotChecked> {
        Ok(it.setting("max-learners")?.parse().map_err(|_| "its --max-learners is no number")?)
    };
    let count = staying.len();
    let full = cluster.select(&|it| !it.is_learner() && limit(it).is_ok_and(|it| it <= count));
    if full.is_empty() {
        return pass_if_all(cluster, limit);
    }
    let summary = "No place for a learner is free, so --auto-join cannot replace a lost voter.";
    let evidence = [
        format!("These members are learners: {}.", names(&staying)),
        format!("--max-learners allows no more on {}.", names(&full)),
    ];
    let step = format!(
        "Set --max-learners to at least {}, and restart one member at a time. {IN_THE_FILE}",
        count + 1
    );
    let remedy = Remedy::default().everywhere(cluster, &step, []);
    fail(Warning, "learner-limit", summary, evidence, remedy)
}
