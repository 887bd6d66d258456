//! Worlds of three real nodes, for the protocols that Quorate adds to raft: the repetition of
//! forwarded writes (decision 074), leases across a change of leader (103), and repair (046).
//!
//! Each member runs the code of `node`, `raft` and `store::lease`. Its workers and files are a
//! model (`workers.rs`). Messages and the effects of slow workers interleave freely with the
//! actions of a world's plan, which can each happen at any moment, up to their budget.
//!
//! *Absent.* What the worlds of `raft` search: elections that fail or overlap (except for those of
//! a transfer), raft's messages out of order or of an earlier term, reads, and torn writes. Also
//! etcd members, clocks that drift, publications, the timers of healthy followers, and inputs that
//! reach a node in one batch.

mod cluster;
mod command;
mod judge;
mod member;
mod network;
mod plan;
mod shared;
mod workers;

use std::time::Duration;

use base::Generation;
use base::mutant::Mutant;
use node::Finder;

use crate::{Search, Size, Start};
use cluster::{Cluster, REPAIRED, SNAPSHOT, TRANSFER};
use judge::{CHECKPOINTED, EXPIRED, MISSING, RENEWED, REPEATED};
use plan::Action::{
    AddLearner, CommitDatabase, Damage, Elect, Grant, Lose, Put, QueryTtl, Renew, Restart, Revoke,
    Wait,
};
use plan::Plan;
use plan::Preparation::{Do, Settle, SettleWithout};
use workers::Worker;

/// A reader of the member's current database.
const READER: Finder = Finder::Reader(Generation::NEWEST);

/// The searches of this subject.
pub(super) const SEARCHES: &[Search] = &[
    Search {
        name: "forward-leaders",
        start: |size| start(forward_leaders(size)),
        mutants: &[Mutant::ForwardTwice, Mutant::RepeatUndecided, Mutant::BoundToAnyTerm],
    },
    Search {
        name: "forward-snapshot",
        start: |size| start(forward_snapshot(size)),
        mutants: &[Mutant::RepeatAfterSnapshot],
    },
    Search {
        name: "lease-election",
        start: |size| start(lease_election(size)),
        mutants: &[Mutant::ExpireEarly],
    },
    Search {
        name: "lease-deposed",
        start: |size| start(lease_deposed(size)),
        mutants: &[Mutant::RenewWithoutQuorum, Mutant::PromoteWithoutTime],
    },
    Search {
        name: "lease-handover",
        start: |size| start(lease_handover(size)),
        mutants: &[Mutant::RenewWithoutTime, Mutant::RenewBeforeSync],
    },
    Search {
        name: "lease-revoke",
        start: |size| start(lease_revoke(size)),
        mutants: &[Mutant::ExpireReusedId],
    },
    Search {
        name: "lease-checkpoints",
        start: |size| start(lease_checkpoints(size)),
        mutants: &[Mutant::RenewalKeepsCheckpoint],
    },
    Search {
        name: "repair-follower",
        start: |size| start(repair_follower(size)),
        mutants: &[Mutant::RepairAsksOnce],
    },
    Search {
        name: "repair-lagging",
        start: |size| start(repair_lagging(size)),
        mutants: &[Mutant::RepairAheadOfLog, Mutant::RepairKeepsMembers],
    },
    Search {
        name: "repair-snapshot",
        start: |size| start(repair_snapshot(size)),
        mutants: &[Mutant::DiscardWantedCopy],
    },
    Search {
        name: "repair-lost-snapshots",
        start: |size| start(lost_snapshots(size)),
        mutants: &[Mutant::ForgetDeferredSnapshot],
    },
    Search {
        name: "repair-leader",
        start: |size| start(repair_leader(size)),
        mutants: &[Mutant::RepairWithOlderCopy],
    },
    Search {
        name: "repair-transfer",
        start: |size| start(repair_transfer(size)),
        mutants: &[Mutant::RepairWithOlderCopy],
    },
];

