//! Three machines whose members have the same IDs, but perhaps different histories. The product
//! decides which of their messages are sent and read.
//!
//! The world's checkers assume one history, so these members have their own network and schedule.
//!
//! *Contract.* Mirrors `member::history`. Each message carries the history of its sender, as a
//! request of rafthttp's pipeline does.
//!
//! *Absent.* Streams, and the checks before a start: all peers count as silent then.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ClusterId, MemberId, Moment, RequestId, Rng};
use node::Input;
use node::start::{History, Stamp, Stamps};
use prost::Message as _;
use proto::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader};
use proto::raftpb::MessageType;
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use worker::bootstrap::{self, InitialMember, StartError};
use worker::origin;

use crate::clock::Time;
use crate::member::{Found, Member, Notification, ROOT, Sent, Setup, Task};
use crate::plan::Plan;
use crate::world::lifecycle::{TOKEN, after_power_loss};
use crate::world::{Failure, World, within};

pub(super) const HOSTS: usize = 3;

/// The longest time between two turns of a member.
const TURN_MAX: Duration = Duration::from_millis(10);

/// The longest time that a message travels. Messages overtake each other.
const DELAY_MAX: Duration = Duration::from_millis(20);

/// The longest time between a crash and the next start.
const DOWN_MAX: Duration = Duration::from_millis(700);

/// With faults, one in this many messages is lost.
const LOSE_ONE_IN: u64 = 20;

/// With faults, every second start is followed by a crash within this many disk operations.
const CRASH_OPERATIONS_MAX: u64 = 80;

const TASKS: [Task; 6] =
    [Task::Log, Task::Apply, Task::Commit, Task::Sweep, Task::Watch, Task::Purge];

/// A running member, and what it knows of its history.
pub(super) struct Process {
    pub(super) member: Member,
    restore: Option<origin::Record>,
    stamps: Stamps,
    /// The keys of the puts that wait for their answers.
    puts: BTreeMap<RequestId, String>,
}

pub(super) struct Host {
    pub(super) id: MemberId,
    pub(super) disk: SimDisk,
    pub(super) setup: Setup,
    pub(super) process: Option<Process>,
    /// The time of the next start.
    pub(super) starts_at: Option<Moment>,
    /// The keys of the puts that this machine has acknowledged.
    pub(super) acknowledged: Vec<String>,
}

/// A message on its way.
struct Parcel {
    arrives_at: Moment,
    from: usize,
    to: usize,
    shown: Option<History>,
    sent: Sent,
}

pub(super) struct Hosts {
    pub(super) hosts: Vec<Host>,
    pub(super) rng: Rng,
    pub(super) time: Time,
    pub(super) founders: Vec<InitialMember>,
    pub(super) cluster: ClusterId,
    /// Whether members crash, and messages are lost.
    pub(super) has_faults: bool,
    /// Whether the members stand for etcd, which has no stamps and shows no history.
    pub(super) is_etcd: bool,
    parcels: Vec<Parcel>,
}

impl Process {
    fn history(&self, cluster: ClusterId, peer: MemberId) -> History {
        let state = self.member.shared();
        History::new(cluster, self.restore.as_ref(), &self.stamps, &state, Some(peer))
    }

    /// Changes the stamps, and stores them.
    fn update<T>(&mut self, change: impl FnOnce(&mut Stamps) -> T) -> Result<T, StartError> {
        let (before, files) = (self.stamps.record().clone(), &self.member.files);
        let result = change(&mut self.stamps);
        if *self.stamps.record() != before {
            worker::stamps::write(&*files.disk, &files.dir, self.stamps.record())?;
        }
        Ok(result)
    }

    /// Whether this member reads the messages of `peer`, which has `shown` this history.
    fn admit(
        &mut self,
        cluster: ClusterId,
        peer: MemberId,
        shown: &History,
    ) -> Result<bool, StartError> {
        if self.history(cluster, peer).admit(shown).is_err() {
            self.update(|stamps| stamps.refuse(peer, shown))?;
            return Ok(false);
        }
        if let Some(record) = &mut self.restore
            && record.note(peer, shown.origin)
        {
            origin::write(&*self.member.files.disk, &self.member.files.dir, record)?;
        }
        self.update(|stamps| shown.founding.iter().for_each(|it| stamps.meet(it)))?;
        Ok(true)
    }

