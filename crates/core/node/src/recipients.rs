//! The members that get a snapshot or entries from this member's WAL, until they have caught up.
//!
//! *Invariant.* The leader keeps the entries that a lagging member needs for as long as that member
//! responds. So one snapshot is enough.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment, limits};
use raft::{ProgressState, Raft};

/// How long a member is remembered after it was last seen to lag
/// (`releaseDelayAfterSnapshot` in etcd).
const RELEASE_DELAY: Duration = Duration::from_secs(30);

/// The pause after a second failed transfer. It doubles with each further failure.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(16);

#[derive(Clone, Copy)]
#[cfg_attr(feature = "search", derive(Hash))]
enum Stage {
    Sending,
    /// The member needs only entries. It was last seen to lag at this time.
    Following(Moment),
    /// A transfer or a read of the WAL has failed. A snapshot may be sent from this time on.
    Failed(Moment),
}

#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Recipient {
    stage: Stage,
    /// The member or its snapshot has at least this entry.
    index: LogIndex,
    /// The pause after the next failure.
    pause: Duration,
}

#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Recipients(pub(crate) BTreeMap<MemberId, Recipient>);

impl Recipients {
    pub(crate) fn is_sending(&self, to: MemberId) -> bool {
        self.0.get(&to).is_some_and(|it| matches!(it.stage, Stage::Sending))
    }

    /// Registers a transfer of the state at `index` or later. Returns false if it has to wait.
    pub(crate) fn begin(&mut self, to: MemberId, index: LogIndex, now: Moment) -> bool {
        let pause = match self.0.get(&to).map(|it| (it.stage, it.pause)) {
            None | Some((Stage::Following(_), _)) => Duration::ZERO,
            Some((Stage::Failed(until), pause)) if now >= until => {
                (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX)
            }
            Some(_) => return false,
        };
        if self.0.keys().filter(|id| self.is_sending(**id)).count() >= limits::SNAPSHOTS_SENDING_MAX
        {
            return false;
        }
        self.0.insert(to, Recipient { stage: Stage::Sending, index, pause });
        true
    }

    pub(crate) fn end(&mut self, to: MemberId, ok: bool, now: Moment) {
        if let Some(it) = self.0.get_mut(&to) {
            it.stage = if ok { Stage::Following(now) } else { Stage::Failed(now + it.pause) };
        }
    }

    /// The index after which some member needs all entries.
    pub(crate) fn floor(&self, raft: &Raft) -> Option<LogIndex> {
        let served = self.0.iter().filter(|(_, it)| !matches!(it.stage, Stage::Failed(_)));
        let needs = |(id, it): (&MemberId, &Recipient)| {
            Some(raft.tracker().progress(*id)?.matched.max(it.index))
        };
        served.filter_map(needs).min()
    }

    /// Updates a member's stage after the leader has handled a message from it.
    pub(crate) fn note_message(&mut self, id: MemberId, raft: &Raft, now: Moment) {
        let Some(progress) = raft.tracker().progress(id) else { return };
        // One compaction can drop a whole window of entries, so a full window counts already.
        let is_behind =
            progress.matched < raft.log().base().index || progress.inflights().is_full();
        let is_served = progress.state == ProgressState::Replicate && progress.next > raft.floor();
        match self.0.get_mut(&id).map(|it| &mut it.stage) {
            Some(Stage::Following(seen)) if is_behind => *seen = now,
            Some(Stage::Following(_)) if progress.matched >= raft.log().applied() => {
                self.0.remove(&id);
            }
            None | Some(Stage::Failed(_)) if is_behind && is_served => {
                let (stage, index) = (Stage::Following(now), progress.matched);
                self.0.insert(id, Recipient { stage, index, pause: Duration::ZERO });
            }
            _ => {}
        }
    }

    pub(crate) fn tick(&mut self, now: Moment) {
        self.0.retain(|_, it| match it.stage {
            Stage::Sending => true,
            Stage::Following(since) | Stage::Failed(since) => now < since + RELEASE_DELAY,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_transfers_are_repeated_less_and_less_often() {
        let (mut recipients, to) = (Recipients::default(), MemberId(2));
        let attempts = (0..60).filter(|second| {
            let now = Moment::default() + Duration::from_secs(*second);
            let has_begun = recipients.begin(to, LogIndex(1), now);
            if has_begun {
                recipients.end(to, false, now);
            }
            has_begun
        });
        assert_eq!(Vec::from_iter(attempts), [0, 1, 2, 3, 4, 6, 10, 18, 34, 50]);
    }

    #[test]
    fn one_transfer_too_many_waits_for_the_end_of_another() {
        let (mut recipients, now) = (Recipients::default(), Moment::default());
        let last = limits::SNAPSHOTS_SENDING_MAX as u64 + 1;
        for id in 1..=last {
            assert_eq!(recipients.begin(MemberId(id), LogIndex(1), now), id < last);
        }
        recipients.end(MemberId(1), false, now);
        assert!(recipients.begin(MemberId(last), LogIndex(1), now));
    }
}
