//! Tests a member whose disk or pump has stalled.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use base::{Clock, Moment};
use node::requests::Rejected;
use parking_lot::{Condvar, Mutex};
use platform::clock::SystemClock;
use storage::disk::{Disk, File, Lock, Open, SimDisk};
use storage::wal;
use tokio::time::timeout;

use crate::member::{block_on, put, start_on};

/// Blocks its callers while it is closed.
#[derive(Default)]
struct Gate {
    is_closed: Mutex<bool>,
    changed: Condvar,
    /// How often a caller had to wait.
    waiting: AtomicUsize,
}

impl Gate {
    fn set(&self, is_closed: bool) {
        *self.is_closed.lock() = is_closed;
        self.changed.notify_all();
    }

    fn pass(&self) {
        let mut is_closed = self.is_closed.lock();
        while *is_closed {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            self.changed.wait(&mut is_closed);
        }
    }
}

/// A disk whose syncs block while `gate` is closed, and its removals and truncations while
/// `freeing` is.
struct Stalling {
    disk: SimDisk,
    gate: Arc<Gate>,
    freeing: Arc<Gate>,
}

struct StallingFile {
    file: Arc<dyn File>,
    gate: Arc<Gate>,
    freeing: Arc<Gate>,
}

impl Disk for Stalling {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let file = self.disk.open(path, how)?;
        Ok(Arc::new(StallingFile { file, gate: self.gate.clone(), freeing: self.freeing.clone() }))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(path)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.freeing.pass();
        self.disk.remove(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }
}

impl File for StallingFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }
    fn unwritten(&self, offset: u64) -> io::Result<Range<u64>> {
        self.file.unwritten(offset)
    }
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.freeing.pass();
        self.file.set_len(len)
    }
    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.gate.pass();
        self.file.sync_data()
    }
    fn try_lock(&self, lock: Lock) -> io::Result<()> {
        self.file.try_lock(lock)
    }
}

/// A timeout that is long enough for a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);

fn wait_until(mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < PATIENCE, "the condition was not met before the timeout");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn a_stalled_write_is_reported_and_an_idle_disk_is_not() {
    let gate = Arc::new(Gate::default());
    let disk = Stalling { disk: SimDisk::new(1), gate: Arc::clone(&gate), freeing: Arc::default() };
    let clock = Arc::new(SystemClock::start());
    let member = start_on(&(Arc::new(disk) as Arc<dyn Disk>), clock.clone()).expect("a start");
    block_on(member.propose(put("a", "1"))).expect("applied");
    wait_until(|| member.disk_busy(clock.now()).is_zero());

    gate.set(true);
    let waits = {
        let member = member.clone();
        std::thread::spawn(move || block_on(member.propose(put("b", "2"))).map(drop))
    };
    let longer = Duration::from_millis(20);
    wait_until(|| member.disk_busy(clock.now()) > longer);
    gate.set(false);
    waits.join().expect("no panic").expect("applied");
    wait_until(|| member.disk_busy(clock.now()).is_zero());
    block_on(member.stop());
}

/// A clock that a test can advance.
struct Hurried(SystemClock, Mutex<Duration>);

impl Clock for Hurried {
    fn now(&self) -> Moment {
        self.0.now() + *self.1.lock()
    }
    fn unix_ms(&self) -> u64 {
        self.0.unix_ms()
    }
}

#[test]
fn writes_go_on_while_no_file_can_be_removed() {
    let (disk, freeing) = (SimDisk::new(1), Arc::new(Gate::default()));
    let stalling = Stalling { disk: disk.clone(), gate: Arc::default(), freeing: freeing.clone() };
    let clock = Arc::new(Hurried(SystemClock::start(), Mutex::default()));
    let member = start_on(&(Arc::new(stalling) as Arc<dyn Disk>), clock.clone()).expect("a start");
    block_on(member.published());
    freeing.set(true);
    let segments = || wal::sequences(&disk, Path::new("default.etcd/member/wal")).expect("a log");
    let value = "v".repeat(3000);
    // Each round fills about a segment, and is followed by the time for a purge.
    while segments().len() < 15 {
        for _ in 0..20 {
            let write = async { timeout(PATIENCE, member.propose(put("a", value.as_str()))).await };
            block_on(write).expect("the write does not wait for a removal").expect("applied");
        }
        *clock.1.lock() += Duration::from_secs(30);
    }
    wait_until(|| freeing.waiting.load(Ordering::Relaxed) > 0);
    freeing.set(false);
    wait_until(|| segments()[0] > 0);
    block_on(member.stop());
}

/// A clock that blocks the member's threads while the gate is closed.
struct StallingClock(SystemClock, Gate);

impl Clock for StallingClock {
    fn now(&self) -> Moment {
        self.1.pass();
        self.0.now()
    }
    fn unix_ms(&self) -> u64 {
        self.0.unix_ms()
    }
}

#[test]
fn a_full_inbox_rejects_requests_until_the_pump_runs_again() {
    let clock = Arc::new(StallingClock(SystemClock::start(), Gate::default()));
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let member = start_on(&disk, clock.clone()).expect("a start");
    block_on(member.published());
    clock.1.set(true);
    let mut waiting = Vec::new();
    let rejected = (0..200_000).find_map(|_| {
        let mut request = Box::pin(member.progress());
        if let Poll::Ready(result) = request.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return result.err();
        }
        waiting.push(request);
        None
    });
    clock.1.set(false);
    assert_eq!(rejected, Some(Rejected::TooManyRequests));
    block_on(async {
        for request in waiting {
            request.await.expect("an answer");
        }
        member.propose(put("a", "1")).await.expect("applied");
        member.stop().await;
    });
}