    fn may_send(&mut self, kind: MessageType, to: MemberId) -> Result<bool, StartError> {
        let is_published = self.member.outside.is_published;
        self.update(|stamps| {
            if is_published {
                stamps.caught_up();
            }
            stamps.send(kind, to)
        })
    }
}

impl Hosts {
    /// Stopped machines with empty disks.
    pub(super) fn new(seed: u64) -> Self {
        let mut world = World::new(Plan::quiet(seed, HOSTS as u64));
        let host = |founder: &InitialMember| {
            let id = bootstrap::member_id(&founder.peer_urls, TOKEN);
            let slot = &world.slots[&id];
            let (disk, setup) = (slot.disk.clone(), slot.setup.clone());
            Host { id, disk, setup, process: None, starts_at: None, acknowledged: Vec::new() }
        };
        Self {
            hosts: world.founders.iter().map(host).collect(),
            rng: Rng::new(world.rng.next_u64()),
            time: world.time.clone(),
            founders: world.founders.clone(),
            cluster: world.identity.cluster,
            has_faults: false,
            is_etcd: false,
            parcels: Vec::new(),
        }
    }

    /// Schedules the start of a machine, within the time `most`.
    pub(super) fn start_within(&mut self, at: usize, most: Duration) {
        self.hosts[at].starts_at = Some(self.time.now() + within(&mut self.rng, most));
    }

    /// Lets the database of a member catch up with its log.
    pub(super) fn commit_database(&mut self, at: usize) -> Result<(), Failure> {
        if let Some(Process { member, .. }) = &mut self.hosts[at].process {
            let ticket = member.ticket();
            member.inbox.push_back(Input::CommitDatabase { ticket });
        }
        self.run_for(20 * TURN_MAX)
    }

    /// Stops a machine, with a complete database.
    pub(super) fn stop(&mut self, at: usize) -> Result<(), Failure> {
        self.commit_database(at)?;
        self.hosts[at].process = None;
        self.parcels.retain(|it| it.from != at);
        Ok(())
    }

    /// Sends a put to the member of a machine, if it runs.
    pub(super) fn put(&mut self, at: usize, key: String) {
        let Some(Process { member, puts, .. }) = &mut self.hosts[at].process else { return };
        let id = member.ids.next();
        let mut request = InternalRaftRequest {
            header: Some(RequestHeader { id: id.get(), ..RequestHeader::default() }),
            put: Some(PutRequest { key: key.clone().into(), ..PutRequest::default() }),
            ..InternalRaftRequest::default()
        };
        member.shared().prepare_request(&mut request);
        member.inbox.push_back(Input::Propose { id, data: request.encode_to_vec().into() });
        puts.insert(id, key);
    }

