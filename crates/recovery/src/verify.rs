//! `backup verify`: restores into a scratch directory, and compares the result with the hashes that
//! the cluster has recorded.
//!
//! *Invariants.* The command succeeds only if it has found no problem and has compared a hash.

use std::fmt::{self, Display, Formatter};

use backup::{Archive, Base, RestoreError, Scratch, Timeline, TimelineId, Verified};
use cli::command::{Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::Flag;
use serde::Serialize;
use storage::disk::Real;
use utl::backup_source::{OnProgress, Source, format_time, with_progress};

use crate::past::{SCRATCH_DIR, ScratchDir};
use crate::text::printable;

pub(crate) static VERIFY: Command = Command {
    name: "verify",
    short: "Restore for a trial, and compare with the hashes that the cluster recorded",
    long: "\
Restore the newest base and the log after it into a scratch directory, and compare the result with
the HashKV that the cluster recorded. The result is noted at the location, for \"list\" and for
the members' metrics. The exit code is 1 if the backup is damaged or cannot be checked.",
    example: "\
{tool} verify --backup-from s3://bucket/prod --identity key.txt
{tool} verify --backup-from s3://bucket/prod --identity key.txt --all -w json",
    flags: &[
        Flag::bool("all", "Verify every base of the timeline with its log, and report every gap"),
        SCRATCH_DIR,
        crate::WRITE_OUT,
    ],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

#[derive(Serialize)]
struct Report {
    timeline: TimelineId,
    ok: bool,
    verified: Vec<Checked>,
    problems: Vec<String>,
}

/// A base and the log after it, which were restored without a problem.
#[derive(Serialize)]
struct Checked {
    base_time: String,
    base_revision: i64,
    time: String,
    revision: i64,
    index: u64,
    /// The newest recorded hash that was compared.
    compared: Option<Compared>,
}

#[derive(Serialize)]
struct Compared {
    revision: i64,
    hash: u32,
}

fn run(call: &Call) -> Outcome {
    crate::no_arguments(call)?;
    let values = &call.values;
    let is_json = crate::wants_json(values)?;
    let directory = ScratchDir::create(values)?;
    let source = Source::open(values)?;
    let (timeline, file) = (source.choose()?, directory.file());
    let scratch = Scratch { disk: &Real, path: &file };
    let report = Report::of(&source.archive, timeline, scratch, values.bool("all"))?;
    crate::print_report(&report, is_json)?;
    match report.ok {
        true => Ok(()),
        false => Err(fail(format!(
            "timeline {} has failed the verification; save a snapshot now if the cluster runs",
            timeline.id
        ))),
    }
}

impl Report {
    fn of(
        archive: &Archive,
        timeline: &Timeline,
        scratch: Scratch<'_>,
        is_all: bool,
    ) -> Outcome<Self> {
        let (verified, problems) = Default::default();
        let mut report = Self { timeline: timeline.id, ok: false, verified, problems };
        let count = timeline.bases.len().max(1);
        let mut gaps = if is_all { timeline.gaps() } else { Vec::new() };
        for number in if is_all { 0 } else { count - 1 }..count {
            let verify = |progress: OnProgress<'_>| match number + 1 == count {
                true => archive.verify(timeline, scratch, progress),
                false => archive.verify_base(timeline, number, scratch, progress),
            };
            match with_progress(&format!("Verifying base {} of {count}", number + 1), verify) {
                Ok(verified) => report.verified.push(Checked::of(&verified)),
                Err(error) if error.is_damage() || (is_all && is_about_a_part(&error)) => {
                    if let RestoreError::Stopped { cause, .. } = &error
                        && let RestoreError::Missing { gap, .. } = &**cause
                    {
                        gaps.retain(|other| other != gap);
                    }
                    report.problems.push(error.to_string());
                }
                Err(error) => return Err(fail(error)),
            }
        }
        let missing = |gap| RestoreError::Missing { timeline: timeline.id, gap }.to_string();
        report.problems.extend(gaps.into_iter().map(missing));
        report.ok = report.problems.is_empty();
        Ok(report)
    }
}

/// Whether the other bases can still be verified after this error, which is not damage.
fn is_about_a_part(error: &RestoreError) -> bool {
    match error {
        RestoreError::Stopped { cause, .. } => is_about_a_part(cause),
        _ => matches!(error, RestoreError::WrongKey(_) | RestoreError::NoHash(_)),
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
                    writeln!(
                        f,
                        "  HashKV at revision {revision} is {hash}, as the cluster recorded."
                    )
                }
                None => writeln!(f, "  The checksums match; no HashKV was recorded for this part."),
            }?;
        }
        for problem in &self.problems {
            writeln!(f, "Problem: {}", printable(problem.as_bytes()))?;
        }
        if self.ok {
            writeln!(f, "Timeline {} is verified.", self.timeline)?;
        }
        Ok(())
    }
}
