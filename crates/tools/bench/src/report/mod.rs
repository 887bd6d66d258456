//! Prints the measurements, in a format that parsers of etcd's `benchmark` output can read.
//!
//! *Contract.* `pkg/report` of etcd v3.7, with the 99.99th percentile added.

mod json;
mod perfdash;
mod text;

use std::time::{Duration, SystemTime};

use cli::command::Call;
use cli::failure::{Outcome, fail};
use cli::output::print;

use crate::load::Measured;
use crate::tally::Tally;

/// The percentiles that are printed.
const PERCENTS: [f64; 9] = [10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9, 99.99];

/// The measurements of one kind of request.
pub(crate) struct Section {
    pub(crate) name: String,
    /// The text to print before the summary.
    pub(crate) before: String,
    /// The text to print after the summary.
    pub(crate) after: &'static str,
    pub(crate) tally: Tally,
    pub(crate) began: SystemTime,
    pub(crate) total: Duration,
}

impl Section {
    /// A section without surrounding text.
    pub(crate) fn new(name: &str, tally: Tally, began: SystemTime, total: Duration) -> Section {
        Section { name: name.to_owned(), before: String::new(), after: "", tally, began, total }
    }

    /// The section of a load that has only one kind of request.
    pub(crate) fn only(name: &str, measured: Measured) -> Section {
        Section::each(&[name], measured).remove(0)
    }

    /// One section for each kind of request of a load.
    pub(crate) fn each(names: &[&str], measured: Measured) -> Vec<Section> {
        let Measured { tallies, began, total } = measured;
        let kinds = names.iter().zip(tallies);
        kinds.map(|(name, tally)| Section::new(name, tally, began, total)).collect()
    }

    /// Sets the text before the summary.
    pub(crate) fn headed(self, before: impl Into<String>) -> Section {
        Section { before: before.into(), ..self }
    }

    /// Adds an empty line after the summary.
    pub(crate) fn spaced(self) -> Section {
        Section { after: "\n", ..self }
    }

    /// The number of successful requests per second.
    pub(crate) fn rate(&self) -> f64 {
        self.tally.latencies.count() as f64 / self.total.as_secs_f64().max(1e-9)
    }
}

/// Prints an informational line, unless the output is JSON.
pub(crate) fn note(call: &Call, line: &str) -> Outcome {
    if call.values.bool("json") {
        return Ok(());
    }
    print(format!("{line}\n").as_bytes())
}

/// Prints the measurements of a command, and fails if a request has failed.
pub(crate) fn show(call: &Call, sections: &[Section]) -> Outcome {
    print_sections(call, sections)?;
    outcome(sections)
}

/// Fails with the most frequent error, if there is one.
pub(crate) fn outcome(sections: &[Section]) -> Outcome {
    let errors = sections.iter().flat_map(|section| &section.tally.errors);
    match errors.max_by_key(|(_, count)| **count) {
        Some((error, _)) => Err(fail(format!("requests have failed, most often with: {error}"))),
        None => Ok(()),
    }
}

/// Prints the measurements in the format that the flags select.
pub(crate) fn print_sections(call: &Call, sections: &[Section]) -> Outcome {
    let values = &call.values;
    if values.bool("json") {
        return print(json::object(call.command.name, sections).as_bytes());
    }
    for section in sections {
        let text = text::summary(section, values.bool("precise"), values.bool("sample"));
        let mut out = String::new();
        if values.bool("report-perfdash") {
            out = perfdash::write(section)?;
        }
        out += &format!("{}{text}{}", section.before, section.after);
        print(out.as_bytes())?;
    }
    Ok(())
}
