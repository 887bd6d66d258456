//! Runs the pump's turns on the threads that bring its inputs.
//!
//! Waking a thread costs more than most turns. So a thread that has queued inputs runs the next
//! turn itself, unless another thread is running one. The `pump` thread runs the turns that are due
//! at a deadline, and those that no other thread takes.
//!
//! *Invariants.*
//! 1. Inputs leave the inbox only under the pump's lock, so the node gets them in order.
//! 2. A thread that releases the lock checks the inbox afterwards, so no input is left waiting.
//! 3. Only the `pump` thread waits for the lock.
//! 4. No turn follows one that failed or panicked.

use std::sync::atomic::Ordering;

use base::Moment;
use node::Input;
use parking_lot::Mutex;
use worker::Fatal;
use worker::pump::Pump;

use super::Context;
use super::ports::Ports;
use crate::Links;

/// The number of consecutive turns after which a thread returns to its own work, and leaves further
/// inputs to the `pump` thread.
const TURNS_MAX: usize = 2;

/// The pump of a running member. It is absent before the start, after the stop and after a panic.
#[derive(Default)]
pub(crate) struct SharedPump(Mutex<Option<Box<Driver>>>);

struct Driver {
    pump: Pump,
    ports: Ports,
    /// When the `pump` thread wakes at the latest.
    wakes_at: Moment,
    /// The error of the last turn, until the `pump` thread takes it.
    failure: Option<Fatal>,
}

impl Driver {
    fn has_ended(&self) -> bool {
        self.failure.is_some() || self.pump.is_stopped()
    }

    /// Feeds all queued inputs to the node. Never inlined, so that profiles show it.
    #[inline(never)]
    fn turn(&mut self, links: &Links) {
        if self.has_ended() {
            return;
        }
        let inputs = links.inbox.take_now().into_iter().inspect(|input| {
            if let Input::Message(message) = input {
                links.received.taken(message);
            }
        });
        let now = self.ports.context.clock.now();
        links.ticked.store(now.as_nanos(), Ordering::Relaxed);
        links.timeline.note_taken(now);
        self.failure = self.pump.turn(now, inputs, &mut self.ports).err();
        self.ports.wakes.send();
    }
}

/// Has the queued inputs handled, on this thread if the pump is free. The caller must hold no lock,
/// and must not run under [`net::contain`], because a panic of the node has to end the process.
pub(crate) fn run_here(links: &Links) {
    for _ in 0..TURNS_MAX {
        if links.inbox.len() == 0 {
            return;
        }
        let Some(mut slot) = links.pump.0.try_lock() else { return };
        // If the turn panics, the slot stays empty.
        let Some(mut driver) = slot.take() else { break };
        driver.turn(links);
        let deadline = driver.pump.deadline();
        if deadline < driver.wakes_at || driver.has_ended() {
            driver.wakes_at = deadline;
            links.inbox.interrupt();
        }
        *slot = Some(driver);
    }
    links.inbox.notify();
}

/// The body of the `pump` thread. Runs until the node stops or fails.
pub(super) fn run(pump: Pump, ports: Ports, context: &Context) -> Result<(), Fatal> {
    let Context { links, queues, clock, .. } = context;
    let driver = Driver { pump, ports, wakes_at: Moment::default(), failure: None };
    *links.pump.0.lock() = Some(Box::new(driver));
    loop {
        let mut slot = links.pump.0.lock();
        let Some(mut driver) = slot.take() else { break };
        driver.turn(links);
        if driver.has_ended() {
            driver.failure.map_or(Ok(()), Err)?;
            break;
        }
        let deadline = driver.pump.deadline();
        driver.wakes_at = deadline;
        *slot = Some(driver);
        drop(slot);
        if !links.inbox.wait(deadline - clock.now()) {
            links.pump.0.lock().take();
            break;
        }
    }
    links.is_alone.store(false, Ordering::Release);
    queues.close();
    links.inbox.close();
    links.proposals.clear();
    links.conf_changes.clear();
    links.tickets.clear();
    links.progress.clear();
    Ok(())
}
