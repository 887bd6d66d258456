//! Reads the flags that name a moment, and tells the user which state that is.

use std::path::Path;

use backup::{Restored, Target, Timeline};
use base::{LogIndex, Revision};
use cli::failure::{Outcome, bad_args};
use cli::flag::{Flag, Kind, Values};
use cli::output::report;
use jiff::Timestamp;
use utl::backup_source::{Source, format_time};

use crate::time::{self, Time};
use crate::zone;

pub(crate) const AT: Flag = Flag::text(
    "at",
    "",
    "Time, such as 2026-12-18T14:03:05Z, \"2026-12-18 14:03\", 14:03 or \"10m ago\"",
);
pub(crate) const REVISION: Flag = Flag::int("revision", "Revision, instead of --at");
pub(crate) const INDEX: Flag = Flag::new("index", Kind::Uint, "0", "Log index, instead of --at");

/// A moment that the user has asked for.
pub(crate) struct Moment {
    /// What to restore; the latest state if no flag was given.
    pub(crate) target: Target,
    /// The line that says how a time was understood.
    reading: Option<String>,
}

impl Moment {
    /// Reads the flags with these names, of which at most one may be given. `at` is a text flag,
    /// `revision` a signed one, and `index` an unsigned one.
    pub(crate) fn read(
        values: &Values,
        at: &str,
        revision: &str,
        index: Option<&str>,
    ) -> Outcome<Self> {
        let names = [Some(at), Some(revision), index].into_iter().flatten();
        let given: Vec<&str> = names.filter(|name| values.changed(name)).collect();
        let target = match given[..] {
            [] => Target::Latest,
            [name] if name == at => return Self::read_time(name, values.text(name)),
            [name] if name == revision => match values.int(name) {
                ..=0 => return Err(bad_args(format!("--{name} must be at least 1"))),
                number => Target::Revision(Revision(number)),
            },
            [name] => Target::Index(LogIndex(values.uint(name))),
            [one, other, ..] => {
                return Err(bad_args(format!(
                    "--{one} and --{other} both name a moment; pass one"
                )));
            }
        };
        Ok(Self { target, reading: None })
    }

    fn read_time(flag: &str, text: &str) -> Outcome<Self> {
        let Time { unix_ms, zone } = time::parse(text, Timestamp::now(), &zone::local)
            .map_err(|reason| bad_args(format!("--{flag} {text:?}: {reason}")))?;
        let zone = zone.map(|zone| format!(", read in the time zone {zone}")).unwrap_or_default();
        let reading = format!("--{flag} {text:?} is {}{zone}.", format_time(unix_ms));
        Ok(Self { target: Target::Time(unix_ms), reading: Some(reading) })
    }

    /// The same moment for a command that reads only keys.
    pub(crate) fn of_keys(&self) -> Self {
        let target = match self.target {
            Target::Revision(revision) => Target::Keys(revision),
            Target::Time(time_ms) => Target::KeysAt(time_ms),
            other => other,
        };
        Self { target, reading: self.reading.clone() }
    }

    /// Builds the state at this moment in `file`, and says on stderr which state that is.
    pub(crate) fn restore(
        &self,
        source: &Source,
        timeline: &Timeline,
        file: &Path,
    ) -> Outcome<Restored> {
        if let Some(reading) = &self.reading {
            report(reading);
        }
        let restored = source.restore(timeline, self.target, file)?;
        let time = format_time(restored.time_ms);
        report(format!(
            "Using timeline {} at revision {}, log index {}; last change at {time}.",
            timeline.id, restored.revision, restored.position.index
        ));
        if restored.is_latest
            && matches!(self.target, Target::Time(at) | Target::KeysAt(at) if at > restored.time_ms)
        {
            report(
                "The backup ends there, before the requested time: either nothing changed \
                 afterwards, or later changes were not uploaded.",
            );
        }
        Ok(restored)
    }
}
