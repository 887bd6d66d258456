//! The timer of periodic work.

use std::time::Duration;

use member::Member;

/// Pauses between the runs of periodic work. A slow run delays the next one, so runs never pile up.
pub(crate) struct Ticker {
    pause: Duration,
    /// If set, runs are skipped while this member is not the leader.
    leader: Option<Member>,
}

impl Ticker {
    /// For work that every member does.
    pub(crate) fn every(pause: Duration) -> Self {
        Self { pause, leader: None }
    }

    /// For work that only the leader does.
    pub(crate) fn while_leader(member: &Member, pause: Duration) -> Self {
        Self { pause, leader: Some(member.clone()) }
    }

    /// Waits until the next run is due.
    pub(crate) async fn tick(&self) {
        loop {
            tokio::time::sleep(self.pause).await;
            if self.leader.as_ref().is_none_or(Member::is_leader) {
                return;
            }
        }
    }
}
