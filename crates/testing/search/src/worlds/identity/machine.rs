//! A machine: its flags, its data directory and its process, and what the product makes of them.

use std::fmt;
use std::time::Duration;

use base::{ClusterId, MemberId, Term};
use node::origin;
use node::start::{
    Answer, History, Membership, Mode, Record, Settings, Stamp, StampRecord, Stamps, Status,
    Testimony, TokenHash,
};
use store::identity::{FIRST_TERM, member_id};

use super::backup::Source;
use super::log::{Log, unique};

pub(super) const MACHINES: usize = 4;

pub(super) const fn name(at: usize) -> &'static str {
    ["a", "b", "c", "d"][at]
}

pub(super) fn peer_url(at: usize) -> String {
    ["peer-", name(at)].concat()
}

pub(super) fn client_url(at: usize) -> String {
    ["client-", name(at)].concat()
}

/// The ID of a founder.
pub(super) fn founder_id(at: usize, token: &str) -> MemberId {
    member_id(&[peer_url(at)], token)
}

/// A set of machines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Set(pub(super) u8);

impl Set {
    pub(super) const THREE: Self = Self(0b0111);
    pub(super) const ALL: Self = Self(0b1111);

    pub(super) const fn only(at: usize) -> Self {
        Self(1 << at)
    }

    pub(super) fn of(is_in: impl Fn(usize) -> bool) -> Self {
        Self((0..MACHINES).map(|at| u8::from(is_in(at)) << at).sum())
    }

    pub(super) const fn has(self, at: usize) -> bool {
        self.0 >> at & 1 == 1
    }

    pub(super) const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, at: usize) -> Self {
        Self(self.0 & !(1 << at))
    }

    pub(super) const fn covers(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub(super) const fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        (0..MACHINES).filter(move |at| self.has(*at))
    }
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.iter().map(name)).join(","))
    }
}

/// The flags that say how a member enters its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Entry {
    #[default]
    New,
    Existing,
    AutoJoin,
    /// `--auto-join` and `--replica`.
    Replica,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Flags {
    /// `--initial-cluster`.
    pub(super) list: Set,
    pub(super) entry: Entry,
    pub(super) has_new_token: bool,
}

impl Flags {
    pub(super) const fn token(self) -> &'static str {
        if self.has_new_token { "new" } else { "old" }
    }

    pub(super) const fn has_auto_join(self) -> bool {
        matches!(self.entry, Entry::AutoJoin | Entry::Replica)
    }
}

/// A data directory that has a log.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Directory {
    pub(super) id: MemberId,
    pub(super) cluster: ClusterId,
    pub(super) log: Log,
    pub(super) origin: Option<origin::Record>,
    pub(super) stamps: Stamps,
    /// Ground truth: it has taken, with the state `existing`, the ID of a lost directory.
    pub(super) may_reuse_id: bool,
}

impl Directory {
    /// A directory that no member has opened yet.
    pub(super) fn new(id: MemberId, cluster: ClusterId, log: Log) -> Self {
        let founders = log.seats.iter().flatten().map(|seat| seat.id.get()).collect();
        let origin = log.is_restored().then(|| origin::Record {
            origin: log.keys.origin(),
            founders,
            admitted: vec![],
            shown: vec![],
        });
        let stamps = Stamps::resume(id, StampRecord::default());
        Self { id, cluster, log, origin, stamps, may_reuse_id: false }
    }

