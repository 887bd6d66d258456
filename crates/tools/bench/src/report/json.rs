//! Formats all measurements of a command as one JSON object.

use std::time::SystemTime;

use serde_json::{Map, Value, json};

use super::{PERCENTS, Section};

/// The JSON object for a command, on a single line.
pub(super) fn object(command: &str, sections: &[Section]) -> String {
    let results: Vec<Value> = sections.iter().map(section).collect();
    format!("{}\n", json!({ "command": command, "results": results }))
}

fn section(section: &Section) -> Value {
    let tally = &section.tally;
    let latencies = &tally.latencies;
    let percentiles: Map<String, Value> = PERCENTS
        .iter()
        .filter_map(|percent| Some((percent.to_string(), latencies.percentile(*percent)?.into())))
        .collect();
    let began = section.began.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let samples: Vec<Value> = tally
        .seconds
        .iter()
        .map(|second| {
            json!({
                "requests": second.count,
                "fastest": second.min.as_secs_f64(),
                "average": second.average().as_secs_f64(),
                "slowest": second.max.as_secs_f64(),
            })
        })
        .collect();
    json!({
        "name": section.name,
        "began": began.as_secs_f64(),
        "total_seconds": section.total.as_secs_f64(),
        "requests": latencies.count(),
        "requests_per_second": section.rate(),
        "failed": tally.failed(),
        "errors": tally.errors,
        "latency_seconds": {
            "fastest": latencies.fastest(),
            "average": latencies.average(),
            "slowest": latencies.slowest(),
            "deviation": latencies.deviation(),
            "percentiles": percentiles,
        },
        "seconds": samples,
    })
}
