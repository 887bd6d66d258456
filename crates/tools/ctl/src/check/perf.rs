//! `check perf`: checks that a cluster sustains a fixed write rate with low, steady latency.

use std::time::Duration;

use cli::command::{Args, Call, Command};
use cli::failure::{Failure, Outcome};
use cli::flag::Flag;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::report::Report;
use super::{
    AUTO_COMPACT, AUTO_DEFRAG, CLEANUP_TIME_MAX, INTERRUPTED, Puts, begin, bounded,
    compact_and_defragment, connect_all, failed, plan, print_line, remove, report_errors,
    wait_for_load, work,
};
use crate::client::Client;
use crate::global;
use crate::session::Interrupts;
use cli::bar::{Bar, Unit};

/// The duration of the load.
const SECONDS: u64 = 60;
const KEY_BYTES: usize = 256;
const VALUE_BYTES: usize = 1024;
/// The producer catches up on at most this much delay, or on one interval if that is longer. Timers
/// have millisecond resolution, so at high rates several puts are always due at once.
const LATENESS_MAX: Duration = Duration::from_millis(3);
/// How long puts still in flight at the end of the load may take before they count as errors.
const LAST_PUT_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) static PERF: Command = Command {
    name: "perf",
    usage: "[options]",
    short: "Write at a fixed rate for 60 seconds, and report PASS or FAIL",
    example: "{tool} check perf --load m",
    flags: &[
        Flag::text("load", "s", "Puts per second: s (150), m (1,000), l (8,000) or xl (15,000)")
            .one_of(&["small", "medium", "large", "xLarge"]),
        Flag::text(
            "prefix",
            "/etcdctl-check-perf/",
            "Write the test keys under this unused prefix",
        ),
        AUTO_COMPACT,
        AUTO_DEFRAG,
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The puts per second and the number of clients for each load size.
const PLANS: [(u64, usize); 4] = [(150, 50), (1000, 200), (8000, 500), (15_000, 1000)];

async fn run(call: &mut Call) -> Outcome {
    let (rate, clients) = plan(call, PLANS)?;
    let prefix = call.values.text("prefix").to_owned();
    let settings = global::settings(call)?;
    let deadline = Instant::now() + Duration::from_secs(SECONDS);
    // The deadline of the load also bounds the check for existing keys.
    drop(begin(&settings, &prefix, Some(deadline), "'").await?);
    // This client has no deadline, because each cleanup step has its own timeout.
    let last = Client::connect_unbounded(&settings).await?;
    let connected = connect_all(&settings, clients, Some(deadline + LAST_PUT_TIME_MAX)).await?;

    let bar = Bar::start(SECONDS, Unit::Pieces);
    let second = bar.clone();
    let seconds = tokio::task::spawn_local(async move {
        for _ in 0..SECONDS {
            sleep(Duration::from_secs(1)).await;
            second.add(1);
        }
    });
    let mut interrupts = Interrupts::new()?;
    let (sender, queue) = mpsc::channel(clients);
    let puts = Puts::new(&prefix, KEY_BYTES, VALUE_BYTES);
    let producer = tokio::task::spawn_local(async move {
        // Stop at the deadline even if the producer is blocked on a full queue.
        let _ = timeout_at(deadline, produce(puts, rate, sender)).await;
    });
    let work = work(connected, queue, None);
    let (report, is_interrupted) = wait_for_load(work, producer, &mut interrupts).await?;
    if is_interrupted {
        seconds.abort();
    }
    let _ = seconds.await;
    bar.finish();
    // A signal during the cleanup aborts the cleanup.
    tokio::select! {
        judged = conclude(call, &settings, &last, &prefix, &report, rate) => judged,
        () = interrupts.next() => Err(Failure::silent(INTERRUPTED)),
    }
}

/// Deletes the keys and prints the verdict.
async fn conclude(
    call: &Call,
    settings: &global::Settings,
    client: &Client,
    prefix: &str,
    report: &Report,
    rate: u64,
) -> Outcome {
    let removed = bounded(CLEANUP_TIME_MAX, remove(client, prefix)).await;
    if let Err(error) = &removed {
        print_line(format!("FAIL: Cleanup failed during key deletion: ERROR({error})"))?;
    }
    let are_keys_left = removed.is_err();
    compact_and_defragment(call, settings, client, removed.ok()).await?;
    let has_errors = report_errors(report)? || are_keys_left;
    let (lines, passed) = report.judge(rate);
    for line in lines {
        print_line(line)?;
    }
    if has_errors || !passed {
        print_line("FAIL")?;
        return Err(failed());
    }
    print_line("PASS")
}

/// Queues `rate` puts per second.
async fn produce(mut puts: Puts, rate: u64, queue: mpsc::Sender<proto::etcdserverpb::PutRequest>) {
    let mut limiter = RateLimiter::new(Instant::now(), rate);
    loop {
        sleep_until(limiter.due).await;
        while limiter.take(Instant::now()) {
            if queue.send(puts.next()).await.is_err() {
                return;
            }
        }
    }
}

/// Schedules puts at a fixed interval.
struct RateLimiter {
    due: Instant,
    interval: Duration,
}

impl RateLimiter {
    fn new(now: Instant, rate: u64) -> RateLimiter {
        RateLimiter { due: now, interval: Duration::from_nanos(1_000_000_000 / rate) }
    }

    /// Returns whether a put is due at `now`, and if so schedules the next put.
    fn take(&mut self, now: Instant) -> bool {
        if self.due > now {
            return false;
        }
        let lateness = LATENESS_MAX.max(self.interval);
        self.due = self.due.max(now.checked_sub(lateness).unwrap_or(now)) + self.interval;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limiter_keeps_the_rate_and_skips_long_delays() {
        let start = Instant::now();
        let count = |limiter: &mut RateLimiter, millis: u64| {
            let now = start + Duration::from_millis(millis);
            std::iter::repeat_with(|| limiter.take(now)).take_while(|due| *due).count()
        };
        let mut limiter = RateLimiter::new(start, 1000);
        // One put is due per millisecond, and the limiter catches up on a delay of 2 ms.
        assert_eq!([0, 1, 2, 5].map(|at| count(&mut limiter, at)), [1, 1, 1, 3]);
        // The limiter does not catch up on a delay of one second.
        assert_eq!(count(&mut limiter, 1005), 4);
        let mut fast = RateLimiter::new(start, 15_000);
        let all: usize = (1..=1000).map(|at| count(&mut fast, at)).sum();
        assert!((14_990..=15_010).contains(&all), "{all}");
    }
}
