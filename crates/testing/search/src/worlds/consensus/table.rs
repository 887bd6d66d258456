//! The searches of raft: their first states, their bounds in both sizes, and their mutants.

use base::mutant::Mutant;

use super::bounds::{Bounds, Budget, Puts, Settings};
use super::cluster::Cluster;
use super::item::Change::{AddVoter, Remove};
use super::situation::{
    ACKNOWLEDGED, COMMITTED, ELECTED, FOLLOWER_READ, LEADER_READ, LEARNER_READ, LOST_WRITE,
    RECOVERED, REPLACED, SNAPSHOT, TORN, TORN_COMMIT_INDEX,
};
use super::starts::{self, Prepared};
use super::world::Consensus;
use crate::{Search, Size, Start};

pub(in crate::worlds) const SEARCHES: &[Search] = &[
    Search {
        name: "raft-election",
        start: election,
        mutants: &[
            Mutant::VoteTwice,
            Mutant::VoteBeforeSync,
            Mutant::ElectWithoutQuorum,
            Mutant::EntriesWithoutSync,
            Mutant::AnswerBeforeDisk,
        ],
    },
    Search {
        name: "raft-election-without-pre-vote",
        start: election_without_pre_vote,
        mutants: &[Mutant::VoteTwice, Mutant::CountOldVotes],
    },
    Search {
        name: "raft-replication",
        start: replication,
        mutants: &[Mutant::CommitWithoutQuorum, Mutant::ForwardTwice],
    },
    Search { name: "raft-two-faults", start: two_faults, mutants: &[Mutant::CommitWithoutQuorum] },
    Search {
        name: "raft-lossy-restart",
        start: lossy_restart,
        mutants: &[Mutant::VoteForOlderLog],
    },
    Search { name: "raft-failover", start: failover, mutants: &[Mutant::VoteForOlderLog] },
    Search { name: "raft-suspicion", start: suspicion, mutants: &[Mutant::VoteForOlderLog] },
    Search { name: "raft-figure-8", start: figure_8, mutants: &[Mutant::CommitEarlierTerm] },
    Search {
        name: "raft-divergent-logs",
        start: divergent_logs,
        mutants: &[
            Mutant::AcknowledgeEntireLog,
            Mutant::AppendWithoutMatch,
            Mutant::HeartbeatCommitsAll,
        ],
    },
    Search { name: "raft-transfer", start: transfer, mutants: &[Mutant::VoteForOlderLog] },
    Search { name: "raft-snapshot", start: snapshot, mutants: &[Mutant::SnapshotKeepsMembers] },
    Search {
        name: "raft-late-snapshot",
        start: late_snapshot,
        mutants: &[Mutant::SnapshotReplacesMatchingLog],
    },
    Search { name: "raft-two-reads", start: two_reads, mutants: &[Mutant::SkipReadRound] },
    Search { name: "raft-reads", start: reads, mutants: &[Mutant::SkipReadRound] },
    Search {
        name: "raft-reads-at-a-learner",
        start: reads_at_a_learner,
        mutants: &[Mutant::ReadWithAnyMember],
    },
    Search {
        name: "raft-reads-among-five",
        start: reads_among_five,
        mutants: &[Mutant::ReadWithAnyMember, Mutant::KeepReadConfirmations],
    },
    Search {
        name: "raft-reads-of-a-sole-etcd-voter",
        start: reads_of_a_sole_etcd_voter,
        mutants: &[Mutant::TrustEarlyReadIndex, Mutant::ReadBeforeApplied],
    },
    Search { name: "raft-1-to-2", start: one_to_two, mutants: &[Mutant::ElectWithoutQuorum] },
    Search {
        name: "raft-2-to-1-leader",
        start: two_to_one_without_leader,
        mutants: &[Mutant::ApplyChangeBeforeSync, Mutant::AnswerChangeAtOnce],
    },
    Search {
        name: "raft-2-to-1-follower",
        start: two_to_one_without_follower,
        mutants: &[Mutant::ApplyChangeBeforeSync, Mutant::RemovedKeepsVote],
    },
    Search {
        name: "raft-2-to-3",
        start: two_to_three,
        mutants: &[
            Mutant::ApplyChangeBeforeSync,
            Mutant::AnswerChangeAtOnce,
            Mutant::VoteWithoutCommit,
        ],
    },
    Search {
        name: "raft-4-to-3",
        start: four_to_three,
        mutants: &[
            Mutant::ApplyChangeBeforeSync,
            Mutant::AnswerChangeAtOnce,
            Mutant::VoteWithoutCommit,
        ],
    },
    Search { name: "raft-two-changes", start: two_changes, mutants: &[Mutant::AnswerChangeAtOnce] },
    Search {
        name: "raft-torn-catch-up",
        start: torn_catch_up,
        mutants: &[Mutant::TrustTornCommit],
    },
];

