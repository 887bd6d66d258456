//! Keeps one member away for longer than election timeouts, TTLs and the retention of the log.

use std::time::Duration;

use base::MemberId;

use super::{Failure, World};
use crate::coverage::Mark;

/// The calls that the clients make meanwhile.
const CALLS: u64 = 250;

/// How a member is absent.
#[derive(Debug, Clone, Copy)]
enum Away {
    Down,
    Paused,
    Isolated,
}

impl World {
    /// Keeps a member away for `duration`, while the run's faults go on.
    pub(crate) fn run_absence(&mut self, duration: Duration) -> Result<(), Failure> {
        let running = Vec::from_iter(self.running().map(|member| member.id));
        if running.len() < 2 {
            return Ok(());
        }
        let id = *self.rng.pick(&running);
        let away = *self.rng.pick(&[Away::Down, Away::Paused, Away::Isolated]);
        self.trace(|| format!("{id} is away for {duration:?}: {away:?}"));
        let last = self.member_ref(id).map(|it| it.node().raft().log().last().index);
        let until = self.now() + duration;
        match away {
            Away::Down => self.kill(id)?,
            Away::Paused => {}
            Away::Isolated => self.isolate(id),
        }
        self.load_over(CALLS, duration);
        // Other faults and repairs must not end the absence.
        while self.now() < until {
            let others = Vec::from_iter(self.slots.keys().copied().filter(|other| *other != id));
            let Some(slot) = self.slots.get_mut(&id) else { break };
            match away {
                // This cancels a scheduled start.
                Away::Down => slot.life += 1,
                Away::Paused => slot.paused_until = until,
                Away::Isolated => {
                    self.cut.extend(others.into_iter().flat_map(|it| [(id, it), (it, id)]));
                }
            }
            self.step()?;
        }
        let base = self.leader().map(|leader| self.base(leader));
        self.coverage.add_if(base > last, Mark::ReturnedAfterLog);
        self.come_back(id);
        self.load_over(CALLS / 5, Duration::from_secs(2));
        self.run_for(Duration::from_secs(2))
    }

    fn come_back(&mut self, id: MemberId) {
        self.trace(|| format!("{id} is back"));
        self.coverage.add(Mark::Returned);
        self.cut.retain(|(from, to)| *from != id && *to != id);
        self.plan_start(id, Duration::ZERO);
    }
}
