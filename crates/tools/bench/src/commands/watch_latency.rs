//! `watch-latency`: measures the delay between a put's response and its watch events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use prost::Message;
use proto::etcdserverpb as pb;
use tonic::Status;

use super::tasks::{Context, Tasks, create_each};
use super::{PUT_TOTAL, STREAMS, count, int, rng};
use crate::client;
use crate::global::Settings;
use crate::load::{Load, run};
use crate::pace::Limits;
use crate::report::{Section, show};
use crate::tally::Tally;
use crate::template::value;

pub(crate) static WATCH_LATENCY: Command = Command {
    name: "watch-latency",
    short: "Measure the delay between a put's response and its watch events",
    example: "{tool} watch-latency --streams 10 --watchers-per-stream 100 --put-rate 100",
    flags: &[
        STREAMS,
        int("watchers-per-stream", "10", "Watchers on each stream"),
        Flag::bool("prevkv", "Include the previous value in each event"),
        PUT_TOTAL,
        int("put-rate", "100", "Puts a second; 0 is unlimited"),
        int("key-size", "32", "Size of the watched key in bytes"),
        int("val-size", "32", "Size of each value in bytes"),
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(watch_latency(call))),
    ..Command::EMPTY
};

async fn watch_latency(call: &mut Call) -> Outcome {
    let values = &call.values;
    let mut rng = rng();
    let key = value(values.int("key-size"), &mut rng)?;
    let value = value(values.int("val-size"), &mut rng)?;
    let put = pb::PutRequest { key: key.clone().into(), value: value.into(), ..Default::default() };
    let (puts, rate) = (count(values, "put-total")?, count(values, "put-rate")?);
    let create = pb::WatchCreateRequest {
        key: key.into(),
        prev_kv: values.bool("prevkv"),
        ..Default::default()
    };
    let creates = vec![create; count(values, "watchers-per-stream")? as usize];
    let streams = count(values, "streams")? as usize;
    let mut settings = Settings::of(call).await?;

    let ends = Arc::new(Ends {
        epoch: Instant::now(),
        nanos: (0..puts).map(|_| AtomicU64::new(0)).collect(),
    });
    let known = Arc::clone(&ends);
    let mut tasks = Tasks::start(&settings, streams, move |context| {
        watch_key(context, creates.clone(), Arc::clone(&known))
    })?;
    tasks.all().await?;
    let (began, start) = (SystemTime::now(), Instant::now());
    // A single client writes, regardless of `--clients`.
    (settings.clients, settings.connections) = (1, 1);
    let load = Load::of(rpc::kv::PUT.path(), Limits::of(puts, rate));
    let work = |_: &_| -> Box<dyn client::Work> {
        Box::new(Puts { message: put.encode_to_vec(), ends: Arc::clone(&ends), turn: 0 })
    };
    let measured = run(&settings, load, work).await?;
    measured.check("put")?;
    let events = tasks.all().await?;
    let watch = Section::new("watch-latency-watch", events, began, start.elapsed());
    show(
        call,
        &[
            Section::only("watch-latency-put", measured).headed("\nPut summary:\n"),
            watch.headed("\nWatch events summary:\n"),
        ],
    )
}

/// The time at which each put's response arrived, in nanoseconds since `epoch`; 0 until it arrives.
struct Ends {
    epoch: Instant,
    nanos: Vec<AtomicU64>,
}

/// Runs one stream. Reports once when its watchers exist, and then the latencies of their events.
/// An event that arrives before the put's response counts with zero latency.
async fn watch_key(
    context: Context,
    creates: Vec<pb::WatchCreateRequest>,
    ends: Arc<Ends>,
) -> Result<(), Status> {
    let count = creates.len();
    let watchers = create_each(&context, creates, |_, _| ()).await?;
    context.report(Tally::default());
    let mut tally = Tally::default();
    // The number of events that each watcher has received, which is the index of its next put.
    let mut next = std::collections::HashMap::<i64, usize>::new();
    let mut missing = count * ends.nanos.len();
    if let Some(mut watchers) = watchers {
        while missing > 0 {
            let response = watchers.next().await?;
            let now = ends.epoch.elapsed();
            let next = next.entry(response.watch_id).or_default();
            for _ in &response.events {
                let nanos = ends.nanos.get(*next).map_or(0, |end| end.load(Ordering::Acquire));
                let end = if nanos == 0 { now } else { Duration::from_nanos(nanos) };
                tally.add(end, now.saturating_sub(end));
                *next += 1;
            }
            missing = missing.saturating_sub(response.events.len());
        }
    }
    context.report(tally);
    Ok(())
}

/// Repeats one put, and records when each response arrives.
struct Puts {
    message: Vec<u8>,
    ends: Arc<Ends>,
    turn: u64,
}

impl client::Work for Puts {
    fn begin(&mut self, _: usize, turn: u64, message: &mut Vec<u8>) -> client::Call {
        self.turn = turn;
        message.extend_from_slice(&self.message);
        client::Call::READ
    }

    fn proceed(&mut self, _: usize, _: &[u8], _: &mut Vec<u8>) -> client::Next {
        let nanos = self.ends.epoch.elapsed().as_nanos() as u64;
        self.ends.nanos[self.turn as usize].store(nanos, Ordering::Release);
        Ok(None)
    }
}
