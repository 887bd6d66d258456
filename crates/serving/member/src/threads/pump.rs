//! The task that drives the node. It shares its thread with the connections to other members, so a
//! message needs no other thread between its socket and the node.
//!
//! *Invariants.*
//! 1. The other tasks of the thread run between two turns, even if more inputs are waiting.
//! 2. A turn does not wait for the disk or the network. The exceptions are in `history`: a member
//!    records each founder's stamp once, and once that it has caught up on a new data directory.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use base::Moment;
use node::Input;
use tokio::time::{Instant, Sleep, sleep_until};
use worker::Fatal;
use worker::pump::Pump;

use super::Context;
use super::ports::Ports;
use crate::inbox::Inbox;

/// The pump reports that the system has run it this late. It is half the default election timeout.
const WAKE_DELAY_MAX: Duration = Duration::from_millis(500);

/// Makes the workers exit with the pump, even if its runtime stops first.
struct CloseOnDrop(Context);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Feeds all inputs to the node until the node stops.
pub(super) async fn run(mut pump: Pump, mut ports: Ports) {
    let guard = CloseOnDrop(ports.context.clone());
    let context @ Context { links, clock, observer, .. } = &guard.0;
    let mut pause = Pause::new();
    while let Some(inputs) = links.inbox.take_now() {
        if let Err(error) = turn(&mut pump, inputs, &mut ports) {
            return context.fail(&error);
        }
        if pump.is_stopped() {
            break;
        }
        let (deadline, asleep) = (pump.deadline(), clock.now());
        pause.wait(&links.inbox, deadline, asleep).await;
        // Only the tasks of peer connections have run meanwhile, and their steps are short.
        let delay = clock.now() - deadline.max(asleep);
        if delay >= WAKE_DELAY_MAX {
            observer.woke_late(delay);
        }
    }
    context.close();
    links.proposals.clear();
    links.conf_changes.clear();
    links.tickets.clear();
    links.leases.clear();
    links.progress.clear();
}

/// Runs one turn. Never inlined, so that profiles show it.
#[inline(never)]
fn turn(pump: &mut Pump, inputs: Vec<Input>, ports: &mut Ports) -> Result<(), Fatal> {
    let Context { links, clock, .. } = &ports.context;
    let now = clock.now();
    links.timeline.note_taken(now);
    for input in &inputs {
        if let Input::Message(message) = input {
            links.received.taken(message);
        }
    }
    pump.turn(now, inputs, ports)?;
    ports.wakes.send();
    Ok(())
}

/// The wait between two turns.
struct Pause {
    timer: Pin<Box<Sleep>>,
    /// The deadline for which the timer is set; `None` once it has fired.
    deadline: Option<Moment>,
}

impl Pause {
    fn new() -> Self {
        Self { timer: Box::pin(sleep_until(Instant::now())), deadline: None }
    }

    /// Waits for an input, but at most until `deadline`. It may return earlier.
    async fn wait<T>(&mut self, inbox: &Inbox<T>, deadline: Moment, now: Moment) {
        // Setting the timer can cost a system call, and short deadlines come and go with reads. So
        // a timer that is too early stays, and causes one turn without inputs.
        if self.deadline.is_none_or(|set| deadline < set) {
            self.timer.as_mut().reset(Instant::now() + (deadline - now));
            self.deadline = Some(deadline);
        }
        let mut has_waited = false;
        poll_fn(|context| {
            if inbox.poll_ready(context).is_ready() {
                return Poll::Ready(());
            }
            let timer = self.timer.as_mut().poll(context);
            self.deadline.take_if(|_| timer.is_ready());
            has_waited |= timer.is_pending();
            timer
        })
        .await;
        if !has_waited {
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, repeat, sink};
    use tokio::net::UnixStream;

    use super::*;

    fn after(millis: u64) -> Moment {
        Moment::default() + Duration::from_millis(millis)
    }

    #[tokio::test]
    async fn sockets_are_served_between_turns_that_follow_each_other_at_once() {
        const TURNS: usize = 4;
        for (has_input, deadline) in [(true, after(3_600_000)), (false, after(0))] {
            let (inbox, mut pause) = (Inbox::default(), Pause::new());
            inbox.push_all(has_input.then_some(()));
            let (mut near, mut far) = UnixStream::pair().unwrap();
            let reader = tokio::spawn(async move { near.read_u8().await });
            far.write_u8(1).await.unwrap();
            for _ in 0..TURNS {
                pause.wait(&inbox, deadline, after(0)).await;
            }
            assert!(reader.is_finished());
        }
    }

    #[tokio::test]
    async fn deadlines_are_met_while_an_endless_transfer_shares_the_thread() {
        let (mut near, mut far) = UnixStream::pair().unwrap();
        let sender = tokio::spawn(async move { copy(&mut repeat(0), &mut near).await });
        let receiver = tokio::spawn(async move { copy(&mut far, &mut sink()).await });
        let (inbox, mut pause) = (Inbox::<()>::default(), Pause::new());
        for _ in 0..10 {
            pause.wait(&inbox, after(1), after(0)).await;
        }
        assert!(!sender.is_finished() && !receiver.is_finished());
    }

    #[tokio::test]
    async fn only_an_earlier_deadline_sets_a_running_timer_again() {
        let (inbox, mut pause) = (Inbox::default(), Pause::new());
        inbox.push(());
        for (deadline, set) in [(7_200_000, 7_200_000), (9_000_000, 7_200_000), (1, 1)] {
            pause.wait(&inbox, after(deadline), after(0)).await;
            assert_eq!(pause.deadline, Some(after(set)));
        }
        inbox.take_now();
        pause.wait(&inbox, after(9_000_000), after(0)).await;
        assert_eq!(pause.deadline, None);
    }
}