const NONE: Budget = Budget::NONE;

fn world(start: &'static str, prepared: Prepared, bounds: Bounds) -> Box<dyn Start> {
    match prepared {
        Ok(cluster) => Box::new(Consensus::new(start, cluster, bounds)),
        Err(violation) => Box::new(violation),
    }
}

fn choose(size: Size, quick: Budget, full: Budget) -> Budget {
    if size == Size::Quick { quick } else { full }
}

fn election(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 2, crashes: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { stalls: 1, ..quick }),
        impatient: &[1, 2],
        fragile: &[1, 3],
        situations: &[ELECTED, COMMITTED, RECOVERED],
        ..Bounds::NONE
    };
    world("3 voters, no leader", Cluster::found(3, 3, Settings::DEFAULT), bounds)
}

fn election_without_pre_vote(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 3, crashes: 1, stalls: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { timeouts: 4, faults: 1, ..quick }),
        impatient: &[1, 2],
        fragile: &[1, 3],
        cut: &[(1, 2)],
        situations: &[ELECTED, COMMITTED, RECOVERED],
        ..Bounds::NONE
    };
    let settings = Settings { pre_vote: false, ..Settings::DEFAULT };
    world("3 voters, no leader", Cluster::found(3, 3, settings), bounds)
}

fn replication(size: Size) -> Box<dyn Start> {
    let quick = Budget { puts: 2, crashes: 1, stalls: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { faults: 1, ..quick }),
        serving: &[1, 2],
        fragile: &[1, 2],
        situations: &[COMMITTED, TORN, TORN_COMMIT_INDEX, LOST_WRITE, RECOVERED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads", starts::led(3, 3, Settings::DEFAULT), bounds)
}

/// Two faults can repeat a message after a later one.
fn two_faults(size: Size) -> Box<dyn Start> {
    let quick = Budget { puts: 2, faults: 2, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { heartbeats: 1, ..quick }),
        serving: &[1],
        situations: &[COMMITTED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads", starts::led(3, 3, Settings::DEFAULT), bounds)
}

fn lossy_restart(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, crashes: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { stalls: 1, ..quick }),
        impatient: &[1, 2, 3],
        fragile: &[1, 2, 3],
        crash_loses_messages: true,
        situations: &[ELECTED, COMMITTED, REPLACED, RECOVERED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads and has sent a put", starts::put_in_flight(Settings::DEFAULT), bounds)
}

fn failover(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, stalls: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { faults: 1, ..quick }),
        impatient: &[1, 2, 3],
        fragile: &[1, 2],
        situations: &[ELECTED, COMMITTED, REPLACED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads and has sent a put", starts::put_in_flight(Settings::DEFAULT), bounds)
}

fn suspicion(size: Size) -> Box<dyn Start> {
    let quick = Budget { suspicions: 2, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(
            size,
            quick,
            Budget { timeouts: 1, crashes: 1, stalls: 1, faults: 0, ..quick },
        ),
        impatient: &[2, 3],
        fragile: &[2, 3],
        away: &[1],
        situations: &[ELECTED, COMMITTED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads and has sent a put", starts::put_in_flight(Settings::DEFAULT), bounds)
}

fn figure_8(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, crashes: 1, stalls: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { timeouts: 2, stalls: 1, ..NONE }),
        impatient: &[1, 3],
        fragile: &[1, 2, 3],
        situations: &[ELECTED, COMMITTED, REPLACED],
        ..Bounds::NONE
    };
    let prepared = starts::figure_8(Settings { puts: Puts::Large, ..Settings::DEFAULT });
    world("3 voters, 1 and 3 have led and differ in their last entry", prepared, bounds)
}

fn divergent_logs(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, heartbeats: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { stalls: 1, ..quick }),
        impatient: &[1, 2],
        fragile: &[1, 2],
        situations: &[ELECTED, COMMITTED, REPLACED],
        ..Bounds::NONE
    };
    let prepared = starts::divergent(Settings { puts: Puts::Medium, ..Settings::DEFAULT });
    world("3 voters, 1 and 2 have led and differ in their last two entries", prepared, bounds)
}

