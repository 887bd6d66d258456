//! The parameters of a simulated member, and how an operator changes them.

use std::sync::Arc;
use std::time::Duration;

use base::{MemberId, Rng};
use node::requests::lease;
use node::{CommitPace, Priority};
use store::StoreOptions;
use store::lease::Checkpoints;

use crate::clock::Skewed;
use crate::plan::{Pace, Plan, Settings};

/// The parameters of a member.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The member's storage and snapshot settings.
    pub settings: Settings,
    /// The speed of the member's workers.
    pub pace: Pace,
    /// The member's clock.
    pub clock: Arc<Skewed>,
    /// The length of a tick.
    pub heartbeat: Duration,
    /// Ticks without a leader before an election.
    pub election_ticks: u32,
    /// Whether the member holds a pre-vote before an election.
    pub pre_vote: bool,
    /// Whether the member has `--auto-move-leader`.
    pub auto_move_leader: bool,
    /// Whether the member has `--replica`.
    pub is_replica: bool,
    /// How much the member is preferred as the leader.
    pub priority: Priority,
    /// The kind of lease checkpoints, if `settings` turns them on.
    pub checkpoints: Checkpoints,
}

impl Setup {
    /// The options for the member's store.
    pub(super) fn store(&self, member: MemberId) -> StoreOptions {
        let min_lease_ttl = lease::minimum_ttl(self.heartbeat, self.election_ticks);
        StoreOptions { min_lease_ttl, ..self.settings.store(member) }
    }

    /// Draws the member's settings again, whatever those of the other members are.
    pub(crate) fn change(&mut self, plan: &Plan, rng: &mut Rng) {
        self.settings = Settings {
            // These sizes belong to the run's plan.
            segment_bytes: self.settings.segment_bytes,
            bounds: self.settings.bounds,
            quota_bytes: self.settings.quota_bytes,
            max_learners: *rng.pick(&[0, 1, 1, 1, 2, 3]),
            commit_pace: CommitPace {
                interval: Duration::from_millis(*rng.pick(&[30, 100, 100, 300])),
                changes_max: *rng.pick(&[50, 10_000]),
            },
            ..Settings::draw(rng)
        };
        let heartbeat_ms: u32 = *rng.pick(&[50, 100, 100, 100]);
        self.heartbeat = Duration::from_millis(heartbeat_ms.into());
        self.election_ticks = *rng.pick(&[500, 1_000, 1_000, 2_000]) / heartbeat_ms;
        self.pre_vote = plan.pre_vote || rng.one_in(2);
        self.auto_move_leader = plan.pre_vote || rng.one_in(2);
        self.priority = *rng.pick(&plan.priorities);
        self.checkpoints = *rng.pick(&[Checkpoints::On, Checkpoints::Persisted]);
    }
}
