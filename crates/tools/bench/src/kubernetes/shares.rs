//! How often each kind of request is sent.

use base::Rng;

/// The percentages of the default mix. Two real API servers were measured at 65 % transactions,
/// 33 % gets and 2 % lists.
const RENEWALS: u64 = 50;
const CHANGES: u64 = 15;
const GETS: u64 = 33;
const LISTS: u64 = 2;

/// The highest rate, in requests a second. No server reaches it, and no weight overflows.
const RATE_MAX: u64 = 1 << 30;

/// What a client does in one turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Renew,
    ChangePod,
    Get,
    List,
    RecordEvent,
}

/// The weight of each action. [`RENEWALS`] units stand for one request a second.
#[derive(Clone, Copy)]
pub(super) struct Shares {
    weights: [(Action, u64); 5],
    is_paced: bool,
}

impl Shares {
    /// The shares for `rate` renewals and `pod_rate` changes of pods a second. If the latter is 0,
    /// it follows from the former. If `rate` is 0, the load is unlimited.
    pub(super) fn new(rate: u64, pod_rate: u64, has_events: bool) -> Shares {
        let unit = rate.clamp(1, RATE_MAX);
        let changes =
            if pod_rate == 0 { CHANGES * unit } else { RENEWALS * pod_rate.min(RATE_MAX) };
        let weights = [
            (Action::Renew, RENEWALS * unit),
            (Action::ChangePod, changes),
            (Action::Get, GETS * unit),
            (Action::List, LISTS * unit),
            // A pod's five changes come with five events, from "Scheduled" to "Killing".
            (Action::RecordEvent, if has_events { changes } else { 0 }),
        ];
        Shares { weights, is_paced: rate > 0 }
    }

    pub(super) fn only_renewals(mut self) -> Shares {
        self.weights[1..].iter_mut().for_each(|(_, weight)| *weight = 0);
        self
    }

    fn total(&self) -> u64 {
        self.weights.iter().map(|(_, weight)| weight).sum()
    }

    /// The turns a second, or 0 if they are unlimited.
    pub(super) fn rate(&self) -> u64 {
        if self.is_paced { self.total() / RENEWALS } else { 0 }
    }

    /// Draws the action of a turn at random, so that no client always does the same.
    pub(super) fn draw(&self, turn: u64) -> Action {
        let mut point = Rng::new(turn).below(self.total());
        for (action, weight) in self.weights {
            if point < weight {
                return action;
            }
            point -= weight;
        }
        Action::Renew
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_has_its_rate() {
        const SECONDS: u64 = 100;
        for (shares, rates) in [
            (Shares::new(100, 0, false), [100, 30, 66, 4, 0]),
            (Shares::new(100, 400, true), [100, 400, 66, 4, 400]),
            (Shares::new(100, 400, true).only_renewals(), [100, 0, 0, 0, 0]),
        ] {
            assert_eq!(shares.rate(), rates.iter().sum::<u64>());
            let mut counts = [0_u64; 5];
            (0..shares.rate() * SECONDS).for_each(|turn| counts[shares.draw(turn) as usize] += 1);
            for (count, rate) in counts.into_iter().zip(rates) {
                assert!(count.abs_diff(rate * SECONDS) <= rate * SECONDS / 5, "{counts:?}");
            }
        }
        assert_eq!(Shares::new(0, 0, true).rate(), 0);
    }
}
