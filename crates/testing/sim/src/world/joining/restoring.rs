//! Machines that found their cluster with `--restore-from`, while one may have the wrong settings.
//!
//! *Invariants checked.* No machine founds with other data than the right snapshot's. Once the
//! faults and the slip have ended, all machines vote. All then have the snapshot's keys and every
//! acknowledged write, above the raised revision.
//!
//! *Absent.* Object stores, and the checkers whose model begins with an empty store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Revision, Rng};
use bytes::Bytes;
use node::join::{Content, Joiner, Record, Settings, Step};
use node::start::Mode;
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use storage::bolt::{self, Database};
use storage::datadir::DataDir;
use storage::disk::{Open, SimDisk};
use store::Shared;
use worker::bootstrap::StartError;
use worker::join_record;
use worker::restored::REVISION_MARGIN;
use worker::staging::{Staging, revision_of};

use crate::checkers::{Violation, state};
use crate::clients::steps::put;
use crate::coverage::Mark;
use crate::history::Outcome;
use crate::member::ROOT;
use crate::plan::Plan;
use crate::world::{Failure, World, within};

/// The longest time until the operator corrects a slip.
const SLIP_TIME_MAX: Duration = Duration::from_secs(8);

/// How long the faults go on after that, and the pause between two writes meanwhile.
const FAULT_TIME: Duration = Duration::from_secs(15);
const WRITE_PAUSE: Duration = Duration::from_millis(200);

/// A snapshot of the lost cluster.
#[derive(Clone)]
pub(super) struct Snapshot {
    image: Bytes,
    revision: Revision,
    rows: BTreeSet<Vec<u8>>,
}

fn wrong(what: impl ToString) -> Failure {
    Violation::new("restore", what.to_string()).into()
}

pub(super) fn rows_of(shared: &Shared) -> Result<BTreeSet<Vec<u8>>, Failure> {
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut rows = Vec::new();
    shared.view().range(&all, &mut |row| rows.push(row.to_vec())).map_err(wrong)?;
    Ok(rows.into_iter().collect())
}

/// Mirrors the steps of `server::start::restore` up to the first survey.
fn stage(staging: &Staging, snapshot: &Snapshot, skew: i64) -> Result<Record, StartError> {
    staging.discard()?;
    staging.begin()?;
    let (disk, path) = (&*staging.disk, staging.file());
    let copied =
        disk.open(&path, Open::Truncate).and_then(|file| file.write_all_at(&snapshot.image, 0));
    copied.map_err(|source| StartError::Directory {
        path: path.clone(),
        action: "write",
        source,
    })?;
    let database =
        Database::open(disk, &path, bolt::Options { sync: false, ..staging.files.database })?;
    let revision = revision_of(&database.view())?.0;
    let raised = Revision(revision + REVISION_MARGIN.cast_signed() + skew);
    staging.seal(database, Content { revision, bump: None, checksum: 0 }, raised)
}

impl World {
    /// Executes a run with `--restore`, and then one case of two histories with the same IDs.
    pub fn run_restore(&mut self) -> Result<(), Failure> {
        let mut lost = Self::new(Plan::quiet(self.rng.next_u64(), 1));
        let (older, right) = (lost.write_and_save("older")?, lost.write_and_save("right")?);
        let count = self.fleet.machines.len();
        self.fleet.sources = vec![Some(right.clone()); count];
        if count > 1 && self.rng.one_in(2) {
            let machine = self.random_machine();
            self.fleet.sources[machine] = self.rng.one_in(2).then_some(older);
            let time = within(&mut self.rng, SLIP_TIME_MAX);
            self.run_for(time)?;
            if self.fleet.machines.iter().any(|it| it.identity.is_some()) {
                return Err(wrong(format!("a machine founds, although m{machine} has other data")));
            }
            self.fleet.sources[machine] = Some(right.clone());
            self.crash_machine(machine)?;
        }
        let (until, mut written) = (self.now() + FAULT_TIME, Vec::new());
        while self.now() < until {
            let (machine, key) = (self.random_machine(), format!("new/{}", self.events()));
            if let Some(id) = self.member_on(machine).map(|member| member.id)
                && let Outcome::Answered(_) = self.ask(id, put(&key, "value"))?
            {
                written.push(key);
            }
            self.run_for(WRITE_PAUSE)?;
        }
        self.heal_machines();
        self.until("the restored cluster", Self::is_at_full_strength)?;
        self.coverage.add(Mark::FullStrength);
        self.progress("the restored cluster")?;
        self.settle()?;
        self.check_restored_data(&right, &written)?;
        super::histories::run(self.rng.next_u64())
    }

