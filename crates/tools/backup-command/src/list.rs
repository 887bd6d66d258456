//! `backup list`: describes the timelines at a location, from the names of their objects.

use std::fmt::{self, Display, Formatter};

use backup::{Archive, Parent, Range, Timeline, TimelineId};
use base::go::human_bytes;
use cli::command::{Call, Command};
use cli::failure::{Outcome, fail};
use cli::output::{SIMPLE_OR_JSON, wants_json};
use serde::Serialize;
use utl::backup_source::{Source, format_time};

use crate::text::printable;

pub(crate) static LIST: Command = Command {
    name: "list",
    short: "Show the timelines, and which times and revisions can be restored",
    long: "\
Show the timelines, oldest first, and which times and revisions can be restored. A timeline is one
history of one cluster; a restored cluster starts a new one.

This needs no secret key. It judges by the names of the objects; \"verify\" reads their content.",
    example: "{tool} list --backup-from s3://bucket/prod",
    flags: &[SIMPLE_OR_JSON],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

fn run(call: &Call) -> Outcome {
    crate::no_arguments(call)?;
    let is_json = wants_json(&call.values)?;
    let source = Source::open(&call.values)?;
    let shown = source.named()?.map_or(&source.timelines[..], std::slice::from_ref);
    let timelines = shown.iter().map(|timeline| Summary::of(&source.archive, timeline));
    let timelines = timelines.collect::<Outcome<_>>()?;
    utl::print_report(&Listing { location: &source.location, timelines }, is_json)
}

#[derive(Serialize)]
struct Listing<'a> {
    location: &'a str,
    timelines: Vec<Summary>,
}

#[derive(Serialize)]
struct Summary {
    id: TimelineId,
    cluster: Option<String>,
    parent: Option<Parent>,
    /// Why the descriptor cannot be used.
    problem: Option<String>,
    last_change: String,
    ranges: Vec<Span>,
    gaps: Vec<Missing>,
    /// The reasons why the ranges promise too much, or end too early.
    warnings: Vec<String>,
    bases: Objects,
    segments: Objects,
    verification: Option<Verification>,
}

/// A range that can be restored.
#[derive(Serialize)]
struct Span {
    from: Point,
    to: Point,
}

#[derive(Serialize)]
struct Point {
    time: String,
    revision: i64,
    index: u64,
}

#[derive(Serialize)]
struct Missing {
    first_index: u64,
    last_index: u64,
    before: String,
}

#[derive(Serialize, Default)]
struct Objects {
    count: u64,
    encrypted: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct Verification {
    time: String,
    ok: bool,
    /// The newest revision whose hash was compared, if that is known.
    revision: Option<i64>,
}

impl Span {
    fn of(range: &Range) -> Self {
        let Range { first, last_index, last_revision, last_time_ms } = *range;
        let point =
            |time_ms, revision, index| Point { time: format_time(time_ms), revision, index };
        Self {
            from: point(first.time_ms, first.revision.0, first.at.index.get()),
            to: point(last_time_ms, last_revision.0, last_index.get()),
        }
    }
}

impl Objects {
    /// Sums up objects, each given as its size and whether it is encrypted.
    fn of(objects: impl Iterator<Item = (u64, bool)>) -> Self {
        objects.fold(Self::default(), |sum, (size, is_encrypted)| Self {
            count: sum.count + 1,
            encrypted: sum.encrypted + u64::from(is_encrypted),
            bytes: sum.bytes.saturating_add(size),
        })
    }
}

fn warnings(archive: &Archive, timeline: &Timeline) -> Vec<String> {
    let fork = timeline.fork().map(|index| {
        format!(
            "two clusters have written to this timeline; from log index {index} or earlier, a \
             restore fails unless --exclude leaves out one of them"
        )
    });
    // A listing is not atomic, so only a second one shows that the log is really missing.
    let again = |_| archive.timeline(timeline.id)?.check_end(timeline);
    let lost_end = timeline.check_end(timeline).or_else(again).err();
    fork.into_iter().chain(lost_end.map(|error| error.to_string())).collect()
}

impl Summary {
    fn of(archive: &Archive, timeline: &Timeline) -> Outcome<Self> {
        // One timeline that cannot be read must not hide the others.
        let (descriptor, problem) = match archive.descriptor(timeline) {
            Ok(descriptor) => (descriptor, None),
            Err(error) => (None, Some(error.to_string())),
        };
        let (cluster, parent) = descriptor.map(|it| (it.cluster, it.parent)).unzip();
        let verification = archive.last_verification(timeline.id).map_err(fail)?;
        let gaps = timeline.gaps().into_iter().map(|gap| Missing {
            first_index: gap.first.get(),
            last_index: gap.last.get(),
            before: gap.before,
        });
        let Timeline { id, bases, segments, .. } = timeline;
        Ok(Self {
            id: *id,
            cluster,
            parent: parent.flatten(),
            problem,
            last_change: format_time(timeline.last_change_ms()),
            ranges: timeline.ranges().iter().map(Span::of).collect(),
            gaps: gaps.collect(),
            warnings: warnings(archive, timeline),
            bases: Objects::of(bases.iter().map(|it| (it.object.size, it.parts.is_encrypted))),
            segments: Objects::of(
                segments.iter().map(|it| (it.object.size, it.parts.is_encrypted)),
            ),
            verification: verification.map(|it| Verification {
                time: format_time(it.time_ms),
                ok: it.is_intact,
                revision: Some(it.revision).filter(|it| *it > 0),
            }),
        })
    }

