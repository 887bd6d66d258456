//! `stm`: transactions that read keys, write some of them, and retry after a conflict.
//!
//! *Contract.* `client/v3/concurrency/stm.go` of etcd v3.7. The STM of the crate `recipes` is not
//! used, because its exactly-once guarantee costs extra work that etcd's tool does not measure. Its
//! lock is used.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use base::Rng;
use bytes::Bytes;
use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::{mvccpb, v3lockpb};
use quorate_recipes::{Lock, Session};
use tonic::Status;

use super::range::misused;
use super::tasks::{Context, Tasks};
use super::{RATE, VALUE_SIZE, count, int, limits, rng};
use crate::global::{Settings, text_of};
use crate::pace::Pace;
use crate::report::{Section, show};
use crate::tally::Tally;
use crate::template::{key, value};

pub(crate) static STM: Command = Command {
    name: "stm",
    short: "Measure read-modify-write transactions that retry after a conflict",
    example: "{tool} stm --clients 10 --keys 100 --keys-per-txn 4 --isolation s",
    flags: &[
        Flag::text(
            "isolation",
            "r",
            "Isolation level: c (read committed), r (repeatable read), s (serializable), ss \
             (serializable snapshot)",
        ),
        int("keys", "1", "Number of distinct keys to choose from"),
        int("total", "10000", "Number of transactions to complete"),
        int("keys-per-txn", "1", "Keys that each transaction reads"),
        int("txn-wr-percent", "50", "Share of those keys that it also writes, in percent"),
        Flag::text(
            "stm-locker",
            "stm",
            "Lock around each transaction: stm (none), lock-client (client-side recipe), lock-rpc \
             (the server's Lock service)",
        ),
        VALUE_SIZE,
        RATE,
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(stm(call))),
    ..Command::EMPTY
};

/// The size of each key.
const KEY_BYTES: usize = 16;
const LOCK: &str = "stmlock";
/// The TTL of the session that holds the lock.
const TTL: Duration = Duration::from_secs(60);