    pub(super) fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let until = self.time.now() + duration;
        while self.time.now() < until {
            self.time.advance_to(self.time.now() + within(&mut self.rng, TURN_MAX));
            for at in 0..HOSTS {
                let result = self.turn(at);
                if self.hosts[at].disk.crashed() {
                    self.crash(at)?;
                } else if let Err(error) = result {
                    return Err(Failure::Crash(format!("m{at} stops: {error}")));
                }
            }
        }
        Ok(())
    }

    fn crash(&mut self, at: usize) -> Result<(), Failure> {
        let host = &mut self.hosts[at];
        host.process = None;
        if self.rng.one_in(2) {
            host.disk.restart();
        } else {
            host.disk = after_power_loss(&host.disk, &mut self.rng)?;
        }
        self.start_within(at, DOWN_MAX);
        Ok(())
    }

    fn start(&mut self, at: usize) -> Result<(), StartError> {
        let Host { disk, setup, process, .. } = &mut self.hosts[at];
        let has_crash = self.has_faults && self.rng.one_in(2);
        let operations = disk.operations() + self.rng.below(CRASH_OPERATIONS_MAX);
        disk.crash_at(if has_crash { operations } else { u64::MAX });
        let (shared, dir) = (Arc::new(disk.clone()) as Arc<dyn Disk>, DataDir::new(ROOT));
        let (name, files) = (&self.founders[at].name, setup.settings.files());
        bootstrap::create(&shared, &dir, name, &self.founders, TOKEN, &files)?;
        let found = Found::open(disk, setup)?;
        let (opened, fresh) = (found.opened(), Stamp(self.rng.next_u64()));
        let stamps = match self.is_etcd {
            true => Stamps::resume(opened.identity.member, <_>::default()),
            false => worker::stamps::establish(&*shared, &dir, opened, false, fresh)?,
        };
        let restore = opened.origin.clone();
        let member = Member::start(found, setup, self.rng.next_u64())?;
        *process = Some(Process { member, restore, stamps, puts: BTreeMap::new() });
        Ok(())
    }

    /// Lets a machine start, receive, work and send.
    fn turn(&mut self, at: usize) -> Result<(), Box<dyn std::error::Error>> {
        let now = self.time.now();
        if self.hosts[at].starts_at.take_if(|it| *it <= now).is_some() {
            self.start(at)?;
        }
        let is_due = |it: &mut Parcel| it.to == at && it.arrives_at <= now;
        for parcel in Vec::from_iter(self.parcels.extract_if(.., is_due)) {
            self.receive(parcel)?;
        }
        let Host { process: Some(process), acknowledged, disk, .. } = &mut self.hosts[at] else {
            return Ok(());
        };
        let member = &mut process.member;
        if member.has_work(Task::Pump) || member.deadline() <= now {
            member.work(Task::Pump, &mut self.rng)?;
        }
        for task in TASKS {
            if member.has_work(task) && !disk.crashed() && !self.rng.one_in(4) {
                member.work(task, &mut self.rng)?;
            }
        }
        if disk.crashed() {
            return Ok(());
        }
        member.outside.shown.clear();
        for notification in member.outside.notifications.drain(..) {
            if let Notification::Applied(id, Ok(_)) = notification {
                acknowledged.extend(process.puts.remove(&id));
            }
        }
        for sent in std::mem::take(&mut member.outside.sent) {
            self.send(at, sent)?;
        }
        Ok(())
    }

    fn send(&mut self, from: usize, sent: Sent) -> Result<(), StartError> {
        let (Sent::Message(message) | Sent::Snapshot(message, _)) = &sent;
        let peer = MemberId(message.to());
        let to = self.hosts.iter().position(|it| it.id == peer);
        let (Some(to), Some(process)) = (to, &mut self.hosts[from].process) else { return Ok(()) };
        let is_lost =
            self.has_faults && matches!(sent, Sent::Message(_)) && self.rng.one_in(LOSE_ONE_IN);
        if process.may_send(message.r#type(), peer)? && !is_lost {
            let shown = (!self.is_etcd).then(|| process.history(self.cluster, peer));
            let arrives_at = self.time.now() + within(&mut self.rng, DELAY_MAX);
            self.parcels.push(Parcel { arrives_at, from, to, shown, sent });
        }
        Ok(())
    }

    fn receive(&mut self, Parcel { from, to, shown, sent, .. }: Parcel) -> Result<(), StartError> {
        let (peer, member, mut ok) = (self.hosts[from].id, self.hosts[to].id, false);
        let is_snapshot = matches!(sent, Sent::Snapshot(..));
        if let Some(process) = &mut self.hosts[to].process
            && shown.map_or(Ok(true), |shown| process.admit(self.cluster, peer, &shown))?
        {
            let (Sent::Message(message) | Sent::Snapshot(message, _)) = &sent;
            process.stamps.receive(message);
            match sent {
                Sent::Message(it) => process.member.inbox.push_back(Input::Message(Box::new(it))),
                Sent::Snapshot(message, file) => {
                    ok = process.member.receive(message, &file).is_ok()
                }
            }
        }
        if let Some(sender) = self.hosts[from].process.as_mut().filter(|_| is_snapshot) {
            sender.member.inbox.push_back(Input::SnapshotSent { member, ok });
        }
        Ok(())
    }
}