    /// The labels and the texts of the lines below the heading.
    fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = vec![("Cluster", self.cluster.as_deref().unwrap_or("unknown").to_owned())];
        lines.extend(self.problem.clone().map(|problem| ("Problem", problem)));
        if let Some(Parent { timeline, revision, reason }) = &self.parent {
            let at = revision.map(|at| format!(" at revision {at}")).unwrap_or_default();
            lines.push(("Parent", format!("{timeline}{at} ({reason})")));
        }
        if self.ranges.is_empty() {
            lines.push(("Restorable", "nothing, because the timeline has no base".to_owned()));
        }
        for Span { from, to } in &self.ranges {
            let revisions = format!("revisions {} to {}", from.revision, to.revision);
            lines.push(("Restorable", format!("{} to {}, {revisions}", from.time, to.time)));
            if let Some(gap) = self.gaps.iter().find(|gap| gap.first_index - 1 == to.index) {
                let Missing { first_index, last_index, .. } = gap;
                lines.push((
                    "Gap",
                    format!("log entries {first_index} to {last_index} are missing"),
                ));
            }
        }
        lines.extend(self.warnings.iter().map(|warning| ("Warning", warning.clone())));
        lines.push(("Last change", self.last_change.clone()));
        let Self { bases, segments, .. } = self;
        for (label, objects) in [("Bases", bases), ("Log segments", segments)] {
            lines.push((label, format!("{} ({})", objects.count, human_bytes(objects.bytes))));
        }
        let encrypted = match (bases.encrypted + segments.encrypted, bases.count + segments.count) {
            (0, _) => "no".to_owned(),
            (some, all) if some < all => format!("only {some} of {all} objects"),
            _ => "yes".to_owned(),
        };
        let verified = match &self.verification {
            None => "never".to_owned(),
            Some(Verification { time, revision: Some(revision), .. }) => {
                format!("{time}, up to revision {revision}")
            }
            Some(Verification { time, ok: true, .. }) => time.clone(),
            Some(Verification { time, .. }) => {
                format!("FAILED at {time}; \"verify --all\" shows why")
            }
        };
        lines.extend([("Encrypted", encrypted), ("Verified", verified)]);
        lines
    }
}

impl Display for Listing<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (number, timeline) in self.timelines.iter().enumerate() {
            writeln!(f, "{}Timeline {}", if number == 0 { "" } else { "\n" }, timeline.id)?;
            for (label, text) in timeline.lines() {
                writeln!(f, "  {label:<14}{}", printable(text.as_bytes()))?;
            }
        }
        Ok(())
    }
}