async fn stm(call: &mut Call) -> Outcome {
    let plan = Arc::new(Plan::of(call)?);
    let limits = limits(&call.values)?;
    let settings = Settings::of(call).await?;
    let (began, start) = (SystemTime::now(), Instant::now());
    let pace = Arc::new(Pace::new(limits));
    let seed = rng().next_u64();
    let mut tasks = Tasks::start(&settings, settings.clients, move |context| {
        let rng = Rng::new(seed.wrapping_add(context.number as u64));
        run(context, Arc::clone(&plan), Arc::clone(&pace), rng)
    })?;
    let tally = tasks.all().await?;
    show(call, &[Section::new("stm", tally, began, start.elapsed())])
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Isolation {
    ReadCommitted,
    RepeatableReads,
    Serializable,
    Snapshot,
}

#[derive(Clone, Copy)]
enum Locker {
    None,
    Client,
    Rpc,
}

/// The parameters of the transactions, from the flags.
struct Plan {
    isolation: Isolation,
    locker: Locker,
    keys: u64,
    keys_per_txn: u64,
    writes_per_txn: usize,
    value_size: i64,
}

impl Plan {
    fn of(call: &Call) -> Outcome<Plan> {
        let values = &call.values;
        let (keys, keys_per_txn) = (values.int("keys"), values.int("keys-per-txn"));
        if keys <= 0 {
            return Err(fail(format!("expected positive --keys, got ({keys})")));
        }
        let percent = values.int("txn-wr-percent");
        if !(0..=100).contains(&percent) {
            let reason = format!("expected [0, 100] --txn-wr-percent, got ({percent})");
            return Err(fail(reason));
        }
        if !(0..=keys).contains(&keys_per_txn) {
            return Err(fail(format!(
                "expected --keys-per-txn between 0 and {keys}, got ({keys_per_txn})"
            )));
        }
        let isolation = match values.text("isolation") {
            "c" => Isolation::ReadCommitted,
            "r" => Isolation::RepeatableReads,
            "s" => Isolation::Serializable,
            "ss" => Isolation::Snapshot,
            _ => return Err(misused(call)),
        };
        let locker = match values.text("stm-locker") {
            "stm" => Locker::None,
            "lock-client" => Locker::Client,
            "lock-rpc" => Locker::Rpc,
            other => return Err(fail(format!("unexpected stm locker {other:?}"))),
        };
        let value_size = values.int("val-size");
        value(value_size, &mut Rng::new(0))?;
        Ok(Plan {
            isolation,
            locker,
            keys: keys.cast_unsigned(),
            keys_per_txn: count(values, "keys-per-txn")?,
            writes_per_txn: (keys_per_txn * percent / 100) as usize,
            value_size,
        })
    }

    /// Picks the random keys of a transaction, and new values for the first `writes_per_txn` of
    /// them.
    fn draw(&self, rng: &mut Rng) -> (Vec<Bytes>, Vec<Bytes>) {
        let mut numbers = BTreeSet::new();
        while (numbers.len() as u64) < self.keys_per_txn {
            numbers.insert(rng.below(self.keys));
        }
        let keys = numbers.into_iter().map(|number| key(number, KEY_BYTES).into()).collect();
        let values = (0..self.writes_per_txn)
            .map(|_| value(self.value_size, rng).unwrap_or_default().into())
            .collect();
        (keys, values)
    }
}

/// Runs one client, which executes transactions one after another.
async fn run(
    context: Context,
    plan: Arc<Plan>,
    pace: Arc<Pace>,
    mut rng: Rng,
) -> Result<(), Status> {
    let client = Client { context, plan };
    let session = match client.plan.locker {
        Locker::None => None,
        Locker::Client | Locker::Rpc => {
            let Context { channel, endpoint, .. } = &client.context;
            let mut client = quorate_recipes::Client::over(channel.clone());
            if let Some(user) = &endpoint.user {
                client = client.with_user(&user.name, &user.password);
            }
            Some(Session::open(&client, TTL).await.map_err(failed)?)
        }
    };
    let mut tally = Tally::default();
    while let Some(turn) = pace.claim() {
        if let Some(due) = turn.due {
            tokio::time::sleep_until(due.into()).await;
        }
        let began = turn.due.unwrap_or_else(Instant::now);
        let (keys, values) = client.plan.draw(&mut rng);
        match client.locked(session.as_ref(), &keys, &values).await {
            Ok(()) => tally.add(began.saturating_duration_since(pace.began()), began.elapsed()),
            Err(status) => tally.fail(&text_of(&status)),
        }
    }
    if let Some(session) = session {
        session.close().await;
    }
    client.context.report(tally);
    Ok(())
}

fn failed(error: quorate_recipes::Error) -> Status {
    Status::unknown(error.to_string())
}

struct Client {
    context: Context,
    plan: Arc<Plan>,
}

type Read = (Bytes, Option<mvccpb::KeyValue>);

impl Client {
    /// Runs a transaction, under the lock that `--stm-locker` selects.
    async fn locked(
        &self,
        session: Option<&Session>,
        keys: &[Bytes],
        values: &[Bytes],
    ) -> Result<(), Status> {
        match (self.plan.locker, session) {
            (Locker::Client, Some(session)) => {
                let locked = Lock::new(session, LOCK).lock().await.map_err(failed)?;
                let result = self.transact(keys, values).await;
                locked.unlock().await.map_err(failed)?;
                result
            }
            (Locker::Rpc, Some(session)) => {
                let client = &self.context.client;
                let lock = v3lockpb::LockRequest { name: LOCK.into(), lease: session.lease() };
                let key = client.unary(&rpc::lock::LOCK, &lock).await?.key;
                let result = self.transact(keys, values).await;
                let unlock = v3lockpb::UnlockRequest { key };
                client.unary(&rpc::lock::UNLOCK, &unlock).await?;
                result
            }
            _ => self.transact(keys, values).await,
        }
    }

    /// Reads all keys and writes the first `values.len()` of them. Retries after a conflict.
    async fn transact(&self, keys: &[Bytes], values: &[Bytes]) -> Result<(), Status> {
        loop {
            let (mut reads, mut first): (Vec<Read>, i64) = (Vec::new(), 0);
            for key in keys {
                let is_one_revision = self.is_one_revision();
                let range = pb::RangeRequest {
                    key: key.clone(),
                    revision: if is_one_revision { first } else { 0 },
                    serializable: !is_one_revision || first > 0,
                    ..Default::default()
                };
                let response = self.context.client.unary(&rpc::kv::RANGE, &range).await?;
                if first == 0 {
                    first = response.header.map_or(0, |header| header.revision);
                }
                reads.push((key.clone(), response.kvs.into_iter().next()));
            }
            let txn = self.commit(&reads, values, first);
            if self.context.client.unary(&rpc::kv::TXN, &txn).await?.succeeded {
                return Ok(());
            }
        }
    }

    fn is_one_revision(&self) -> bool {
        matches!(self.plan.isolation, Isolation::Serializable | Isolation::Snapshot)
    }

    /// Builds the final transaction: the writes, guarded by the checks of the isolation level.
    fn commit(&self, reads: &[Read], values: &[Bytes], first: i64) -> pb::TxnRequest {
        let writes = reads.iter().zip(values).map(|((key, _), value)| (key, value));
        let mut compare = Vec::new();
        if self.plan.isolation != Isolation::ReadCommitted {
            compare.extend(reads.iter().map(|(key, read)| {
                let revision = read.as_ref().map_or(0, |kv| kv.mod_revision);
                compare_mod(key, CompareResult::Equal, revision)
            }));
        }
        if self.plan.isolation == Isolation::Snapshot {
            let unchanged = |(key, _)| compare_mod(key, CompareResult::Less, first + 1);
            compare.extend(writes.clone().map(unchanged));
        }
        let put = |(key, value): (&Bytes, &Bytes)| {
            let (key, value) = (key.clone(), value.clone());
            let put = pb::PutRequest { key, value, ..Default::default() };
            pb::RequestOp { request: Some(Request::RequestPut(put)) }
        };
        pb::TxnRequest { compare, success: writes.map(put).collect(), failure: Vec::new() }
    }
}

/// A comparison of a key's mod revision.
pub(crate) fn compare_mod(key: &Bytes, result: CompareResult, revision: i64) -> pb::Compare {
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }
}
