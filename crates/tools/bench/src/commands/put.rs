//! `put`: writes keys.

use std::time::{Duration, Instant};

use base::{Rng, go};
use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use tonic::Status;

use super::{KEY_SIZE, KEY_SPACE, RATE, SEQUENTIAL, TOTAL, VALUE_SIZE, count, int, limits, rng};
use crate::client;
use crate::endpoint::Endpoint;
use crate::global::{Settings, rpc_failure};
use crate::load::{Load, run};
use crate::report::{Section, note, show};
use crate::template::{Template, key_space, value};

pub(crate) static PUT: Command = Command {
    name: "put",
    short: "Measure puts",
    example: "{tool} put --clients 100 --total 100000 --key-space-size 10000 --val-size 256",
    flags: &[
        KEY_SIZE,
        VALUE_SIZE,
        RATE,
        TOTAL,
        KEY_SPACE,
        SEQUENTIAL,
        Flag::duration(
            "compact-interval",
            "0",
            "Compact this often during the run; leave at 0 if the server compacts by itself",
        ),
        int("compact-index-delta", "1000", "Revisions of history that each compaction keeps"),
        Flag::bool("check-hashkv", "After the run, time a hash of the keys and print it"),
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(put(call))),
    ..Command::EMPTY
};

async fn put(call: &mut Call) -> Outcome {
    let values = &call.values;
    let (space, key_size) = key_space(values.int("key-space-size"), values.int("key-size"))?;
    let mut rng = rng();
    let template = Template::put(key_size, &value(values.int("val-size"), &mut rng)?);
    let is_sequential = values.bool("sequential-keys");
    let load = Load::of(rpc::kv::PUT.path(), limits(values)?);
    let settings = Settings::of(call).await?;

    let (interval, delta) =
        (values.duration("compact-interval"), count(values, "compact-index-delta")?);
    let compaction = (!interval.is_zero()).then(|| {
        let endpoint = settings.endpoints[0].clone();
        tokio::task::spawn_local(async move { compact(&endpoint, interval, delta).await })
    });
    let measured = run(&settings, load, |_| {
        let (template, mut rng) = (template.clone(), Rng::new(rng.next_u64()));
        client::single(move |turn, message| {
            template.write([if is_sequential { turn % space } else { rng.below(space) }], message);
            client::Call::SEND
        })
    })
    .await?;
    if let Some(compaction) = compaction {
        compaction.abort();
    }
    show(call, &[Section::only("put", measured).spaced()])?;
    if values.bool("check-hashkv") {
        let summary = hash(&settings.endpoints[0]).await.map_err(rpc_failure)?;
        note(call, &summary)?;
    }
    Ok(())
}

/// Compacts the history every `interval`, and prints failures to stderr.
async fn compact(endpoint: &Endpoint, interval: Duration, delta: u64) {
    loop {
        tokio::time::sleep(interval).await;
        if let Err(status) = compact_once(endpoint, delta.cast_signed()).await {
            cli::output::report(format!("compaction: {}", status.message()));
        }
    }
}

async fn compact_once(endpoint: &Endpoint, delta: i64) -> Result<(), Status> {
    let client = endpoint.client()?;
    let range = pb::RangeRequest { key: "foo".into(), ..Default::default() };
    let response = client.unary(&rpc::kv::RANGE, &range).await?;
    let revision = (response.header.map_or(0, |header| header.revision) - delta).max(0);
    let request = pb::CompactionRequest { revision, physical: false };
    client.unary(&rpc::kv::COMPACT, &request).await.map(drop)
}

/// Asks the member for the hash of its keys, and formats the result with the time it took.
async fn hash(endpoint: &Endpoint) -> Result<String, Status> {
    let began = Instant::now();
    let client = endpoint.client()?;
    let request = pb::HashKvRequest::default();
    let hash = client.unary(&rpc::maintenance::HASH_KV, &request).await?.hash;
    let status = client.unary(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await?;
    let (host, took) = (&endpoint.target.endpoint, go::format_duration(began.elapsed()));
    Ok(format!(
        "HashKV Summary:\n\tHashKV: {hash}\n\tEndpoint: {host}\n\tTime taken to get hashkv: \
         {took}\n\tDB size: {}",
        go::human_bytes(status.db_size.cast_unsigned())
    ))
}