    fn write_and_save(&mut self, value: &str) -> Result<Snapshot, Failure> {
        let id = self.wait_for_leader()?;
        for _ in 0..=self.rng.below(30) {
            let key = format!("old/{}", self.rng.below(20));
            self.put(&key, value)?;
        }
        self.settle()?;
        let shared = self.member_ref(id).ok_or_else(|| wrong("the source is down"))?.shared();
        let image = shared.view().database().image().read_at(0, usize::MAX).map_err(wrong)?;
        Ok(Snapshot { image, revision: shared.revision(), rows: rows_of(&shared)? })
    }

    fn check_restored_data(&self, source: &Snapshot, written: &[String]) -> Result<(), Failure> {
        let members: Vec<_> = self.running().map(|member| member.shared()).collect();
        members.windows(2).try_for_each(|pair| state::compare_all(&pair[0], &pair[1]))?;
        let (rows, raised) =
            (rows_of(&members[0])?, source.revision.0 + REVISION_MARGIN.cast_signed());
        if !rows.is_superset(&source.rows) || members[0].view().compact_revision().0 < raised {
            return Err(wrong("the cluster lacks the snapshot's keys or its raised revision"));
        }
        let new = rows.difference(&source.rows).map(|row| KeyValue::decode(&row[..]));
        let new: Vec<_> = new.collect::<Result<_, _>>().map_err(wrong)?;
        let is_present =
            |key: &&String| new.iter().any(|it| it.key == **key && it.mod_revision > raised);
        let missing = written.iter().find(|key| !is_present(key));
        missing.map_or(Ok(()), |key| Err(wrong(format!("the write of {key} is lost"))))
    }

    fn source_of(&self, machine: usize) -> Option<&Snapshot> {
        self.fleet.sources.get(machine)?.as_ref()
    }

    /// The restore on `disk`, if the machine has `--restore-from`.
    pub(super) fn staging(&self, machine: usize, disk: &SimDisk) -> Option<Staging> {
        self.source_of(machine).map(|_| Staging {
            disk: Arc::new(disk.clone()),
            dir: DataDir::new(ROOT),
            files: self.files_of(machine),
            settings: self.join_settings(machine),
            source: "snapshot.db".to_owned(),
        })
    }

    /// Starts the joiner of an empty machine, after staging its source if it has one.
    pub(super) fn new_joiner(&mut self, machine: usize) -> Result<(Joiner, Step), StartError> {
        // Each staging reads another clock, and so proposes another revision.
        let skew = if self.source_of(machine).is_some() { self.rng.below(1_000) as i64 } else { 0 };
        let (disk, settings) = (&self.fleet.machines[machine].disk, self.join_settings(machine));
        let Some((staging, snapshot)) = self.staging(machine, disk).zip(self.source_of(machine))
        else {
            let record = join_record::read(disk, &DataDir::new(ROOT))?;
            return Ok(Joiner::new(settings, record, Rng::new(self.rng.next_u64())));
        };
        let record = staging.agreed()?.map_or_else(|| stage(&staging, snapshot, skew), Ok)?;
        let settings = Settings { mode: Mode::Restore, ..settings };
        Ok(Joiner::new(settings, record, Rng::new(self.rng.next_u64())))
    }
}
