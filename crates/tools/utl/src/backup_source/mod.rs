//! Reads a continuous backup, for `rescue` and for the `quorate backup` commands.
//!
//! *Invariants.* A timeline is chosen only if the user has named it, or if there is no other.

mod member;
mod scratch;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use backup::{Archive, OnProgress, Restored, Scratch, Target, Timeline, choice, history};
use bucket::{Access, Location};
use cli::bar::{Bar, Unit};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::{Flag, Kind, Values};
use cli::output::report;
use platform::clock::SystemClock;
use storage::disk::Real;

pub use backup::choice::format_time;
pub use member::NewMember;
pub use scratch::{SCRATCH_DIR, ScratchDir};

/// The flag that names the backup's location.
pub const BACKUP_FROM: Flag = Flag::text(
    "backup-from",
    "",
    "Location of the backup: the URL that the members have as --backup-to",
);
/// The flag that names files with secret keys.
pub const IDENTITY: Flag =
    Flag::new("identity", Kind::Words, "", "File with the secret key of an encrypted backup");
/// The flag that selects a timeline.
pub const TIMELINE: Flag = Flag::text(
    "timeline",
    "",
    "ID of the timeline, or its first digits; needed if there are several",
);
/// The flag that hides objects.
pub const EXCLUDE: Flag =
    Flag::new("exclude", Kind::Words, "", "Ignore the objects whose name contains this text");

/// The variable that names the location if `--backup-from` is omitted.
const LOCATION_VARIABLE: &str = "ETCD_BACKUP_TO";

/// An open backup location.
pub struct Source {
    /// The reader of the objects.
    pub archive: Archive,
    /// The location without its options, for messages.
    pub location: String,
    /// The timelines that have any data, oldest first.
    pub timelines: Vec<Timeline>,
    /// The value of `--timeline`.
    wanted: String,
}

impl Source {
    /// Opens and lists the location. The command must have the four flags of this module.
    pub fn open(values: &Values) -> Outcome<Self> {
        let location = location(values.text(BACKUP_FROM.name))?;
        let mut identities = Vec::new();
        for file in values.words(IDENTITY.name) {
            identities.append(&mut read_identities(file)?);
        }
        let excluded = values.words(EXCLUDE.name).iter().filter(|text| !text.is_empty());
        let archive = Archive {
            bucket: bucket::open(&location, Access::Tool).map_err(fail)?,
            identities,
            excluded: excluded.cloned().collect(),
            clock: Arc::new(SystemClock::start()),
        };
        let timelines = crate::spinner("Listing the backup", || archive.timelines());
        let timelines = timelines.map_err(fail)?;
        let location = location.identity();
        if timelines.is_empty() {
            let remedy = match archive.excluded.is_empty() {
                true => {
                    "pass exactly the URL that the members have as --backup-to, and look for \
                         \"backup:\" in their logs"
                }
                false => "check the URL, and that --exclude does not match every object",
            };
            return Err(fail(format!("{location} holds no backup; {remedy}")));
        }
        let wanted = values.text(TIMELINE.name).trim().to_ascii_lowercase();
        Ok(Self { archive, location, timelines, wanted })
    }

    /// The timeline that `--timeline` names, or `None` if that flag is omitted.
    pub fn named(&self) -> Outcome<Option<&Timeline>> {
        match self.wanted.as_str() {
            "" => Ok(None),
            prefix => choice::by_prefix(&self.timelines, prefix).map(Some).map_err(fail),
        }
    }

    /// The summaries of the timelines, with their parents.
    pub fn history(&self) -> Outcome<history::Archive> {
        self.archive.history(&self.timelines).map_err(fail)
    }

    /// If `--timeline` is omitted, selects the timeline that has replaced all others, if any.
    pub fn default_to_current(&mut self) -> Outcome {
        if self.wanted.is_empty()
            && self.timelines.len() > 1
            && let Some(current) = current(&self.timelines, &self.history()?)
        {
            self.wanted = current.id.to_string();
            report(format!(
                "Timeline {} is the current one; for an earlier one, pass --timeline.",
                self.wanted
            ));
        }
        Ok(())
    }

    /// The timeline that `--timeline` names, or else the only one.
    pub fn named_or_only(&self) -> Outcome<&Timeline> {
        self.named()?.map_or_else(|| choice::only(&self.timelines, TIMELINE.name).map_err(fail), Ok)
    }

    /// Like [`Self::named_or_only`], but warns if the end of the timeline is missing.
    pub fn choose(&self) -> Outcome<&Timeline> {
        let timeline = self.named_or_only()?;
        // A listing is not atomic, so only a second one shows that the log is really missing.
        if timeline.check_end(timeline).is_err()
            && let Err(error) =
                self.archive.timeline(timeline.id).and_then(|it| it.check_end(timeline))
        {
            report(format!("Warning: {error}"));
        }
        Ok(timeline)
    }

    /// Builds the state at `target` in `file`, which the caller removes. Shows the progress, and
    /// prints warnings on stderr.
    pub fn restore(&self, timeline: &Timeline, target: Target, file: &Path) -> Outcome<Restored> {
        let scratch = Scratch { disk: &Real, path: file };
        let restore =
            |progress: OnProgress<'_>| self.archive.restore(timeline, target, scratch, progress);
        let restored = with_progress("Restoring", restore).map_err(fail)?;
        for error in &restored.damaged {
            report(format!("Warning: {error}; other objects have taken its place"));
        }
        if let Some(error) = &restored.unprotected {
            report(format!(
                "Warning: retention could not be told to wait for this restore, which has \
                 succeeded anyway: {error}"
            ));
        }
        Ok(restored)
    }
}

/// The timeline that has replaced all others: it descends from each or begins above its revisions,
/// and none has changed since.
fn current<'a>(all: &'a [Timeline], history: &history::Archive) -> Option<&'a Timeline> {
    all.iter().find(|timeline| {
        let Some(first) = timeline.bases.first().map(|base| base.parts) else { return false };
        all.iter().filter(|other| other.id != timeline.id).all(|other| {
            other.last_change_ms() < first.time_ms
                && !history.descends(other.id.0, timeline.id.0)
                && (history.descends(timeline.id.0, other.id.0)
                    || other.highest_revision() < first.revision)
        })
    })
}

/// Runs `step`, and shows the progress that it reports as a labelled bar.
pub fn with_progress<T>(label: &str, step: impl FnOnce(OnProgress<'_>) -> T) -> T {
    let bar = Bar::delayed(label, 0, Unit::Bytes);
    step(&mut |progress| {
        bar.set_total(progress.total);
        bar.set(progress.done);
        ControlFlow::Continue(())
    })
}

fn location(flag: &str) -> Outcome<Location> {
    let variable = std::env::var(LOCATION_VARIABLE).unwrap_or_default();
    let (origin, text) = match (flag, variable.as_str()) {
        ("", "") => {
            return Err(bad_args(
                "no backup is named; pass --backup-from with the URL that the members have as \
                 --backup-to",
            ));
        }
        ("", text) => (LOCATION_VARIABLE, text),
        (text, _) => ("--backup-from", text),
    };
    Location::parse(text).map_err(|error| bad_args(format!("{origin}: {error}")))
}

fn read_identities(file: &str) -> Outcome<Vec<encryption::Identity>> {
    if file.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
        return Err(bad_args("--identity takes a file name; save the secret key in a file"));
    }
    encryption::read_key_file(file, encryption::parse_identities)
        .map_err(|error| fail(format!("--identity {error}")))
}
