//! Measures how fast a member opens a database with many keys. Prints time, CPU time and memory.
//!
//! `opening PATH` opens the database. `opening PATH KEYS` first creates it, with one put each for
//! random keys of 16 to 40 bytes and values of up to 32 bytes.

use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::time::Instant;

use base::{Moment, Revision, Rng};
use bytes::Bytes;
use storage::bolt::{Batch, Database, Options};
use storage::disk::Real;
use store::mvcc::Parts;
use store::{RevKey, Store, StoreOptions, schema};

/// The number of rows per commit.
const BATCH: i64 = 10_000;

fn create(path: &Path, keys: i64) -> Result<(), Box<dyn Error>> {
    let mut database = Database::open(&Real, path, Options { sync: false, ..Options::default() })?;
    let mut rng = Rng::new(7);
    for first in (2..keys + 2).step_by(BATCH as usize) {
        let mut batch = Batch::default();
        batch.create_bucket(schema::KEY);
        for main in first..(first + BATCH).min(keys + 2) {
            let at = RevKey::first_of(Revision(main));
            let mut key = format!("{:016x}{:016x}{main:08x}", rng.next_u64(), rng.next_u64());
            key.truncate(16 + rng.below(25) as usize);
            let (key, value) = (key.as_bytes(), &[b'v'; 32][..rng.below(33) as usize]);
            let (create, modified, version) = (at.main, at.main, 1);
            let row = Parts { key, create, modified, version, value, ..Parts::default() };
            let name = Bytes::copy_from_slice(at.encode(false).as_ref());
            batch.put(schema::KEY, name, row.to_row());
        }
        database.commit(batch)?;
    }
    Ok(())
}

/// User and system time of this process, in seconds.
fn cpu() -> Result<f64, Box<dyn Error>> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
    let ticks = fields.map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    Ok(ticks.iter().sum::<f64>() / 100.0)
}

/// Reads a memory figure from `/proc/self/status`, in MiB.
fn memory(name: &str) -> Result<u64, Box<dyn Error>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find(|line| line.starts_with(name)).ok_or("no such line")?;
    let kibibytes: u64 = line.split_whitespace().nth(1).ok_or("no number")?.parse()?;
    Ok(kibibytes / 1024)
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let path = args.next().ok_or("usage: opening PATH [KEYS]")?;
    let path = Path::new(&path);
    if let Some(keys) = args.next() {
        create(path, keys.parse()?)?;
    }
    let (begin, cpu_before) = (Instant::now(), cpu()?);
    let database = Database::open(&Real, path, Options::default())?;
    let checked = begin.elapsed().as_secs_f64();
    let at_once: store::Join = |one, other| {
        std::thread::scope(|scope| {
            scope.spawn(one);
            other();
        });
    };
    let options = StoreOptions { join: at_once, ..StoreOptions::default() };
    let store = Store::open(database.view(), options, Moment::default())?;
    let (all, cpu) = (begin.elapsed().as_secs_f64(), cpu()? - cpu_before);
    let keys = store.handle().index_size().keys;
    let (peak, now) = (memory("VmHWM")?, memory("VmRSS")?);
    writeln!(
        std::io::stdout(),
        "{keys} keys in {all:.2} s, of which {checked:.2} s to check the pages: {:.2} million a \
         second; {cpu:.2} s CPU; {peak} MiB at most, {now} MiB at the end",
        keys as f64 / all / 1e6
    )?;
    Ok(())
}
