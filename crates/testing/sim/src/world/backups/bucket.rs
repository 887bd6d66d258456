//! An object store whose requests fail, before or after they take effect.
//!
//! *Invariants.* It keeps the promises of [`Bucket`], and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use backup::{Bucket, BucketError, Cause, MemoryBucket, Object, TimelineId};
use base::{Clock, Moment, Rng};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::coverage::{Coverage, Mark};

/// A request that changes the store.
enum Change {
    Put(String, Bytes),
    Delete(Vec<String>),
}

/// The current faults of the store.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Trouble {
    /// One in this many requests fails; 0 for none.
    pub(super) fail_one_in: u64,
    pub(super) is_down: bool,
    pub(super) refuses_deletions: bool,
}

pub(super) struct State {
    pub(super) trouble: Trouble,
    pub(super) coverage: Coverage,
    /// The number of segments that were offered.
    pub(super) segments: u64,
    /// The timelines in which, or in whose notes, a change was requested.
    pub(super) timelines: BTreeSet<TimelineId>,
    rng: Rng,
    /// The requests that have failed, and will still take effect.
    late: Vec<Change>,
}

/// The store as the members see it.
pub(super) struct Faulty {
    /// The objects, without faults.
    pub(super) objects: Arc<MemoryBucket>,
    pub(super) state: Mutex<State>,
    clock: Arc<dyn Clock>,
    /// For how long a new object cannot be replaced or deleted.
    lock: Duration,
    /// When the lock of each object ends.
    locked_until: Mutex<BTreeMap<String, Moment>>,
}

fn failure(cause: Cause) -> BucketError {
    BucketError { cause, message: format!("simulated fault: {cause:?}") }
}

impl Faulty {
    pub(super) fn new(
        objects: Arc<MemoryBucket>,
        clock: Arc<dyn Clock>,
        lock: Duration,
        seed: u64,
    ) -> Self {
        let (trouble, coverage, timelines, late) = Default::default();
        let state = State { trouble, coverage, segments: 0, timelines, rng: Rng::new(seed), late };
        Self { objects, state: Mutex::new(state), clock, lock, locked_until: Mutex::default() }
    }

    /// Lets each late request take effect with a chance of one in `times`.
    pub(super) fn land(&self, times: u64) {
        let State { late, rng, coverage, .. } = &mut *self.state.lock();
        for change in late.extract_if(.., |_| rng.one_in(times)) {
            coverage.add(Mark::StoreRequestLate);
            let _locked = self.execute(change);
        }
    }

    /// Fails at the first object that is locked.
    fn execute(&self, change: Change) -> Result<(), BucketError> {
        let (now, mut locked_until) = (self.clock.now(), self.locked_until.lock());
        let check = |name: &String| match locked_until.get(name) {
            Some(until) if now < *until => Err(failure(Cause::Refused)),
            _ => Ok(()),
        };
        match change {
            Change::Put(name, content) => {
                check(&name)?;
                locked_until.insert(name.clone(), now + self.lock);
                self.objects.put(&name, content)
            }
            Change::Delete(names) => names
                .chunks(1)
                .try_for_each(|name| check(&name[0]).and_then(|()| self.objects.delete(name))),
        }
    }

    /// Decides whether a request succeeds.
    fn admit(&self) -> Result<(), BucketError> {
        let State { trouble, rng, coverage, .. } = &mut *self.state.lock();
        if trouble.is_down || (trouble.fail_one_in > 0 && rng.one_in(trouble.fail_one_in)) {
            coverage.add(Mark::StoreRequestFailed);
            return Err(failure(Cause::Unavailable));
        }
        Ok(())
    }

    fn change(&self, mut change: Change) -> Result<(), BucketError> {
        let names = match &change {
            Change::Put(name, _) => std::slice::from_ref(name),
            Change::Delete(names) => names,
        };
        let timeline = |name: &String| name.split('/').find_map(|it| it.parse::<TimelineId>().ok());
        self.state.lock().timelines.extend(names.iter().filter_map(timeline));
        let Err(error) = self.admit() else {
            let result = self.execute(change);
            self.state.lock().coverage.add_if(result.is_err(), Mark::StoreObjectLocked);
            return result;
        };
        let mut state = self.state.lock();
        if state.trouble.is_down || state.rng.one_in(3) {
            return Err(error);
        }
        if let Change::Delete(names) = &mut change {
            names.retain(|_| state.rng.one_in(2));
        }
        match state.rng.one_in(2) {
            true => state.late.push(change),
            // The client repeats an upload whose response is lost, and the lock refuses that.
            false if !self.lock.is_zero() && matches!(change, Change::Put(..)) => {
                return self.execute(change).and(Err(failure(Cause::Refused)));
            }
            false => self.execute(change)?,
        }
        Err(error)
    }
}

impl Bucket for Faulty {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        self.admit()?;
        let mut objects = self.objects.list(directory)?;
        // A listing may have any order.
        objects.reverse();
        Ok(objects)
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.state.lock().segments += u64::from(name.contains("/log/"));
        self.change(Change::Put(name.to_owned(), content))
    }

    fn put_stream(&self, name: &str, _: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes).map_err(|error| BucketError {
            cause: Cause::Unavailable,
            message: format!("cannot write {name}: {error}"),
        })?;
        self.put(name, bytes.into())
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        panic!("a member reads the object {name}, for which it may have no key");
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        if self.state.lock().trouble.refuses_deletions {
            return Err(failure(Cause::Refused));
        }
        self.change(Change::Delete(names.to_vec()))
    }
}

/// The store as a restore sees it, with one object that is listed but cannot be read.
pub(super) struct Unreadable {
    pub(super) objects: Arc<dyn Bucket>,
    pub(super) name: String,
    pub(super) cause: Cause,
}

impl Bucket for Unreadable {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        self.objects.list(directory)
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.objects.put(name, content)
    }

    fn put_stream(&self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        self.objects.put_stream(name, size, content)
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        if name == self.name { Err(failure(self.cause)) } else { self.objects.get(name) }
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        self.objects.delete(names)
    }
}
