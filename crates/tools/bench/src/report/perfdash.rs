//! Writes a report for perfdash, the performance dashboard of Kubernetes.
//!
//! *Contract.* `pkg/report/perfdash.go` of etcd v3.7.

use std::path::PathBuf;

use base::go;
use base::time::Timestamp;
use cli::failure::{Outcome, fail};
use serde_json::json;

use super::Section;

/// Writes the report file, and returns the message that names its path.
pub(super) fn write(section: &Section) -> Outcome<String> {
    let directory = std::env::var_os("ARTIFACTS").filter(|given| !given.is_empty());
    let directory = PathBuf::from(directory.unwrap_or_else(|| "./_artifacts".into()));
    let now = Timestamp::now();
    let path = directory.join(format!("EtcdAPI_benchmark_{}_{now:.0}.json", section.name));
    let written = std::fs::create_dir_all(&directory)
        .and_then(|()| std::fs::write(&path, format!("{:#}", document(section))));
    match written {
        Ok(()) => Ok(format!("Successfully created a JSON perf report at {}\n", path.display())),
        Err(error) => Err(fail(format!("{}: {}", path.display(), go::error_text(&error)))),
    }
}

fn document(section: &Section) -> serde_json::Value {
    let millis = |percent| {
        let seconds = section.tally.latencies.percentile(percent).unwrap_or(0.0);
        (seconds * 1e7).round() / 1e4
    };
    json!({
        "version": "v1",
        "dataItems": [{
            "data": { "Perc50": millis(50.0), "Perc90": millis(90.0), "Perc99": millis(99.0) },
            "labels": { "Operation": section.name.to_uppercase() },
            "unit": "ms",
        }],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::Tally;
    use std::time::{Duration, SystemTime};

    #[test]
    fn percentiles_are_in_milliseconds() {
        let mut tally = Tally::default();
        for millis in 1..=100 {
            tally.add(Duration::ZERO, Duration::from_micros(1000 * millis));
        }
        let section = Section::new("put", tally, SystemTime::now(), Duration::from_secs(1));
        let item = &document(&section)["dataItems"][0];
        assert_eq!(item["labels"]["Operation"], "PUT");
        let median = item["data"]["Perc50"].as_f64().unwrap();
        assert!((median / 51.0 - 1.0).abs() < 0.005, "{median}");
    }
}