fn start(plan: Plan) -> Box<dyn Start> {
    match Cluster::new(plan) {
        Ok(cluster) => Box::new(cluster),
        Err(violation) => Box::new(violation),
    }
}

/// A budget for CI, and one for the full search.
const fn times(size: Size, quick: u8, full: u8) -> u8 {
    if matches!(size, Size::Quick) { quick } else { full }
}

/// A client writes at a follower that is slow to apply, or at the leader, while the leader changes.
fn forward_leaders(size: Size) -> Plan {
    Plan {
        budgets: vec![
            (1, vec![Put(3), Put(1)]),
            (times(size, 1, 2), vec![Elect(2, 1), Elect(2, 3), Elect(3, 2), Elect(1, 2)]),
            (1, vec![Lose, Restart(1)]),
        ],
        slow: vec![(3, Worker::Apply)],
        situations: vec![REPEATED],
        ..Plan::default()
    }
}

/// Member 3 has forwarded a write, and missed its commit. Only a snapshot has that write now.
fn forward_snapshot(size: Size) -> Plan {
    Plan {
        prepare: vec![Do(Put(3)), SettleWithout(3)],
        budgets: vec![(1, vec![Elect(2, 1)]), (times(size, 1, 2), vec![Put(3)]), (1, vec![Lose])],
        slow: vec![(3, Worker::Apply)],
        drops_applied_entries: true,
        situations: vec![SNAPSHOT],
        ..Plan::default()
    }
}

/// What the worlds of leases share: a lease that member 1 has just granted. It outlives one wait,
/// but not two.
fn leased() -> Plan {
    Plan {
        prepare: vec![Do(Grant(1)), Settle],
        heartbeat: Duration::from_millis(100),
        delivers_bursts: true,
        situations: vec![RENEWED, EXPIRED, MISSING],
        ..Plan::default()
    }
}

/// The lease is renewed at the old or the new leader, while all members reach each other.
fn lease_election(size: Size) -> Plan {
    Plan {
        budgets: vec![
            (2, vec![Wait]),
            (1, vec![Renew(1), Renew(2)]),
            (times(size, 0, 1), vec![Elect(2, 3)]),
        ],
        ..leased()
    }
}

/// The old leader never learns that it has been replaced.
fn lease_deposed(size: Size) -> Plan {
    Plan {
        budgets: vec![
            (2, vec![Wait]),
            (2, vec![Renew(1), Renew(2)]),
            (1, vec![Elect(2, 3)]),
            (times(size, 0, 1), vec![Revoke(1), Revoke(2)]),
        ],
        cut: vec![[1, 2]],
        ..leased()
    }
}

/// Leadership passes to a member that is slow to apply, and back.
fn lease_handover(size: Size) -> Plan {
    Plan {
        budgets: vec![
            (2, vec![Wait]),
            (1, vec![Renew(1), Renew(2)]),
            (times(size, 1, 2), vec![Elect(2, 1), Elect(1, 2)]),
            (1, vec![Revoke(1)]),
        ],
        slow: vec![(2, Worker::Apply)],
        cut: vec![[1, 3], [2, 3]],
        ..leased()
    }
}

/// A client revokes the lease and grants it again, while the leader is slow to apply that.
fn lease_revoke(size: Size) -> Plan {
    Plan {
        prepare: vec![Do(Grant(1)), Settle, Do(Wait)],
        budgets: vec![
            (1, vec![Wait]),
            (1, vec![Revoke(1)]),
            (1, vec![Grant(1)]),
            (times(size, 1, 2), vec![Renew(1), QueryTtl(1)]),
        ],
        slow: vec![(1, Worker::Apply)],
        cut: vec![[1, 3], [2, 3]],
        heartbeat: plan::WAIT,
        ..leased()
    }
}