fn transfer(size: Size) -> Box<dyn Start> {
    let quick = Budget { transfers: 2, puts: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { crashes: 1, stalls: 1, ..quick }),
        impatient: &[2],
        serving: &[1],
        fragile: &[2],
        situations: &[ELECTED, COMMITTED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads", starts::led(3, 3, Settings::DEFAULT), bounds)
}

fn snapshot(size: Size) -> Box<dyn Start> {
    let quick = Budget { heartbeats: 1, puts: 1, crashes: 1, stalls: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { heartbeats: 2, compactions: 1, ..quick }),
        impatient: &[3],
        serving: &[1],
        fragile: &[1, 3],
        away: &[2, 4],
        situations: &[SNAPSHOT, COMMITTED, LOST_WRITE],
        ..Bounds::NONE
    };
    let start = "3 voters, 1 leads and has compacted a put and a change that 3 lacks";
    world(start, starts::compacted(Settings::DEFAULT), bounds)
}

fn late_snapshot(size: Size) -> Box<dyn Start> {
    let quick = Budget { heartbeats: 2, crashes: 1, stalls: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { puts: 1, ..quick }),
        impatient: &[3],
        serving: &[1],
        fragile: &[1, 3],
        away: &[2],
        situations: &[SNAPSHOT, COMMITTED],
        ..Bounds::NONE
    };
    let start = "3 voters, 1 leads and has compacted one of two puts that are in flight to 3";
    world(start, starts::compacted_during_probe(Settings::DEFAULT), bounds)
}

fn reads(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, reads: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { stalls: 1, ..quick }),
        impatient: &[2],
        serving: &[1, 2, 3],
        fragile: &[1, 2],
        situations: &[ELECTED, LEADER_READ, FOLLOWER_READ],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads and has sent a put", starts::put_in_flight(Settings::DEFAULT), bounds)
}

fn two_reads(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, heartbeats: 1, reads: 2, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { stalls: 1, faults: 1, ..quick }),
        impatient: &[2],
        serving: &[1, 3],
        fragile: &[1, 3],
        cut: &[(1, 2)],
        situations: &[ELECTED, LEADER_READ, FOLLOWER_READ],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads", starts::led(3, 3, Settings::DEFAULT), bounds)
}

fn reads_at_a_learner(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, puts: 1, reads: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { faults: 1, ..quick }),
        impatient: &[2],
        serving: &[1, 4],
        cut: &[(1, 2)],
        situations: &[ELECTED, LEARNER_READ],
        ..Bounds::NONE
    };
    let prepared = starts::with_learners(3, 4, Settings::DEFAULT);
    world("3 voters, the learner 4, 1 leads", prepared, bounds)
}

fn reads_among_five(size: Size) -> Box<dyn Start> {
    let quick = Budget { heartbeats: 1, reads: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { faults: 1, ..quick }),
        serving: &[1, 2, 5],
        situations: &[LEADER_READ, FOLLOWER_READ],
        ..Bounds::NONE
    };
    let prepared = starts::led_again(5, Settings::DEFAULT);
    let prepared = prepared.and_then(|cluster| starts::deposed(cluster, &[2, 3, 4]));
    world("5 voters, 1 has led twice, and 1 and 5 have missed that 2 leads", prepared, bounds)
}

