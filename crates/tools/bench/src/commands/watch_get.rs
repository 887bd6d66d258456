//! `watch-get`: reads a key while many watchers catch up with old events.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use prost::Message;
use proto::etcdserverpb as pb;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Status;

use super::tasks::{Context, Tasks, Watchers};
use super::{count, int};
use crate::client;
use crate::endpoint::Endpoint;
use crate::global::{Settings, rpc_failure};
use crate::load::{Load, run};
use crate::pace::Limits;
use crate::report::{Section, show};
use crate::tally::Tally;

pub(crate) static WATCH_GET: Command = Command {
    name: "watch-get",
    short: "Measure serializable reads while many watchers catch up with old events",
    example: "{tool} watch-get --watchers 10000 --streams 10",
    flags: &[
        int("watchers", "10000", "Number of watchers across all streams"),
        int("streams", "1", "Number of watch streams"),
        int("events", "8", "Old events that each watcher has to catch up with"),
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(watch_get(call))),
    ..Command::EMPTY
};

const KEY: &[u8] = b"watchkey";

/// How long to wait for the first get if the watchers have already caught up.
const FIRST_GET_MAX: Duration = Duration::from_secs(1);

async fn watch_get(call: &mut Call) -> Outcome {
    let values = &call.values;
    let watchers = count(values, "watchers")? as usize;
    let streams = (count(values, "streams")? as usize).clamp(1, watchers.max(1));
    let events = count(values, "events")?;
    let mut settings = Settings::of(call).await?;
    let start_revision = write_events(&settings.endpoints[0], events).await.map_err(rpc_failure)?;

    let mut tasks = Tasks::start(&settings, streams, move |context: Context| async move {
        let count = (context.number..watchers).step_by(streams).len();
        let key = KEY.into();
        let create = pb::WatchCreateRequest { key, start_revision, ..Default::default() };
        let mut watchers = Watchers::open(&context, vec![create; count]).await?;
        let mut missing = count as u64 * events;
        while missing > 0 {
            missing = missing.saturating_sub(watchers.next().await?.events.len() as u64);
        }
        context.report(Tally::default());
        Ok(())
    })?;

    (settings.clients, settings.connections) = (1, 1);
    let limits = Limits::default();
    let stop = limits.stop.clone();
    let load = Load::of(rpc::kv::RANGE.path(), limits);
    let range = pb::RangeRequest { key: "abc".into(), serializable: true, ..Default::default() };
    let answered = Arc::new(Notify::new());
    let gets = run(&settings, load, |_| {
        let (encoded, answered) = (range.encode_to_vec(), Arc::clone(&answered));
        client::single(move |turn, message| {
            // The only client starts its second turn when the first response has arrived.
            if turn > 0 {
                answered.notify_one();
            }
            message.extend_from_slice(&encoded);
            client::Call::SEND
        })
    });
    let watched = async {
        let watched = tasks.all().await;
        // A few watchers may catch up before the get client has connected. Wait for one get, so
        // that the report is not empty.
        drop(timeout(FIRST_GET_MAX, answered.notified()).await);
        stop.store(true, Ordering::Relaxed);
        watched
    };
    let (measured, watched) = tokio::join!(gets, watched);
    watched?;
    show(call, &[Section::only("watch-get", measured?).headed("Get during watch summary:\n")])
}

/// Writes the watched key `count` times, and returns the revision of the first write.
async fn write_events(endpoint: &Endpoint, count: u64) -> Result<i64, Status> {
    let client = endpoint.client()?;
    let mut first = 0;
    for number in 0..count {
        let (key, value) = (KEY.into(), number.to_string().into());
        let put = pb::PutRequest { key, value, ..Default::default() };
        let header = client.unary(&rpc::kv::PUT, &put).await?.header;
        if number == 0 {
            first = header.map_or(0, |header| header.revision);
        }
    }
    Ok(first)
}