/// The leader logs the remaining TTL, and the next leader starts from there.
fn lease_checkpoints(size: Size) -> Plan {
    Plan {
        budgets: vec![
            (2, vec![Wait]),
            (times(size, 1, 2), vec![Renew(1), Renew(2)]),
            (2, vec![Elect(2, 1), Elect(1, 2)]),
            (times(size, 0, 1), vec![Restart(2)]),
        ],
        cut: vec![[1, 3], [2, 3]],
        has_checkpoints: true,
        situations: vec![RENEWED, EXPIRED, CHECKPOINTED],
        ..leased()
    }
}

/// What the worlds of repair share.
fn repairing() -> Plan {
    Plan { delivers_bursts: true, recovers: true, situations: vec![REPAIRED], ..Plan::default() }
}

/// Any part of a follower finds damage during a write, and the follower may lose power.
fn repair_follower(size: Size) -> Plan {
    let finders = [READER, Finder::Apply, Finder::Commit];
    let slow = [(3, Worker::Apply), (3, Worker::Log), (3, Worker::Commit)];
    Plan {
        budgets: vec![
            (1, finders.map(|finder| Damage(3, finder)).into()),
            (1, vec![Put(1)]),
            (1, vec![CommitDatabase(3)]),
            (times(size, 1, 2), vec![Restart(3), Lose]),
        ],
        slow: slow[..times(size, 1, 3).into()].into(),
        ..repairing()
    }
}

/// A damaged follower with a slow log has missed a change of members.
fn repair_lagging(size: Size) -> Plan {
    let actions = [Restart(3), Put(1)];
    Plan {
        prepare: vec![Do(AddLearner(1)), SettleWithout(3), Do(Damage(3, READER))],
        budgets: vec![(1, vec![Wait]), (1, actions[..times(size, 1, 2).into()].into())],
        slow: vec![(3, Worker::Log)],
        ..repairing()
    }
}

/// A damaged follower lags so far that the leader sends a snapshot, which races with the lent ones.
fn repair_snapshot(size: Size) -> Plan {
    Plan {
        prepare: vec![Do(Put(1)), SettleWithout(3), Do(Damage(3, READER))],
        budgets: vec![
            (1, vec![Wait]),
            (1, vec![Restart(3)]),
            (times(size, 1, 2), vec![Lose, Damage(3, Finder::Apply)]),
        ],
        slow: vec![(3, Worker::Log), (3, Worker::Apply)],
        drops_applied_entries: true,
        situations: vec![REPAIRED, SNAPSHOT],
        ..repairing()
    }
}

/// A follower needs a snapshot, and transfers fail until the leader pauses between them.
fn lost_snapshots(size: Size) -> Plan {
    Plan {
        prepare: vec![Do(Put(1)), SettleWithout(3)],
        budgets: vec![(3, vec![Wait]), (times(size, 2, 3), vec![Lose])],
        drops_applied_entries: true,
        recovers: true,
        situations: vec![SNAPSHOT],
        ..Plan::default()
    }
}

/// The leader is damaged during a write, and perhaps a follower too. Its transfer fails.
fn repair_leader(size: Size) -> Plan {
    Plan {
        budgets: vec![
            (1, vec![Damage(1, READER), Damage(1, Finder::Apply)]),
            (1, vec![Put(1)]),
            (1, vec![Restart(1), Elect(2, 3)]),
            (times(size, 0, 1), vec![Damage(2, READER)]),
        ],
        slow: vec![(1, Worker::Apply)],
        loses_transfers: true,
        situations: vec![REPAIRED, TRANSFER],
        ..repairing()
    }
}

/// The repair of the leader overlaps with the election of its successor.
fn repair_transfer(size: Size) -> Plan {
    let mut faults = vec![Restart(1), Elect(2, 3)];
    if matches!(size, Size::Full) {
        // The successor then begins a second transfer.
        faults.push(Damage(2, READER));
    }
    let damages = vec![Damage(1, READER), Damage(1, Finder::Apply)];
    let budgets = vec![(1, damages), (1, vec![Put(1)]), (1, faults)];
    Plan { budgets, loses_transfers: false, ..repair_leader(size) }
}