fn reads_of_a_sole_etcd_voter(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, puts: 1, reads: 1, crashes: 1, stalls: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { heartbeats: 1, ..quick }),
        impatient: &[1],
        serving: &[1, 2],
        fragile: &[1, 2],
        situations: &[ELECTED, LOST_WRITE, LEADER_READ, LEARNER_READ],
        ..Bounds::NONE
    };
    let prepared = starts::with_learners(1, 2, Settings { etcd: &[1], ..Settings::DEFAULT });
    world("the voter 1, the learner 2", prepared, bounds)
}

/// The bounds that the changes of one or two voters share.
fn small_change(size: Size) -> Bounds {
    let quick = Budget { timeouts: 1, puts: 1, crashes: 1, stalls: 1, ..NONE };
    Bounds {
        budget: choose(size, quick, Budget { faults: 1, ..quick }),
        impatient: &[1, 2],
        serving: &[1, 2],
        fragile: &[1, 2],
        situations: &[ACKNOWLEDGED, ELECTED, TORN, RECOVERED],
        ..Bounds::NONE
    }
}

fn one_to_two(size: Size) -> Box<dyn Start> {
    // Both members must be able to campaign in one term.
    let small = small_change(size);
    let budget = Budget { timeouts: 2, ..small.budget };
    let bounds = Bounds { changes: &[AddVoter(2)], budget, ..small };
    world("the voter 1, and 2 with an empty disk", starts::led(1, 2, Settings::DEFAULT), bounds)
}

fn two_to_one_without_leader(size: Size) -> Box<dyn Start> {
    let bounds = Bounds { changes: &[Remove(1)], ..small_change(size) };
    world("2 voters, 1 leads", starts::led(2, 2, Settings::DEFAULT), bounds)
}

fn two_to_one_without_follower(size: Size) -> Box<dyn Start> {
    let bounds = Bounds { changes: &[Remove(2)], ..small_change(size) };
    world("2 voters, 1 leads", starts::led(2, 2, Settings::DEFAULT), bounds)
}

fn two_to_three(size: Size) -> Box<dyn Start> {
    let quick = Budget { heartbeats: 1, puts: 1, faults: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { puts: 1, crashes: 1, stalls: 1, faults: 1, ..NONE }),
        changes: &[AddVoter(3)],
        impatient: &[2, 3],
        serving: &[1],
        fragile: &[1, 2, 3],
        situations: &[ACKNOWLEDGED, RECOVERED],
        ..Bounds::NONE
    };
    let prepared = starts::with_learners(2, 3, Settings::DEFAULT);
    world("2 voters, the learner 3, 1 leads", prepared, bounds)
}

fn four_to_three(size: Size) -> Box<dyn Start> {
    let quick = Budget { puts: 1, stalls: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { crashes: 1, ..quick }),
        changes: &[Remove(4)],
        impatient: &[2],
        serving: &[1],
        fragile: &[1, 2],
        situations: &[ACKNOWLEDGED, RECOVERED],
        ..Bounds::NONE
    };
    world("4 voters, 1 leads", starts::led(4, 4, Settings::DEFAULT), bounds)
}

fn two_changes(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { crashes: 1, stalls: 1, ..quick }),
        changes: &[Remove(3), Remove(1)],
        impatient: &[2],
        serving: &[1, 2],
        fragile: &[1, 2],
        situations: &[ACKNOWLEDGED, ELECTED, RECOVERED],
        ..Bounds::NONE
    };
    world("3 voters, 1 leads", starts::led(3, 3, Settings::DEFAULT), bounds)
}

fn torn_catch_up(size: Size) -> Box<dyn Start> {
    let quick = Budget { timeouts: 1, heartbeats: 1, crashes: 1, stalls: 1, ..NONE };
    let bounds = Bounds {
        budget: choose(size, quick, Budget { faults: 1, ..quick }),
        impatient: &[2, 3],
        serving: &[1],
        fragile: &[3],
        away: &[4, 5],
        situations: &[TORN, RECOVERED],
        ..Bounds::NONE
    };
    let start = "1 leads, and has made 3 voters into 5 and committed a put while 3 was away";
    world(start, starts::two_promotions(Settings { etcd: &[2], ..Settings::DEFAULT }), bounds)
}
