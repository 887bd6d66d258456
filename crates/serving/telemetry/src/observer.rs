//! Turns events on the member's threads into log lines and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{LeaseId, LogIndex, MemberId, Revision, Term};
use member::Observer;
use node::Cause;
use peer::{Event, Value};
use proto::raftpb::Entry;
use store::auth::AuthAnswer;
use store::v2::Census;
use store::{Applied, ConfChanged, Operation, Response, Swept};
use tokio::sync::watch;
use worker::Saved;
use worker::bootstrap::{Forced, Identity};
use worker::pump::Report;

use crate::metrics::Metrics;
use crate::trace::{changes, slow};

/// WAL syncs that take longer than this are logged, as in etcd.
const SLOW_DISK: Duration = Duration::from_secs(1);

/// etcd's warning that `--v2-deprecation` has no effect.
pub const V2_DEPRECATION: &str = "--v2-deprecation is deprecated and scheduled for removal in \
                                  v3.8. The default value is enforced, ignoring user input.";

/// The [`Observer`] of a running member. It logs the member's events and updates the metrics.
pub struct Reporter {
    /// The metrics to update.
    pub metrics: Arc<Metrics>,
    /// The durations above which requests are logged as slow.
    pub thresholds: Arc<slow::Thresholds>,
    /// Notified whenever the permissions of users may have changed.
    pub rights: watch::Sender<()>,
    /// Called when this member, as the leader, revokes an expired lease.
    pub on_lease_expiry: Box<dyn Fn(LeaseId) + Send + Sync>,
    /// Called with the arguments of [`Observer::batch_applied`].
    pub on_batch_applied: Box<dyn Fn(Position, u64) + Send + Sync>,
}

/// The index and the term of an entry, and the revision after it.
type Position = (LogIndex, Term, Revision);

impl Observer for Reporter {
    fn wal_synced(&self, took: Duration) {
        if took > SLOW_DISK {
            logging::warn("slow fdatasync")
                .duration("took", took)
                .duration("expected-duration", SLOW_DISK)
                .emit();
        }
    }

    fn database_committed(&self, took: Duration) {
        self.metrics.committed(took);
    }

    fn are_reads_cold(&self) -> bool {
        self.metrics.cold_reads.are_frequent()
    }

    fn applied(&self, applied: &Applied, entry: &Entry, took: Duration) {
        self.metrics.applied(applied, took);
        if matches!(applied.result, Ok(Response::Auth(AuthAnswer::Done))) {
            changes::log(entry);
            self.rights.send_replace(());
        }
        if let Some(changed) = &applied.conf_change
            && applied.operation == Some(Operation::ClusterMemberAttrSet)
        {
            report_refused_learner(changed);
        }
        let expected = self.thresholds.apply();
        if took > expected {
            self.metrics.slow_applies.increment();
            slow::log_apply(applied, entry, took, expected);
        }
    }

    fn batch_applied(&self, position: Position, begun_unix_ms: u64) {
        (self.on_batch_applied)(position, begun_unix_ms);
    }

    fn snapshot_saved(&self, saved: Saved) {
        self.metrics.snapshot_saved(saved.marshalled, saved.took);
    }

    fn snapshot_recorded(&self, index: LogIndex) {
        logging::info("saved snapshot to disk").field("snapshot-index", &index.get()).emit();
    }

    fn obsolete_files(&self, files: usize) {
        self.metrics.obsolete_files.set(files as u64);
    }

    fn database_received(&self, took: Duration) {
        self.metrics.received_save_seconds.observe(took);
    }

    fn slice_swept(&self, swept: Swept, took: Duration) {
        self.metrics.slice_swept(swept, took);
    }

