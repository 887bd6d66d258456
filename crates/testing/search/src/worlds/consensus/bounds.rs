//! What may happen in a world of raft members, and how often.

use std::fmt::Write as _;

use super::item::{Change, Id};

/// How many more events of each kind may happen, at all members together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    /// A member campaigns, or a leader fails its quorum check.
    pub(super) timeouts: u8,
    /// A follower believes that the leader's process is gone, and probes the others.
    pub(super) suspicions: u8,
    /// A leader sends a round of heartbeats.
    pub(super) heartbeats: u8,
    pub(super) puts: u8,
    pub(super) reads: u8,
    /// A leadership transfer is begun or cancelled.
    pub(super) transfers: u8,
    /// A member takes a snapshot, and drops the applied entries.
    pub(super) compactions: u8,
    /// A member crashes with any prefix of its unsynced records, and restarts.
    pub(super) crashes: u8,
    /// See [`super::member::Stall`].
    pub(super) stalls: u8,
    /// A message is lost, repeated or overtakes others, or a member is reported as unreachable.
    pub(super) faults: u8,
}

impl Budget {
    pub(super) const NONE: Self = Self {
        timeouts: 0,
        suspicions: 0,
        heartbeats: 0,
        puts: 0,
        reads: 0,
        transfers: 0,
        compactions: 0,
        crashes: 0,
        stalls: 0,
        faults: 0,
    };
}

/// The settings of all members, beside those that the product never varies.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) pre_vote: bool,
    pub(super) puts: Puts,
    /// The members that act as etcd does: they apply a change before its commit index is synced,
    /// send no commit index with votes, and as a sole voter answer reads before their first commit.
    pub(super) etcd: &'static [Id],
}

/// The size of the entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Puts {
    Small,
    /// Too large for a probe, which is then sent without entries.
    Medium,
    /// Every entry fills an append.
    Large,
}

impl Settings {
    pub(super) const DEFAULT: Self = Self { pre_vote: true, puts: Puts::Small, etcd: &[] };
}

/// The bounds of a search.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) budget: Budget,
    /// The changes of members, which are proposed in this order.
    pub(super) changes: &'static [Change],
    /// The members that may time out, suspect the leader, or be the target of a transfer.
    pub(super) impatient: &'static [Id],
    /// The members that take puts, reads and changes.
    pub(super) serving: &'static [Id],
    /// The members that may crash, stall and compact.
    pub(super) fragile: &'static [Id],
    /// The pairs of members between which all messages are lost.
    pub(super) cut: &'static [(Id, Id)],
    /// The members that get no messages. They take part only in [`super::recovery`].
    pub(super) away: &'static [Id],
    /// Whether a crash loses all messages to and from the member, instead of none.
    pub(super) crash_loses_messages: bool,
    /// The situations that the search must reach.
    pub(super) situations: &'static [&'static str],
}

impl Bounds {
    pub(super) const NONE: Self = Self {
        budget: Budget::NONE,
        changes: &[],
        impatient: &[],
        serving: &[],
        fragile: &[],
        cut: &[],
        away: &[],
        crash_loses_messages: false,
        situations: &[],
    };

    pub(super) fn connects(&self, from: Id, to: Id) -> bool {
        !self.away.contains(&to)
            && !self.cut.contains(&(from, to))
            && !self.cut.contains(&(to, from))
    }

    pub(super) fn describe(&self, settings: Settings) -> String {
        let budget = self.budget;
        let counts = [
            ("timeouts", budget.timeouts, self.impatient),
            ("suspicions", budget.suspicions, self.impatient),
            ("transfers", budget.transfers, self.impatient),
            ("puts", budget.puts, self.serving),
            ("reads", budget.reads, self.serving),
            ("crashes", budget.crashes, self.fragile),
            ("stalls", budget.stalls, self.fragile),
            ("compactions", budget.compactions, self.fragile),
            ("rounds of heartbeats", budget.heartbeats, &[]),
            ("message faults", budget.faults, &[]),
        ];
        let mut parts = Vec::new();
        for (name, count, members) in counts.into_iter().filter(|(_, count, _)| *count > 0) {
            let mut part = format!("{name} {count}");
            if !members.is_empty() {
                let _infallible = write!(part, " at {members:?}");
            }
            parts.push(part);
        }
        parts.extend(self.changes.iter().map(|change| format!("{change} at {:?}", self.serving)));
        parts.extend(self.cut.iter().map(|(one, other)| format!("{one} is cut off from {other}")));
        parts.extend(self.away.iter().map(|id| format!("{id} is away")));
        parts.extend(settings.etcd.iter().map(|id| format!("{id} acts as etcd")));
        let notes = [
            (!settings.pre_vote, "no pre-vote"),
            (self.crash_loses_messages, "a crash loses the member's messages"),
            (settings.puts == Puts::Medium, "puts are too large for a probe"),
            (settings.puts == Puts::Large, "one entry in an append"),
        ];
        parts.extend(notes.into_iter().filter(|(is_on, _)| *is_on).map(|(_, it)| it.to_owned()));
        parts.join("; ")
    }
}
