//! Runs one member through several lives, each from a start to a simulated crash.

use std::sync::Arc;

use base::Rng;
use storage::disk::{Image, SimDisk};

use crate::driver::{self, Doing, History, Member, OpenFailure, Settings, Time};
use crate::judge::Judge;
use crate::workload::{Kinds, Workload};

/// The number of steps after which a life ends even without a crash.
const STEPS_MAX: usize = 20_000;

/// A member with its disk, its clock and its history.
pub(crate) struct Run {
    pub(crate) rng: Rng,
    pub(crate) disk: SimDisk,
    pub(crate) settings: Settings,
    pub(crate) time: Arc<Time>,
    pub(crate) history: History,
    pub(crate) workload: Workload,
    pub(crate) judge: Judge,
}

impl Run {
    pub(crate) fn new(seed: u64, kinds: Kinds) -> Self {
        let mut rng = Rng::new(seed);
        let disk = SimDisk::new(seed);
        let settings = Settings::draw(&mut rng);
        let time = Arc::new(Time::default());
        let workload = Workload::new(seed, kinds);
        let judge = Judge::new(settings.clone(), Arc::clone(&time));
        Self { rng, disk, settings, time, history: History::default(), workload, judge }
    }

    /// Starts the member and runs it until the disk crashes after a random number of operations.
    /// Returns the kind of operation that was interrupted.
    pub(crate) fn live(&mut self) -> Result<Doing, String> {
        let operations = match self.rng.below(6) {
            0 => self.rng.below(40),
            1 | 2 => self.rng.below(200),
            _ => self.rng.below(900),
        };
        self.live_for(operations)
    }

    /// Like `live`, but the disk crashes after exactly `operations` operations.
    pub(crate) fn live_for(&mut self, operations: u64) -> Result<Doing, String> {
        self.disk.crash_at(self.disk.operations() + operations);
        self.workload.begin();
        self.live_until_crash()
    }

    fn live_until_crash(&mut self) -> Result<Doing, String> {
        let rng = &mut self.rng;
        let made = driver::is_initialized(&self.disk);
        if let Err(error) = driver::create(&self.disk, &self.settings) {
            return if self.disk.crashed() { Ok(Doing::Create) } else { Err(error.to_string()) };
        }
        let seed = rng.next_u64();
        let (settings, time, history) = (&self.settings, &self.time, &mut self.history);
        let mut member = match Member::open(&self.disk, settings, time, history, seed) {
            Ok(member) => member,
            Err(OpenFailure::Refused(_)) if self.disk.crashed() => return Ok(Doing::Open),
            Err(OpenFailure::Refused(error)) => return Err(error.to_string()),
            Err(OpenFailure::Wrong(what)) => return Err(what),
        };
        if self.disk.crashed() {
            return Ok(if made { Doing::Open } else { Doing::Create });
        }
        for _ in 0..STEPS_MAX {
            let stepped = member.step(rng, history, Some(&mut self.workload));
            if self.disk.crashed() {
                return Ok(member.doing);
            }
            stepped.map_err(|error| error.to_string())?;
        }
        Ok(Doing::Other)
    }

    /// Prepares the disk for the next life. One time in three only the process was killed, so
    /// unsynced data is still there and still at risk. Otherwise the disk is `image`.
    pub(crate) fn resume(&mut self, image: &Image) -> Result<(), String> {
        if self.rng.one_in(3) {
            self.disk.restart();
        } else {
            let seed = self.rng.next_u64();
            self.disk = SimDisk::from_image(image, seed).map_err(|error| error.to_string())?;
        }
        if !driver::is_initialized(&self.disk) {
            self.history = History::default();
        }
        Ok(())
    }
}