    /// What its member shows to `peer`, or to anyone who asks.
    pub(super) fn history(&self, peer: Option<MemberId>) -> History {
        History::of(
            self.cluster,
            self.origin.as_ref(),
            &self.stamps,
            &self.log.members_without_names(),
            peer,
        )
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Process {
    #[default]
    Off,
    /// It has been started in the present step, and answers nobody yet.
    Starting,
    /// It has no log, and waits to found or join a cluster.
    Waiting,
    /// It has opened its directory, and has not reached a quorum since.
    Open,
    /// It has reached a quorum, and has lost it again.
    Published,
    /// It follows a leader, or is one.
    Serving,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Machine {
    pub(super) flags: Flags,
    pub(super) process: Process,
    pub(super) directory: Option<Directory>,
    /// The record of `--auto-join`, and the note of a removal.
    pub(super) record: Record,
    /// Whether it has `--restore-from`. The operator removes that flag after the restore.
    pub(super) is_restoring: bool,
    /// What that flag has read.
    pub(super) staged: Option<Source>,
    /// The number of used directories that it has lost. All random numbers derive from it.
    pub(super) wipes: u8,
    /// Ground truth: the token with which it was removed while it ran with `--auto-join`.
    pub(super) removed_with: Option<&'static str>,
}

impl Machine {
    pub(super) fn settings(&self, at: usize) -> Settings {
        let listed = self.flags.list.iter().map(|at| (name(at).to_owned(), vec![peer_url(at)]));
        Settings {
            name: name(at).to_owned(),
            members: listed.collect(),
            token: self.flags.token().to_owned(),
            election_timeout: Duration::from_secs(1),
            is_replica: self.flags.entry == Entry::Replica,
            mode: match self.flags.entry {
                _ if self.is_restoring => Mode::Restore,
                Entry::New => Mode::New,
                Entry::Existing => Mode::Existing,
                Entry::AutoJoin | Entry::Replica => Mode::AutoJoin,
            },
            nesting: None,
        }
    }

    /// Whether it waits with `--auto-join` or `--restore-from`.
    pub(super) fn is_joining(&self) -> bool {
        self.process == Process::Waiting && (self.is_restoring || self.flags.has_auto_join())
    }

    /// The directory, if a member runs on it.
    pub(super) fn running(&self) -> Option<&Directory> {
        let is_open = matches!(self.process, Process::Open | Process::Published | Process::Serving);
        self.directory.as_ref().filter(|_| is_open)
    }

    /// Starts the member of the directory. Mirrors `worker::stamps::establish`.
    pub(super) fn open(&mut self, at: usize) {
        let Some(Directory { id, log, stamps, .. }) = &mut self.directory else { return };
        let term = match log.base {
            None => Term(0),
            Some(_) => Term(FIRST_TERM.0 + u64::from(log.has_run())),
        };
        let (fresh, is_alone) =
            (Stamp(unique(("stamp", at, self.wipes))), log.machines().len() == 1);
        *stamps = match Stamps::is_due(*id, term, term, stamps.record()) {
            true => Stamps::begin(*id, stamps.record(), fresh, is_alone),
            false => Stamps::resume(*id, stamps.record().clone()),
        };
        (self.process, self.record.nonce, self.record.seen) = (Process::Open, None, None);
        (self.is_restoring, self.staged) = (false, None);
    }

    pub(super) fn stop(&mut self) {
        self.process = Process::Off;
        if self.is_restoring && self.record.seen.is_none() {
            // The next start reads the source again, and draws a new nonce.
            self.wipe();
            self.is_restoring = true;
        }
    }

    /// Stops the process, and deletes the folder `member`. The note of a removal lies beside it.
    pub(super) fn wipe(&mut self) {
        // Other directories have shown no random number to anybody.
        let has_run = self.directory.as_ref().is_some_and(|it| it.log.has_run());
        let was_used = has_run || self.record.token.is_some();
        *self = Self {
            flags: self.flags,
            record: Record { removal: self.record.removal.take(), ..Record::default() },
            wipes: self.wipes + u8::from(was_used),
            removed_with: self.removed_with,
            ..Self::default()
        };
    }

    /// The member list of its running member.
    pub(super) fn membership(&self) -> Option<Membership> {
        let own = self.running()?;
        let token = Some(TokenHash::of(self.flags.token()));
        let testimony = Testimony { history: own.history(None), token };
        Some(Membership { cluster: own.cluster, members: own.log.members(), testimony })
    }

    /// What its peer port answers to a survey.
    pub(super) fn answer(&self, at: usize) -> Answer {
        let status = |cluster| self.record.status(&self.settings(at), cluster);
        let status = match self.running() {
            Some(own) if self.flags.has_auto_join() || self.record.token.is_some() => {
                status(Some(own.cluster))
            }
            Some(_) => Status::UNREPORTED,
            None if self.is_joining() && self.record.nonce.is_some() => status(None),
            None => return Answer::Unreachable(String::new()),
        };
        Answer::Reached { status, membership: self.membership() }
    }
}
