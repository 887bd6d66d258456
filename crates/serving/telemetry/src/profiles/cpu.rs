//! CPU profiles.
//!
//! A CPU-time timer interrupts the running thread and records its stack. The symbols are resolved
//! afterwards on the blocking pool, because that takes about a second of CPU time.

use std::time::Duration;

use grpc::Body;
use grpc::plain::Query;
use http::Response;
use pprof::{Frames, ProfilerGuard, Report, UnresolvedReport};
use tokio::sync::Semaphore;

use super::flame::Graph;
use super::profile::{Builder, Symbol};
use super::{Error, OCTETS, SVG, attachment, blocking};

/// Samples per second of CPU time. It is 99 rather than 100 so that sampling does not run in
/// lockstep with periodic tasks.
const FREQUENCY: i32 = 99;

/// The name prefixes of the functions that record a stack sample.
const RECORDERS: [&str; 4] = ["backtrace::", "<backtrace::", "pprof::", "<pprof::"];

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The default duration of a CPU profile, in seconds.
const SECONDS_DEFAULT: u64 = 30;

/// The maximum duration of a CPU profile, in seconds.
pub(super) const SECONDS_MAX: u64 = 300;

/// Allows one CPU profile at a time, because the process has only one profiling timer.
static PERMIT: Semaphore = Semaphore::const_new(1);

/// Serves a CPU profile in the format of `go tool pprof`.
pub(super) async fn profile(query: &Query) -> Result<Response<Body>, Error> {
    Ok(attachment(OCTETS, "profile", take(query, encode).await?))
}

/// Serves a CPU profile as an SVG flame graph.
pub(super) async fn flamegraph(query: &Query) -> Result<Response<Body>, Error> {
    let svg = take(query, draw).await?.ok_or(Error::NoSamples)?;
    let mut response = attachment(SVG, "flamegraph.svg", svg.into_bytes());
    // Without this header, browsers display the image instead of saving it.
    response.headers_mut().remove(http::header::CONTENT_DISPOSITION);
    Ok(response)
}

/// Parses the `seconds` parameter as Go does: anything but a positive number selects the default.
fn seconds(query: &Query) -> Result<u64, Error> {
    match query.first("seconds").and_then(|text| text.parse::<i64>().ok()) {
        Some(seconds @ 1..) if seconds.unsigned_abs() > SECONDS_MAX => Err(Error::TooLong),
        Some(seconds @ 1..) => Ok(seconds.unsigned_abs()),
        _ => Ok(SECONDS_DEFAULT),
    }
}

/// A CPU profile that is being recorded. Only one can exist per process.
pub struct Recording(ProfilerGuard<'static>);

impl Recording {
    /// Starts sampling.
    pub fn begin() -> Result<Self, Error> {
        Ok(Self(ProfilerGuard::new(FREQUENCY)?))
    }

    fn end(self) -> Result<Report, Error> {
        let stacks = self.0.report().build_unresolved();
        // Stop the timer first, so that symbol resolution does not appear in the profile.
        drop(self);
        let UnresolvedReport { data, timing } = stacks?;
        let named = |(stack, count)| (without_recorder(Frames::from(stack)), count);
        let data = data.into_iter().map(named).collect();
        // Free the cached debug information, which is many times the normal memory usage.
        backtrace::clear_symbol_cache();
        Ok(Report { data, timing })
    }

    /// Stops sampling, and returns the profile in the format of `go tool pprof`.
    pub fn finish(self) -> Result<Vec<u8>, Error> {
        self.end().map(encode)
    }
}

/// Removes the profiler's own frames from the top of a stack. The `pprof` crate leaves them in
/// unless the compiler inlined them.
fn without_recorder(mut stack: Frames) -> Frames {
    let is_recorder = |frame: &Vec<pprof::Symbol>| {
        frame.iter().all(|symbol| RECORDERS.iter().any(|name| symbol.name().starts_with(name)))
    };
    let own = stack.frames.iter().take_while(|frame| is_recorder(frame)).count();
    stack.frames.drain(..own);
    stack
}

/// Records a CPU profile and passes it to `convert`. Recording stops early if the client
/// disconnects.
async fn take<T: Send + 'static>(
    query: &Query,
    convert: impl FnOnce(Report) -> T + Send + 'static,
) -> Result<T, Error> {
    let seconds = seconds(query)?;
    let _permit = PERMIT.try_acquire().map_err(|_| Error::CpuBusy)?;
    logging::info("taking a CPU profile").field("seconds", &seconds).emit();
    let recording = blocking(Recording::begin).await?;
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    blocking(move || recording.end().map(convert)).await
}

fn encode(report: Report) -> Vec<u8> {
    let Report { data, timing } = report;
    let time = ("cpu", "nanoseconds");
    let period = NANOS_PER_SECOND / i64::from(timing.frequency.max(1));
    let kinds = [("samples", "count"), time];
    let mut builder = Builder::new(timing.start_time, timing.duration, &kinds).period(time, period);
    for (stack, count) in &data {
        let symbols: Vec<Vec<Symbol>> =
            stack.frames.iter().map(|frame| frame.iter().map(symbol).collect()).collect();
        let count = i64::try_from(*count).unwrap_or_default();
        let values = vec![count, count.saturating_mul(period)];
        builder.add(&symbols, values, Some(&stack.thread_name_or_id()));
    }
    builder.finish()
}

fn symbol(of: &pprof::Symbol) -> Symbol {
    Symbol {
        name: of.name(),
        system_name: of.sys_name().into_owned(),
        file: of.filename().into_owned(),
        line: of.lineno(),
    }
}

fn draw(report: Report) -> Option<String> {
    let mut graph = Graph::default();
    for (stack, count) in &report.data {
        // Samples list the innermost function first, also among the functions inlined in a frame.
        let outwards = stack.frames.iter().flatten().map(pprof::Symbol::name);
        let mut names: Vec<String> = outwards.collect();
        names.push(stack.thread_name_or_id());
        graph.add(names.into_iter().rev(), u64::try_from(*count).unwrap_or_default());
    }
    graph.draw()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[inline(never)]
    fn busy_work() -> u64 {
        (0..1_000_000_u64).fold(1, |sum, number| std::hint::black_box(sum ^ number))
    }

    #[test]
    fn a_stack_begins_with_the_interrupted_function() {
        let recording = Recording::begin().unwrap();
        let begun = std::time::Instant::now();
        while begun.elapsed() < Duration::from_millis(300) {
            busy_work();
        }
        let report = recording.end().unwrap();
        let functions = |stack: &Frames| -> Vec<String> {
            stack.frames.iter().flatten().map(pprof::Symbol::name).collect()
        };
        let stacks: Vec<_> = report.data.keys().map(functions).collect();
        assert!(stacks.iter().flatten().any(|name| name.contains("busy_work")), "{stacks:?}");
        let recorder = |name: &String| RECORDERS.iter().any(|of| name.starts_with(of));
        assert!(!stacks.iter().filter_map(|stack| stack.first()).any(recorder), "{stacks:?}");
    }

    #[test]
    fn the_duration_is_parsed_as_in_go_and_limited() {
        let read = |text: &str| seconds(&Query::of(Some(text)));
        for (text, expected) in
            [("", 30), ("seconds=5", 5), ("seconds=0", 30), ("seconds=-1", 30), ("seconds=x", 30)]
        {
            assert_eq!(read(text).ok(), Some(expected), "{text}");
        }
        assert_eq!(read("seconds=300").ok(), Some(300));
        assert!(matches!(read("seconds=301"), Err(Error::TooLong)));
    }
}
