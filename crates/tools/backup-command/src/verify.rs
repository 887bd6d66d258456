//! `backup verify`: restores into a scratch directory, and compares the result with the hashes that
//! the cluster has recorded, or has now.
//!
//! *Invariants.*
//! 1. The command succeeds only if it has found no problem and has compared a hash.
//! 2. The note for the cluster is about everything that the command has checked.
//! 3. A difference from the cluster at `--endpoints` is not noted, because it may be another one.
//! 4. With `-w json`, a verification that cannot be carried out also prints a report.

use std::fmt::{self, Display, Formatter};
use std::time::{Duration, Instant};

use backup::{
    Archive, Base, Gap, Hash, Listed, Object, Range, RestoreError, Scratch, Timeline, TimelineId,
    Verified,
};
use base::Revision;
use cli::command::{Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::Flag;
use cli::output::{self, wants_json};
use ctl::Requester;
use proto::etcdserverpb::HashKvRequest;
use serde::Serialize;
use storage::disk::Real;
use utl::backup_source::{SCRATCH_DIR, ScratchDir, Source, format_time, with_progress};

use crate::text::printable;

/// The source of a hash that was not recorded, in place of the name of an object.
const RUNNING: &str = "the cluster at --endpoints";

/// How long the command waits for the hash of a new base, and how often it looks for it.
const HASH_WAIT_MAX: Duration = Duration::from_secs(10);
const HASH_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) static VERIFY: Command = Command {
    name: "verify",
    short: "Restore for a trial, and compare with the hashes that the cluster recorded",
    long: "\
Restore the newest base and the log after it into a scratch directory, and compare the result with
the HashKV that the cluster recorded. The result is noted at the location, for \"list\" and for
the members' metrics. The exit code is 1 if the backup is damaged or incomplete, or cannot be
checked.

The cluster records a hash only now and then. With --compare-cluster or --endpoints, the newest
state in the backup is compared with the running cluster too, which needs the role root. The
connection flags and the ETCDCTL_* variables are then those of etcdctl.",
    example: "\
{tool} verify --backup-from s3://bucket/prod --identity key.txt
{tool} verify --backup-from s3://bucket/prod --identity key.txt --all -w json
{tool} verify --backup-from s3://bucket/prod --endpoints 10.0.0.1:2379 --command-timeout 5m",
    flags: &[
        Flag::bool("all", "Verify every base of the timeline with its log, and report every gap"),
        Flag::bool("compare-cluster", "Also compare with the cluster at ETCDCTL_ENDPOINTS"),
        SCRATCH_DIR,
    ],
    inherited: ctl::GLOBAL_FLAGS,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

#[derive(Default, Serialize)]
struct Report {
    /// `None` if the command has failed before it could choose a timeline.
    timeline: Option<TimelineId>,
    ok: bool,
    /// Whether the latest state was verified, even if earlier moments have problems.
    latest_ok: bool,
    /// Whether the result was noted at the location.
    recorded: bool,
    /// The newest revision whose hash was compared.
    compared_revision: Option<i64>,
    /// The revision of the running cluster, if that was asked.
    cluster_revision: Option<i64>,
    verified: Vec<Checked>,
    problems: Vec<String>,
    /// Whether a problem is in the backup itself, unlike a wrong key.
    #[serde(skip)]
    is_damaged: bool,
}

/// A base and the log after it, which were restored without a problem.
#[derive(Serialize)]
struct Checked {
    base_time: String,
    base_revision: i64,
    time: String,
    revision: i64,
    index: u64,
    /// The newest hash that was compared.
    compared: Option<Compared>,
}

#[derive(Serialize)]
struct Compared {
    revision: i64,
    hash: u32,
}

async fn run(call: &mut Call) -> Outcome {
    crate::no_arguments(call)?;
    let is_json = wants_json(&call.values)?;
    let mut report = Report::default();
    let outcome = verify(call, &mut report).await;
    if let Err(failure) = &outcome {
        report.problems.push(failure.reason().to_owned());
    }
    if is_json || outcome.is_ok() {
        utl::print_report(&report, is_json)?;
    }
    let id = outcome?;
    match (report.ok, report.latest_ok) {
        (true, _) => Ok(()),
        (false, true) => Err(fail(format!(
            "the latest state of timeline {id} is verified, but some earlier moments are not"
        ))),
        (false, false) => Err(fail(format!(
            "timeline {id} has failed the verification; save a snapshot now if the cluster runs"
        ))),
    }
}

/// Lists a timeline again while its newest base has no hash, which a member uploads after the base.
fn wait_for_hash(archive: &Archive, mut timeline: Timeline) -> Result<Timeline, RestoreError> {
    let lacks_hash = |Timeline { bases, hashes, .. }: &Timeline| {
        hashes.last().map(|hash| hash.parts.revision) < bases.last().map(|base| base.parts.revision)
    };
    let start = Instant::now();
    while lacks_hash(&timeline) && start.elapsed() < HASH_WAIT_MAX {
        std::thread::sleep(HASH_POLL_INTERVAL);
        timeline = archive.timeline(timeline.id)?;
    }
    Ok(timeline)
}

/// Asks for the hash of the newest revision in `timeline`, before a compaction can remove that.
async fn ask(
    cluster: &Requester,
    timeline: &Timeline,
    report: &mut Report,
) -> Outcome<Listed<Hash>> {
    let revision = timeline.last_revision();
    let request = HashKvRequest { revision: revision.get() };
    let answer = cluster.read(&rpc::maintenance::HASH_KV, &request).await.map_err(|error| {
        fail(format!(
            "{RUNNING} gives no hash of revision {revision}, where the backup ends: {error}"
        ))
    })?;
    report.cluster_revision = answer.header.map(|it| it.revision);
    let compacted = Revision(answer.compact_revision.max(0));
    Ok(Listed {
        parts: Hash { revision, compacted, hash: answer.hash, time_ms: 0 },
        object: Object { name: RUNNING.to_owned(), size: 0, modified_ms: 0 },
    })
}

/// Fills in `report`, and returns the timeline. Fails if the verification cannot be carried out.
async fn verify(call: &mut Call, report: &mut Report) -> Outcome<TimelineId> {
    let mut cluster = None;
    if call.values.bool("compare-cluster") || call.values.changed("endpoints") {
        // The ETCDCTL_* variables set exactly the flags in this list.
        call.inherited = ctl::GLOBAL_FLAGS.iter().collect();
        cluster = Some(Requester::connect(call, usize::from(u16::MAX)).await?);
    }
    let values = &call.values;
    let directory = ScratchDir::create(values)?;
    let mut source = Source::open(values)?;
    source.default_to_current()?;
    let (archive, listed) = (&source.archive, source.named_or_only()?);
    report.timeline = Some(listed.id);
    let listed = &wait_for_hash(archive, listed.clone()).map_err(fail)?;
    // A member uploads a hash after the log that it covers, but a listing is not atomic. Only a
    // second listing is certain to have that log.
    let mut timeline = match listed.check_end(listed) {
        Ok(()) => listed.clone(),
        Err(_) => archive.timeline(listed.id).map_err(fail)?,
    };
    let running = match &cluster {
        Some(cluster) => Some(ask(cluster, &timeline, report).await?),
        None => None,
    };
    let scratch = Scratch { disk: &Real, path: &directory.file() };
    if values.bool("all") {
        report.check_earlier(archive, &timeline, scratch)?;
    }
    let earlier_problems = report.problems.len();
    let newest = timeline.bases.len().saturating_sub(1);
    timeline.hashes.extend(running.clone());
    match verify_base(archive, &timeline, newest, scratch) {
        Ok(Verified { hash, .. }) if running.is_some_and(|it| hash != Some(it.parts)) => {
            return Err(fail(format!(
                "{RUNNING} has compacted since the end of the backup; try again"
            )));
        }
        Ok(Verified { hash: None, .. }) => report.add(&RestoreError::NoHash(timeline.id)),
        Ok(verified) => {
            report.compared_revision = verified.hash.map(|it| it.revision.get());
            report.verified.push(Checked::of(&verified));
        }
        Err(error) if error.to_string().contains(RUNNING) => {
            report.problems.push(error.to_string())
        }
        Err(error) if error.is_damage() => report.add(&error),
        Err(error) if archive.is_withheld(timeline.id, &error) => {
            report.add(&error);
            report.is_damaged = true;
        }
        Err(error) if values.bool("all") && is_about_a_part(&error) => report.add(&error),
        Err(error) => return Err(fail(error)),
    }
    if let Err(error) = timeline.check_end(listed) {
        report.add(&error);
    }
    report.latest_ok = report.problems.len() == earlier_problems;
    report.ok = report.problems.is_empty();
    if report.ok || report.is_damaged {
        report.recorded = record(
            archive,
            timeline.id,
            report.compared_revision.filter(|_| report.ok).map(Revision),
        );
    }
    Ok(timeline.id)
}

fn verify_base(
    archive: &Archive,
    timeline: &Timeline,
    number: usize,
    scratch: Scratch<'_>,
) -> Result<Verified, RestoreError> {
    let label = format!("Verifying base {} of {}", number + 1, timeline.bases.len().max(1));
    with_progress(&label, |progress| archive.verify_base(timeline, number, scratch, progress))
}

/// Tells the cluster the result. Returns false after a warning if that is not possible.
fn record(archive: &Archive, id: TimelineId, compared: Option<Revision>) -> bool {
    let recorded = match archive.excluded.is_empty() {
        true => archive.record_verification(id, compared).map_err(|error| error.to_string()),
        false => Err("--exclude may hide a part of the timeline".to_owned()),
    };
    if let Err(reason) = &recorded {
        output::report(format!(
            "Warning: the result was not recorded, so \"list\" and the members' metrics do not \
             show it: {reason}"
        ));
    }
    recorded.is_ok()
}

impl Report {
    fn add(&mut self, error: &RestoreError) {
        self.is_damaged |= error.is_damage();
        self.problems.push(error.to_string());
    }

    /// Verifies all bases but the newest, and reports the gaps that a later base has closed.
    fn check_earlier(
        &mut self,
        archive: &Archive,
        timeline: &Timeline,
        scratch: Scratch<'_>,
    ) -> Outcome {
        let (ranges, gaps) = (timeline.ranges(), timeline.gaps());
        let is_listed = |error: &RestoreError| match error {
            RestoreError::Missing { gap, .. } => gaps.contains(gap),
            _ => false,
        };
        for number in 0..timeline.bases.len().saturating_sub(1) {
            match verify_base(archive, timeline, number, scratch) {
                Ok(verified) => self.verified.push(Checked::of(&verified)),
                Err(RestoreError::Stopped { cause, .. }) if is_listed(&cause) => {}
                Err(error) if error.is_damage() || is_about_a_part(&error) => self.add(&error),
                Err(error) => return Err(fail(error)),
            }
        }
        for ((before, after), gap) in ranges.iter().zip(ranges.iter().skip(1)).zip(&gaps) {
            self.is_damaged = true;
            self.problems.push(describe_gap(before, gap, &after.first));
        }
        Ok(())
    }
}

/// The names of the objects do not show whether entries were never uploaded, or were deleted.
fn describe_gap(before: &Range, gap: &Gap, after: &Base) -> String {
    format!(
        "the moments between {} (revision {}) and {} (revision {}) cannot be restored: log entries \
         {} to {} were not uploaded, as in a long outage of the store, or were deleted; the backup \
         continues with a new base",
        format_time(before.last_time_ms),
        before.last_revision,
        format_time(after.time_ms),
        after.revision,
        gap.first,
        gap.last
    )
}

/// Whether the other bases can still be verified after this error, which is not damage.
fn is_about_a_part(error: &RestoreError) -> bool {
    match error {
        RestoreError::Stopped { cause, .. } => is_about_a_part(cause),
        _ => matches!(error, RestoreError::WrongKey(_) | RestoreError::UnreadableBase(_)),
    }
}

impl Checked {
    fn of(verified: &Verified) -> Self {
        let Base { time_ms, revision, .. } = verified.base;
        Self {
            base_time: format_time(time_ms),
            base_revision: revision.0,
            time: format_time(verified.time_ms),
            revision: verified.revision.0,
            index: verified.index.get(),
            compared: verified.hash.map(|it| Compared { revision: it.revision.0, hash: it.hash }),
        }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for Checked { base_time, base_revision, time, revision, index, compared } in &self.verified
        {
            writeln!(f, "Restored the base of {base_time} (revision {base_revision})")?;
            writeln!(f, "  and the log up to {time} (revision {revision}, log index {index}).")?;
            match compared {
                Some(Compared { revision, hash }) => {
                    writeln!(f, "  HashKV at revision {revision} is {hash}, as in the cluster.")
                }
                None => writeln!(f, "  The checksums match; no HashKV was recorded for this part."),
            }?;
        }
        for problem in &self.problems {
            writeln!(f, "Problem: {}", printable(problem.as_bytes()))?;
        }
        if let Some((timeline, compared)) =
            self.timeline.zip(self.compared_revision).filter(|_| self.ok)
        {
            writeln!(f, "Timeline {timeline} is verified up to revision {compared}.")?;
            if let Some(latest) = self.cluster_revision.filter(|it| *it > compared) {
                writeln!(f, "The cluster was at revision {latest}; the backup lacked the rest.")?;
            }
            if self.verified.last().is_some_and(|it| it.revision > compared) {
                writeln!(
                    f,
                    "Later revisions have passed only their checksums; add \
                     --compare-cluster."
                )?;
            }
        }
        Ok(())
    }
}
