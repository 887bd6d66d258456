//! A cluster of three is restored or founded again with the same IDs. One member has other data.
//!
//! *Invariants checked.* No member loses a key that it began with or has acknowledged. Members that
//! share a new key have equal data. A member with other data than the restored gets nothing. Two
//! members with the same data serve, and a third with that data catches up.
//!
//! *Absent.* A founder that starts empty beside a running leader, which its start refuses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use proto::mvccpb::KeyValue;
use storage::bolt::Database;
use storage::datadir::DataDir;
use storage::disk::{Disk, Open, SimDisk};
use storage::snap::Snapshots;
use worker::bootstrap::{self, Identity};
use worker::restored;

use super::hosts::{HOSTS, Hosts};
use super::restoring::rows_of;
use crate::checkers::Violation;
use crate::member::ROOT;
use crate::world::Failure;
use crate::world::lifecycle::TOKEN;

/// The machine that differs from the other two.
const ODD: usize = 2;

/// The pause between two puts.
const PUT_PAUSE: Duration = Duration::from_millis(150);

/// The most puts that a cluster with a quorum may need until it acknowledges one.
const PUTS_MAX: usize = 400;

/// The number of puts while members crash, and again afterwards.
const PUTS: usize = 40;

/// The longest times within which all machines start. One is chosen for each run.
const START_TIMES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];

/// What the operator does after the old cluster has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    /// All three are restored from the same snapshot.
    Restored,
    /// Two are restored, and the third keeps its old directory.
    OldDirectory,
    /// Two are restored, and the third gets an older snapshot.
    OtherSnapshot,
    /// Two are restored, and the third founds an empty cluster.
    EmptyFounder,
    /// Two found the cluster again on empty disks, and the third has survived.
    FoundedAgain,
    /// One starts on an empty disk, one has missed the last writes, and the third has them.
    OneDiskLost,
}

const CASES: [Case; 6] = [
    Case::Restored,
    Case::OldDirectory,
    Case::OtherSnapshot,
    Case::EmptyFounder,
    Case::FoundedAgain,
    Case::OneDiskLost,
];

/// The keys of a member, and its database file.
#[derive(Clone, Default)]
struct Data {
    keys: BTreeSet<Bytes>,
    image: Bytes,
}

fn wrong(what: impl ToString) -> Failure {
    Violation::new("histories", what.to_string()).into()
}

/// Runs one case.
pub(super) fn run(seed: u64) -> Result<(), Failure> {
    let mut hosts = Hosts::new(seed);
    let case = *hosts.rng.pick(&CASES);
    let is_etcd = hosts.rng.one_in(3);
    let mut run = || {
        hosts.is_etcd = is_etcd;
        let before = hosts.prepare(case)?;
        hosts.is_etcd = false;
        hosts.run_together(case)?;
        hosts.check(case, &before)
    };
    let context =
        format!("{case:?}, after a cluster {} stamps", if is_etcd { "without" } else { "with" });
    run().map_err(|failure| match failure {
        Failure::Liveness(what) => Failure::Liveness(format!("{context}: {what}")),
        failure => wrong(format!("{context}: {failure}")),
    })
}

impl Hosts {
    fn data(&self, at: usize) -> Result<Data, Failure> {
        let process = self.hosts[at].process.as_ref();
        let shared = process.ok_or_else(|| wrong(format!("m{at} is down")))?.member.shared();
        let key = |row: &Vec<u8>| KeyValue::decode(&row[..]).map(|it| it.key).map_err(wrong);
        let keys = rows_of(&shared)?.iter().map(key).collect::<Result<_, _>>()?;
        let image = shared.view().database().image().read_at(0, usize::MAX).map_err(wrong)?;
        Ok(Data { keys, image })
    }

    fn put_new(&mut self, at: usize, prefix: &str) -> Result<(), Failure> {
        let key = format!("{prefix}/{}", self.time.now().as_nanos());
        self.put(at, key);
        self.run_for(PUT_PAUSE)
    }

    /// Writes until each of these machines has acknowledged a put, and all have applied the puts.
    fn write_at(&mut self, machines: &[usize], prefix: &str) -> Result<(), Failure> {
        for at in machines.iter().copied() {
            let (count, mut puts) = (self.hosts[at].acknowledged.len(), 0);
            while self.hosts[at].acknowledged.len() == count {
                puts += 1;
                if puts > PUTS_MAX {
                    return Err(Failure::Liveness(format!("m{at} acknowledges no write")));
                }
                self.put_new(at, prefix)?;
            }
        }
        self.run_for(4 * PUT_PAUSE)
    }