    fn report(&self, report: Report) {
        match report {
            Report::LeaderChanged(MemberId::NONE, term) => {
                logging::info("lost leader").field("term", &term.get()).emit();
            }
            Report::LeaderChanged(leader, term) => {
                self.metrics.leader_changes.increment();
                let now = platform::clock::since_epoch();
                self.metrics.leader_since_ms.store(now.as_millis() as u64, Ordering::Relaxed);
                logging::info("elected leader")
                    .text("leader", &leader)
                    .field("term", &term.get())
                    .emit();
            }
            Report::LeaderSuspected(leader) => {
                logging::info(
                    "the leader refuses connections; an election starts if a quorum agrees",
                )
                .text("leader", &leader)
                .emit();
            }
            Report::Transferring(to, cause) => report_transfer(&self.metrics, to, cause),
            Report::ChangeDropped(dropped) => logging::warn(
                "dropped a membership change that another member proposed: members of etcd \
                 would crash when they apply it, and again at every restart",
            )
            .text("asked-by", &dropped.asked_by)
            .field("error", &dropped.reason)
            .emit(),
            Report::Line(line) => {
                let level =
                    if line.is_warning { logging::Level::Warn } else { logging::Level::Info };
                logging::named("raft", level, &line.text).emit();
            }
            Report::LogLost(lost) => {
                self.metrics.logs_lost.increment();
                logging::warn("a member's log lacks entries that it has acknowledged")
                    .text("remote-peer-id", &lost.member)
                    .field("acknowledged", &lost.acknowledged.get())
                    .field("last", &lost.last.get())
                    .text("error", &lost)
                    .emit();
            }
            Report::OwnRequest(operation, took) => {
                self.metrics.requested(operation, true, took);
                if operation == Operation::LeaseRevoke {
                    self.metrics.leases_expired.increment();
                }
            }
            Report::LeaseExpired(lease) => (self.on_lease_expiry)(lease),
            Report::Damaged(what) => {
                self.metrics.damages.increment();
                logging::error("the database is damaged; requesting a copy from another member")
                    .field("damage", &what)
                    .emit();
            }
            Report::Repaired(index) => {
                logging::info("replaced the damaged database by that of another member")
                    .field("consistent-index", &index.get())
                    .emit();
            }
        }
    }

    fn heartbeats_late(&self, count: u64, exceeded: Duration) {
        self.metrics.heartbeats_late.add(count);
        logging::warn(
            "leader failed to send out heartbeat on time; leader is overloaded likely from \
             slow disk",
        )
        .duration("exceeded-duration", exceeded)
        .emit();
    }

    fn woke_late(&self, delay: Duration) {
        let remedy = "check its CPU limit, the load on its machine, swapping, and pauses of its \
                      virtual machine";
        logging::warn("the process was paused or got no CPU time")
            .duration("delay", delay)
            .field("remedy", remedy)
            .emit();
    }

    fn compaction_continues(&self, revision: i64, rows_left: usize, took: Duration) {
        logging::info("compaction in progress")
            .field("compact-revision", &revision)
            .field("rows-to-remove", &rows_left)
            .duration("took", took)
            .emit();
    }

    fn compaction_finished(&self, revision: i64, took: Duration) {
        self.metrics.compacted(took);
        logging::info("finished scheduled compaction")
            .field("compact-revision", &revision)
            .duration("took", took)
            .emit();
    }

    fn meta_page_damaged(&self, what: &str) {
        logging::warn("one meta page of the database is invalid; using the other one")
            .field("damage", what)
            .emit();
    }

    fn wal_repaired(&self, what: &str) {
        logging::warn("repaired the end of the write-ahead log").field("repair", what).emit();
    }

    fn installing(&self, index: u64, term: u64) {
        self.metrics.installing.increment();
        logging::info("applying snapshot")
            .field("incoming-leader-snapshot-index", &index)
            .field("incoming-leader-snapshot-term", &term)
            .emit();
    }

    fn installed(&self, index: u64, term: u64, took: Duration) {
        self.metrics.installing.decrement();
        self.rights.send_replace(());
        logging::info("applySnapshot: opened snapshot backend").emit();
        logging::info("applied snapshot")
            .field("incoming-leader-snapshot-index", &index)
            .field("incoming-leader-snapshot-term", &term)
            .duration("took", took)
            .emit();
    }

