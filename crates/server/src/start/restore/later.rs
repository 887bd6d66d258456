//! Looks at a continuous backup again, because it may have gone on since the member read it.
//!
//! *Invariants.*
//! 1. A member reads again only while no other member can found the cluster with its staged data.
//! 2. A store that is silent now delays the restore by at most [`LOOK_WAIT_MAX`] for each look.

use std::time::Duration;

use backup::Parent;
use backup::history::{Finding, Relation};
use config::Restore;
use node::join::Step;
use node::start::Waiting;
use storage::datadir::DataDir;
use storage::disk::Real;
use tokio::sync::oneshot;

use super::source::Source;

/// How long the member waits for a listing of its source.
const LOOK_WAIT_MAX: Duration = Duration::from_secs(20);

/// How often the source is read again. A cluster that keeps writing is ahead after every read.
const REREADS_MAX: u32 = 3;

/// Decides when the source is read again. A backup that merely goes on is no reason, because a
/// rehearsal restores the backup of a running cluster.
#[derive(Default)]
pub(super) struct Rereads {
    count: u32,
    /// Whether the member has waited for a cluster to stop since the last look.
    has_met_cluster: bool,
    /// The revision of the last member that has read a later state.
    compared: i64,
}

impl Rereads {
    /// Whether the member must read again instead of taking `step`. `is_promised` means that the
    /// others may already count on its staged data.
    pub(super) async fn is_due(
        &mut self,
        step: &Step,
        is_promised: bool,
        flags: &Restore,
        dir: &DataDir,
    ) -> bool {
        let wants_latest = flags.at_ms.is_none() && flags.revision.is_none();
        if !wants_latest || !self.is_reason(step, is_promised) {
            return false;
        }
        let findings = look(flags, dir).await.unwrap_or_default();
        let Some(ahead) = findings.iter().find(|it| it.relation == Relation::Ahead) else {
            return false;
        };
        logging::info("restore: reading the source again, because the backup has gone on")
            .text("finding", ahead)
            .emit();
        self.count += 1;
        true
    }

    fn is_reason(&mut self, step: &Step, is_promised: bool) -> bool {
        match step {
            _ if self.count == REREADS_MAX => false,
            Step::Pause(_, Some(Waiting::UnlistedCluster | Waiting::RestoreBesideCluster(..))) => {
                self.has_met_cluster = true;
                false
            }
            // That member has another nonce by now, so an earlier promise binds nobody.
            Step::Pause(_, Some(Waiting::OtherContent { theirs: Some(theirs), own, .. })) => {
                own.is_some_and(|own| own.revision < theirs.revision)
                    && std::mem::replace(&mut self.compared, theirs.revision) != theirs.revision
            }
            // The wait is over, and the member is about to agree to a founding.
            Step::Store(_) => !is_promised && std::mem::take(&mut self.has_met_cluster),
            _ => false,
        }
    }
}

/// Names each timeline of the source that has writes which the staged data lacks.
pub(super) async fn warn(flags: &Restore, dir: &DataDir) {
    match look(flags, dir).await {
        Ok(findings) => findings.iter().for_each(|finding| {
            logging::warn("restore: the backup has writes that are not restored; they stay there")
                .text("finding", finding)
                .emit();
        }),
        Err(error) => logging::warn("restore: cannot check whether a timeline has later writes")
            .text("error", &error)
            .emit(),
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Compares the staged data with the source. A snapshot has no findings.
async fn look(flags: &Restore, dir: &DataDir) -> Result<Vec<Finding>, Failure> {
    let parent = backup::record::read(&Real, &dir.member())?.parent;
    let Some(Parent { timeline, revision: Some(revision), .. }) = parent else {
        return Ok(Vec::new());
    };
    let (from, (sender, receiver)) = (flags.from.clone(), oneshot::channel());
    let compare = move || -> Result<_, Failure> {
        let Source::Backup(archive, timelines) = Source::open(&from)? else {
            return Ok(Vec::new());
        };
        Ok(archive.history(&timelines)?.left_behind(timeline.0, revision))
    };
    // The runtime would wait for a blocking task when the member stops.
    std::thread::Builder::new()
        .name("restore-look".into())
        .spawn(move || drop(sender.send(compare())))?;
    let answer = tokio::time::timeout(LOOK_WAIT_MAX, receiver).await;
    answer.map_err(|_| "the store has not answered in time")??
}

#[cfg(test)]
mod tests {
    use node::start::{Content, Record};

    use super::*;

    #[test]
    fn only_a_stopped_cluster_or_a_member_with_a_later_state_is_a_reason() {
        let (mut rereads, store) = (Rereads::default(), Step::Store(Record::default()));
        let pause = |waiting| Step::Pause(Duration::ZERO, Some(waiting));
        assert!(!rereads.is_reason(&pause(Waiting::NotStaged(Vec::new())), false));
        assert!(!rereads.is_reason(&store, false));
        assert!(!rereads.is_reason(&pause(Waiting::UnlistedCluster), false));
        assert_eq!(
            [true, false, false].map(|it| rereads.is_reason(&store, it)),
            [false, true, false]
        );
        let content = |revision| Some(Content { revision, bump: None, checksum: 0 });
        let reasons = [4, 6, 6, 7].map(|theirs| {
            let (name, theirs, own) = (String::new(), content(theirs), content(5));
            rereads.is_reason(&pause(Waiting::OtherContent { name, theirs, own }), true)
        });
        assert_eq!(reasons, [false, true, false, true]);
    }

    #[test]
    fn a_source_is_read_again_only_a_few_times() {
        let reasons = [REREADS_MAX - 1, REREADS_MAX].map(|count| {
            let mut rereads = Rereads { count, has_met_cluster: true, compared: 0 };
            rereads.is_reason(&Step::Store(Record::default()), false)
        });
        assert_eq!(reasons, [true, false]);
    }
}
