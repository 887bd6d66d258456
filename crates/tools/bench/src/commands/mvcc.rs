//! `mvcc put`: measures the storage layer directly, without a server.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use base::Moment;
use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::Flag;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::raftpb::{Entry, EntryType};
use storage::bolt::{self, Database};
use storage::disk::Real;
use store::{Store, StoreOptions};
use telemetry::profiles::{self, Recording};

use super::{count, int, rng};
use crate::report::{Section, show};
use crate::tally::Tally;
use crate::template::value;

/// The database file, in the current directory. It is unlinked right after it is opened, so its
/// space is freed when the process exits.
const FILE: &str = "mvcc-bench";

pub(crate) static MVCC: Command = Command {
    name: "mvcc",
    short: "Measure the storage layer directly, without a server",
    inherited: &[
        int("batch-interval", "100", "Milliseconds between commits to the database"),
        int("batch-limit", "10000", "Commit early when this many changes are pending"),
    ],
    commands: &[&PUT],
    ..Command::EMPTY
};

static PUT: Command = Command {
    name: "put",
    short: "Measure puts into a temporary database in the current directory",
    example: "{tool} mvcc put --total 100000 --cpuprofile cpu.pprof",
    flags: &[
        int("total", "100", "Number of puts, or of transactions with --txn"),
        int("key-size", "64", "Size of each key in bytes"),
        int("value-size", "64", "Size of each value in bytes"),
        Flag::bool("txn", "Group the puts into transactions"),
        int("txn-ops", "1", "Puts in each transaction, with --txn"),
        Flag::text("cpuprofile", "", "Write a CPU profile in pprof format to this file"),
        Flag::text("memprofile", "", "Write a heap profile in pprof format to this file"),
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(async { put(call) })),
    ..Command::EMPTY
};

/// Runs the benchmark, and saves the CPU and heap profiles if they were requested.
fn put(call: &Call) -> Outcome {
    let (cpu, memory) = (Profile::named(call, "cpuprofile")?, Profile::named(call, "memprofile")?);
    if memory.is_some() {
        profiles::heap_possible().map_err(|why| fail(format!("--memprofile: {why}")))?;
        profiles::begin_heap_profile();
    }
    let cpu = cpu.map(|file| (file, Recording::begin()));
    measure(call)?;
    if let Some((file, recording)) = cpu {
        file.save(recording.and_then(Recording::finish))?;
    }
    memory.map_or(Ok(()), |file| file.save(profiles::heap()))
}

/// The path and the open file of a profile.
struct Profile<'a>(&'a str, File);

impl<'a> Profile<'a> {
    /// Creates the file that `flag` names, if any. Doing so first reports a bad path before a long
    /// run.
    fn named(call: &'a Call, flag: &str) -> Outcome<Option<Self>> {
        let path = call.values.text(flag);
        if path.is_empty() {
            return Ok(None);
        }
        let failed = |error| fail(format!("failed to create {path}: {error}"));
        File::create(path).map(|file| Some(Self(path, file))).map_err(failed)
    }

    fn save(self, profile: Result<Vec<u8>, profiles::Error>) -> Outcome {
        let Self(path, mut file) = self;
        let profile = profile.map_err(|error| fail(format!("cannot profile: {error}")))?;
        file.write_all(&profile).map_err(|error| fail(format!("cannot write {path}: {error}")))
    }
}

fn measure(call: &Call) -> Outcome {
    let values = &call.values;
    let total = count(values, "total")?;
    // Without `--txn`, each log entry holds a single put.
    let keys_per_txn = if values.bool("txn") { count(values, "txn-ops")?.max(1) } else { 1 };
    let mut rng = rng();
    let mut puts = || -> Outcome<Vec<pb::PutRequest>> {
        (0..keys_per_txn)
            .map(|_| {
                let key = value(values.int("key-size"), &mut rng)?.into();
                let value = value(values.int("value-size"), &mut rng)?.into();
                Ok(pb::PutRequest { key, value, ..Default::default() })
            })
            .collect()
    };
    let interval = Duration::from_millis(count(values, "batch-interval")?);
    let limit = count(values, "batch-limit")? as usize;
    let mut storage = Storage::open(interval, limit)?;
    let mut tally = Tally::default();
    let (began, start) = (SystemTime::now(), Instant::now());
    for index in 1..=total {
        let entry = entry(index, puts()?);
        let sent = Instant::now();
        storage.apply(&entry)?;
        let of_each = sent.elapsed() / u32::try_from(keys_per_txn).unwrap_or(u32::MAX);
        (0..keys_per_txn).for_each(|_| tally.add(sent - start, of_each));
    }
    show(call, &[Section::new("put", tally, began, start.elapsed())])
}

/// Builds the log entry for these puts: a plain put for one, a transaction for several.
fn entry(index: u64, mut puts: Vec<pb::PutRequest>) -> Entry {
    let header = Some(pb::RequestHeader { id: index, ..Default::default() });
    let mut request = pb::InternalRaftRequest { header, ..Default::default() };
    if puts.len() == 1 {
        request.put = puts.pop();
    } else {
        let operation = |put| pb::RequestOp { request: Some(Request::RequestPut(put)) };
        let success = puts.into_iter().map(operation).collect();
        request.txn = Some(pb::TxnRequest { success, ..Default::default() });
    }
    Entry {
        r#type: Some(EntryType::EntryNormal as i32),
        term: Some(1),
        index: Some(index),
        data: Some(request.encode_to_vec().into()),
    }
}

/// The store and the database, as a member would have them.
struct Storage {
    store: Store,
    database: Database,
    /// Pending changes are committed after `interval`, or when there are `limit` of them.
    interval: Duration,
    limit: usize,
    committed: Instant,
}

impl Storage {
    fn open(interval: Duration, limit: usize) -> Outcome<Storage> {
        let path = Path::new(FILE);
        if path.exists() {
            return Err(fail(format!("{FILE} already exists in the current directory; remove it")));
        }
        let database = Database::open(&Real, path, bolt::Options::default()).map_err(fail)?;
        fs::remove_file(path).map_err(|error| fail(format!("{FILE}: {error}")))?;
        let options = StoreOptions { quota_bytes: None, ..StoreOptions::default() };
        let store = Store::open(database.view(), options, Moment::default()).map_err(fail)?;
        Ok(Storage { store, database, interval, limit, committed: Instant::now() })
    }

    fn apply(&mut self, entry: &Entry) -> Outcome {
        self.store.apply(entry, Moment::default()).map_err(fail)?.result.map_err(fail)?;
        let is_due = self.committed.elapsed() >= self.interval;
        if is_due || self.store.changes_pending() >= self.limit {
            self.store.commit_to(&mut self.database).map_err(fail)?;
            self.committed = Instant::now();
        }
        Ok(())
    }
}