    fn recovered(&self, before: u64, snapshot: u64) {
        logging::info("Recovering from snapshot backend")
            .field("consistent-index", &before)
            .field("snapshot-index", &snapshot)
            .emit();
    }

    fn v2_keys_imported(&self, what: Census) {
        logging::info("imported the v2 keys from the data directory of an older etcd")
            .text("what", &what)
            .emit();
    }

    fn no_v2_to_drop(&self) {
        logging::warn(V2_DEPRECATION).emit();
    }

    fn dropping_v2(&self, what: Census) {
        logging::warn("deleting the v2 keys of an older etcd, as --v2-deprecation requires")
            .text("what", &what)
            .emit();
    }

    fn forced(&self, identity: Identity, what: Forced) {
        let Forced { commit_in_log, commit } = what;
        logging::info("forcing restart member")
            .text("cluster-id", &identity.cluster)
            .text("local-member-id", &identity.member)
            .field("wal-commit-index", &commit_in_log.get())
            .field("commit-index", &commit.get())
            .emit();
    }

    fn peer_event(&self, event: &Event) {
        let line = logging::line(level(event.level), event.message);
        let add = |line: logging::Line, (name, value): &(&'static str, Value)| match value {
            Value::Text(text) => line.field(name, text),
            Value::Texts(texts) => line.field(name, texts),
            Value::Number(number) => line.field(name, number),
            Value::Flag(flag) => line.field(name, flag),
            Value::Duration(duration) => line.duration(name, *duration),
        };
        event.fields.iter().fold(line, add).emit();
    }

    fn messages_dropped(&self, count: u64) {
        logging::warn(
            "dropped internal Raft message since receiving buffer is full (overloaded network)",
        )
        .field("dropped-messages", &count)
        .emit();
    }

    fn wants_peer_events(&self, of: peer::Level) -> bool {
        // The record of recent trouble takes warnings at any log level.
        level(of) >= logging::Level::Warn || logging::is_enabled(level(of))
    }
}

fn level(of: peer::Level) -> logging::Level {
    match of {
        peer::Level::Debug => logging::Level::Debug,
        peer::Level::Info => logging::Level::Info,
        peer::Level::Warn => logging::Level::Warn,
        peer::Level::Error => logging::Level::Error,
    }
}

/// Logs that a learner was added although this member had refused it.
fn report_refused_learner(changed: &ConfChanged) {
    let id = MemberId(changed.change.node_id());
    let Some(learner) = changed.members.iter().find(|member| member.id == id) else { return };
    logging::warn(
        "added a learner that this member's --max-learners had refused, because other members \
         accepted it; if its peer URLs here are wrong, set them with `member update`",
    )
    .text("added-peer-id", &id)
    .texts("added-peer-peer-urls", &learner.peer_urls)
    .emit();
}

/// Logs and counts a leadership transfer that this member has started.
fn report_transfer(metrics: &Metrics, to: MemberId, cause: Cause) {
    let line = match cause {
        Cause::Operator => return,
        Cause::Stop => logging::info("this member is stopping; transferring leadership"),
        Cause::Removal => logging::info("this member is being removed; transferring leadership"),
        Cause::Damage => logging::warn("the database is damaged; transferring leadership"),
        Cause::Stall => {
            metrics.disk_stalls.increment();
            logging::warn("the disk has stalled for an election timeout; transferring leadership")
        }
        Cause::Reach(here, there) => {
            metrics.relocations.increment();
            logging::warn("another member reaches more voters; transferring leadership")
                .field("voters-reached", &here)
                .field("voters-reached-there", &there)
        }
        Cause::Priority(here, there) => {
            metrics.priority_transfers.increment();
            logging::info("another member has a higher priority; transferring leadership")
                .text("leader-priority", &here)
                .text("leader-priority-there", &there)
        }
    };
    line.text("to", &to).emit();
}
