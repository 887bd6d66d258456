//! `watch`: creates watchers, then writes their keys and counts the events.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};
use proto::etcdserverpb as pb;
use tonic::Status;

use super::tasks::{Context, Tasks, create_each};
use super::{KEY_SPACE, PUT_TOTAL, SEQUENTIAL, STREAMS, count, int, rng};
use crate::client;
use crate::global::Settings;
use crate::load::{Load, run};
use crate::pace::Limits;
use crate::report::{Section, show};
use crate::tally::Tally;
use crate::template::{key, key_space};

pub(crate) static WATCH: Command = Command {
    name: "watch",
    short: "Measure the creation of watchers and the delivery of their events",
    long: "\
Measure the creation of watchers and the delivery of their events.

First creates --streams times --watch-per-stream watchers, spread evenly over the watched keys.
Then writes those keys in turn. The latency of an event is measured from when its put was sent.",
    example: "{tool} watch --streams 10 --watch-per-stream 100 --put-total 1000 --put-rate 100",
    flags: &[
        STREAMS,
        int("watch-per-stream", "100", "Watchers on each stream"),
        int("watched-key-total", "1", "Number of keys to draw from the key space and watch"),
        Flag::int("put-rate", "Puts a second; 0 is unlimited"),
        PUT_TOTAL,
        int("key-size", "32", "Size of each key in bytes"),
        KEY_SPACE,
        SEQUENTIAL,
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(watch(call))),
    ..Command::EMPTY
};

async fn watch(call: &mut Call) -> Outcome {
    let plan = Arc::new(Plan::of(&call.values)?);
    let rate = count(&call.values, "put-rate")?;
    let settings = Settings::of(call).await?;
    let (epoch, began) = (Instant::now(), SystemTime::now());
    let tasks = Arc::clone(&plan);
    let mut tasks = Tasks::start(&settings, plan.streams, move |context| {
        watch_keys(context, Arc::clone(&tasks), epoch)
    })?;
    let created = tasks.all().await?;
    let made = Section::new("watch-make", created, began, epoch.elapsed());

    let (put_began, put_epoch) = (SystemTime::now(), Instant::now());
    let load = Load::of(rpc::kv::PUT.path(), Limits::of(plan.puts, rate));
    let measured = run(&settings, load, |_| timed_puts(plan.keys.clone(), epoch)).await?;
    measured.check("put")?;
    let events = tasks.all().await?;
    let put = Section::new("watch-put", events, put_began, put_epoch.elapsed());
    show(
        call,
        &[made.headed("Watch creation summary:\n"), put.headed("Watch events received summary:\n")],
    )
}

/// The watchers and puts of a run, from the flags.
struct Plan {
    streams: usize,
    watchers_per_stream: usize,
    keys: Arc<[Bytes]>,
    puts: u64,
}

impl Plan {
    fn of(values: &Values) -> Outcome<Plan> {
        let (space, size) = key_space(values.int("key-space-size"), values.int("key-size"))?;
        let mut rng = rng();
        let is_sequential = values.bool("sequential-keys");
        let numbers = (0..count(values, "watched-key-total")?)
            .map(|index| if is_sequential { index % space } else { rng.below(space) });
        let keys: Arc<[Bytes]> = numbers.map(|number| key(number, size).into()).collect();
        if keys.is_empty() {
            return Err(fail("expected positive --watched-key-total, got (0)"));
        }
        Ok(Plan {
            streams: count(values, "streams")? as usize,
            watchers_per_stream: count(values, "watch-per-stream")? as usize,
            keys,
            puts: count(values, "put-total")?,
        })
    }

    /// The key of each watcher on a stream.
    fn watched(&self, stream: usize) -> impl Iterator<Item = &Bytes> {
        let first = stream * self.watchers_per_stream;
        (first..first + self.watchers_per_stream).map(|index| &self.keys[index % self.keys.len()])
    }

    /// The number of events that a stream will receive.
    fn events(&self, stream: usize) -> u64 {
        let count = self.keys.len() as u64;
        let mut puts: HashMap<&Bytes, u64> = HashMap::new();
        for (index, key) in self.keys.iter().enumerate() {
            let is_more = (index as u64) < self.puts % count;
            *puts.entry(key).or_default() += self.puts / count + u64::from(is_more);
        }
        self.watched(stream).map(|key| puts[key]).sum()
    }
}

/// Runs one stream. Reports the latencies of creating its watchers, and then those of its events.
async fn watch_keys(context: Context, plan: Arc<Plan>, epoch: Instant) -> Result<(), Status> {
    let create = |key: &Bytes| pb::WatchCreateRequest { key: key.clone(), ..Default::default() };
    let creates = plan.watched(context.number).map(create).collect();
    let mut tally = Tally::default();
    let watchers = create_each(&context, creates, |began, took| tally.add(began - epoch, took));
    let watchers = watchers.await?;
    context.report(tally);

    let mut tally = Tally::default();
    let mut missing = plan.events(context.number);
    if let Some(mut watchers) = watchers {
        while missing > 0 {
            let response = watchers.next().await?;
            let now = epoch.elapsed();
            for event in &response.events {
                let value = event.kv.as_ref().map_or(&[][..], |kv| &kv.value);
                // A value written by another program has no valid timestamp, and counts with zero
                // latency.
                let sent = sent_at(value).filter(|sent| *sent <= now).unwrap_or(now);
                tally.add(sent, now.saturating_sub(sent));
            }
            missing = missing.saturating_sub(response.events.len() as u64);
        }
    }
    context.report(tally);
    Ok(())
}

/// Decodes a value of [`timed_puts`]: its send time, relative to the epoch of the run.
fn sent_at(value: &[u8]) -> Option<Duration> {
    Some(Duration::from_nanos(u64::from_be_bytes(*value.first_chunk()?)))
}

/// Generates puts whose value is the time at which they are sent.
fn timed_puts(keys: Arc<[Bytes]>, epoch: Instant) -> Box<dyn client::Work> {
    client::single(move |turn, message| {
        let nanos = epoch.elapsed().as_nanos() as u64;
        let key = keys[turn as usize % keys.len()].clone();
        let value = Bytes::copy_from_slice(&nanos.to_be_bytes());
        let put = pb::PutRequest { key, value, ..Default::default() };
        // Encoding into a `Vec` cannot fail.
        let _ = prost::Message::encode(&put, message);
        client::Call::SEND
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stream_knows_how_many_events_there_are() {
        let keys = [0, 1, 0].map(|number| Bytes::from(key(number, 4)));
        let plan =
            Plan { streams: 2, watchers_per_stream: 2, keys: keys.into_iter().collect(), puts: 7 };
        // The first key gets 3 + 2 puts, and the second key gets 2.
        assert_eq!((plan.events(0), plan.events(1)), (5 + 2, 5 + 5));
    }
}