    /// Runs and stops the old cluster, and replaces directories. Returns the keys in each of them.
    fn prepare(&mut self, case: Case) -> Result<[Data; HOSTS], Failure> {
        (0..HOSTS).for_each(|at| self.start_within(at, Duration::ZERO));
        self.write_at(&[0, 1, ODD], "older")?;
        self.stop(1)?;
        let older = self.saved(0)?;
        self.write_at(&[0, ODD], "newer")?;
        let newer = self.saved(0)?;
        self.stop(0)?;
        self.stop(ODD)?;
        // `None` keeps the directory, and empty data stands for an empty disk.
        let nothing = Data::default();
        let (restored, empty) = (Some(&newer), Some(&nothing));
        let directories = match case {
            Case::Restored => [restored, restored, restored],
            Case::OldDirectory => [restored, restored, None],
            Case::OtherSnapshot => [restored, restored, Some(&older)],
            Case::EmptyFounder => [restored, restored, empty],
            Case::FoundedAgain => [empty, empty, None],
            Case::OneDiskLost => [empty, None, None],
        };
        let mut before = [newer.clone(), older.clone(), newer.clone()];
        for (at, data) in directories.into_iter().enumerate() {
            self.hosts[at].acknowledged.clear();
            let Some(data) = data else { continue };
            self.hosts[at].disk = SimDisk::new(self.rng.next_u64());
            if !data.keys.is_empty() {
                self.restore(at, &data.image).map_err(wrong)?;
            }
            before[at] = data.clone();
        }
        Ok(before)
    }

    /// Saves a snapshot of a member that has applied all writes.
    fn saved(&mut self, at: usize) -> Result<Data, Failure> {
        self.commit_database(at)?;
        self.data(at)
    }

    /// Mirrors `utl snapshot restore` with the flags of the old cluster.
    fn restore(&self, at: usize, image: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        let host = &self.hosts[at];
        let (disk, dir) = (Arc::new(host.disk.clone()) as Arc<dyn Disk>, DataDir::new(ROOT));
        let files = host.setup.settings.files();
        let members = self.founders.iter().map(|it| store::Member {
            id: bootstrap::member_id(&it.peer_urls, TOKEN),
            name: it.name.clone(),
            peer_urls: it.peer_urls.clone(),
            ..store::Member::default()
        });
        let mut members = Vec::from_iter(members);
        members.sort_by_key(|it| it.id);
        dir.create(&*disk)?;
        disk.create_dir_all(&dir.snap())?;
        let file = disk.open(&dir.database(), Open::Truncate)?;
        file.write_all_at(image, 0)?;
        file.sync_data()?;
        drop(file);
        let mut database = Database::open(&*disk, &dir.database(), files.database)?;
        let batch = restored::replace_members(&database.view(), &members)?;
        database.commit(batch)?;
        drop(database);
        restored::write_snapshot(&Snapshots::new(Arc::clone(&disk), dir.snap()), &members)?;
        let identity = Identity { member: host.id, cluster: self.cluster };
        restored::write_log(&disk, dir.wal(), identity, &members, files.wal)?;
        for folder in [dir.snap(), dir.member(), dir.root().to_owned()] {
            disk.sync_dir(&folder)?;
        }
        Ok(())
    }

    /// Starts all machines in any order, and writes to them, first with faults and then without.
    fn run_together(&mut self, case: Case) -> Result<(), Failure> {
        let most = *self.rng.pick(&START_TIMES);
        (0..HOSTS).for_each(|at| self.start_within(at, most));
        for has_faults in [true, false] {
            self.has_faults = has_faults;
            for host in self.hosts.iter().filter(|_| !has_faults) {
                host.disk.crash_at(u64::MAX);
            }
            for _ in 0..PUTS {
                let at = *self.rng.pick(&[0, 1, ODD]);
                self.put_new(at, "new")?;
            }
        }
        let serving: &[usize] = match case {
            Case::Restored | Case::OneDiskLost => &[0, 1, ODD],
            Case::OldDirectory | Case::OtherSnapshot | Case::EmptyFounder => &[0, 1],
            // A founder that has met the survivor does not vote, so there may be no quorum.
            Case::FoundedAgain => &[],
        };
        self.write_at(serving, "new")
    }

    fn check(&self, case: Case, before: &[Data; HOSTS]) -> Result<(), Failure> {
        let after = [self.data(0)?, self.data(1)?, self.data(ODD)?];
        for (at, Data { keys, .. }) in after.iter().enumerate() {
            let acknowledged = self.hosts[at].acknowledged.iter().map(|it| Bytes::from(it.clone()));
            let mut required = before[at].keys.iter().cloned().chain(acknowledged);
            if let Some(key) = required.find(|key| !keys.contains(key)) {
                return Err(wrong(format!("m{at} has lost the key {key:?}")));
            }
            for (other, theirs) in after[..at].iter().enumerate() {
                let mut shared = keys.intersection(&theirs.keys);
                if shared.any(|key| key.starts_with(b"new/")) && *keys != theirs.keys {
                    return Err(wrong(format!("m{other} and m{at} are one cluster, but differ")));
                }
            }
        }
        let may_enter = matches!(case, Case::Restored | Case::OneDiskLost);
        if !may_enter && after[ODD].keys != before[ODD].keys {
            return Err(wrong(format!("m{ODD} has entered a cluster that began with other data")));
        }
        Ok(())
    }
}
