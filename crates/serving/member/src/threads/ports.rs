//! Delivers the pump's outputs to the workers' queues, the transport and the callers.

use std::sync::atomic::Ordering;
use std::time::Instant;

use base::MemberId;
use net::Wakes;
use node::{ApplyEffect, CommitEffect, Completion, Input, LogEffect, Status};
use proto::raftpb::Message;
use storage::bolt;
use worker::pump::{Outputs, Report};

use super::Context;
use super::prefetch::Prefetcher;
use crate::LOST;
use crate::heartbeats::Heartbeats;
use crate::network::{PeerSender, count_appends};
use crate::pre_vote_log::PreVoteLog;

/// The [`Outputs`] of a real member, as opposed to a simulated one.
pub(super) struct Ports {
    pub(super) context: Context,
    pub(super) member: MemberId,
    pub(super) heartbeats: Heartbeats,
    pub(super) pre_votes: PreVoteLog,
    pub(super) prefetcher: Prefetcher,
    pub(super) peers: PeerSender,
    /// The callers that have a response; they are woken at the end of the pump's turn.
    pub(super) wakes: Wakes,
}

impl Outputs for Ports {
    fn publish(&mut self, status: Status) {
        self.context.links.publish_status(status);
    }

    fn send(&mut self, messages: Vec<Message>) {
        let Context { links, clock, observer, .. } = &self.context;
        let (late, exceeded) = self.heartbeats.record_sent(&messages, clock.now());
        if late > 0 {
            observer.heartbeats_late(late, exceeded);
        }
        count_appends(&links.appends_sent, &messages);
        self.peers.send(messages, links);
    }

    fn send_snapshot(&mut self, message: Message, view: Option<bolt::View>) {
        let member = MemberId(message.to());
        if !self.peers.send_snapshot(message, view, &self.context.links) {
            self.context.links.inbox.push(Input::SnapshotSent { member, ok: false });
        }
    }

    fn cancel_snapshot(&mut self, to: MemberId) {
        if let Some(transport) = &self.peers.transport {
            transport.cancel_snapshot(to);
        }
    }

    fn log(&mut self, effects: Vec<LogEffect>) {
        if self.context.observer.are_reads_cold() {
            effects.iter().for_each(|effect| self.prefetcher.offer(effect));
        }
        let can_wait = effects.iter().all(|effect| matches!(effect, LogEffect::CommitIndex(_)));
        self.context.queues.log.push_all_quietly(effects);
        if !can_wait {
            self.context.queues.log.notify();
        }
    }

    fn apply(&mut self, effects: Vec<ApplyEffect>) {
        let now = self.context.clock.now();
        for effect in effects {
            self.context.queues.apply.push((now, effect.into()));
        }
    }

    fn commit(&mut self, effects: Vec<CommitEffect>) {
        for effect in effects {
            self.context.queues.commit.push(effect);
        }
    }

    fn respond(&mut self, answer: Completion) {
        let (links, wakes) = (&self.context.links, &mut self.wakes);
        match answer {
            Completion::Refused { id, reason } => {
                links.conf_changes.respond(id.get(), Err(reason.clone()), wakes);
                links.proposals.respond(id.get(), Err(reason), wakes);
            }
            Completion::Lost(id) => {
                links.conf_changes.respond(id.get(), Err(LOST), wakes);
                links.proposals.respond(id.get(), Err(LOST), wakes);
            }
            Completion::ReadReady(ticket)
            | Completion::DatabaseCommitted(ticket)
            | Completion::TransferStarted(ticket)
            | Completion::Transferred(ticket) => {
                links.tickets.respond(ticket.0, Ok(()), wakes);
            }
            Completion::TicketRefused(ticket, reason) => {
                links.tickets.respond(ticket.0, Err(reason), wakes);
            }
            Completion::Lease(ticket, answer) => links.leases.respond(ticket.0, answer, wakes),
            Completion::Progress(ticket, progress) => {
                links.progress.respond(ticket.0, progress, wakes);
            }
            Completion::Published => {
                links.has_caught_up.store(true, Ordering::Release);
                links.published.send_replace(true);
            }
            Completion::Removed => {
                links.removed.send_replace(true);
            }
            // The log thread reports the stop, after the pump has exited and the log is closed.
            Completion::Stopped => {}
        }
    }

    fn report(&mut self, report: Report) {
        let Context { links, clock, observer, .. } = &self.context;
        if let Report::LeaderChanged(leader, _) = report {
            self.heartbeats.forget();
            if leader != MemberId::NONE {
                self.pre_votes = PreVoteLog::default();
            }
            if leader == self.member {
                *links.elected.lock() = Some(Instant::now());
            }
        }
        let report = match report {
            Report::Line(line) => self.pre_votes.filter(line, clock.now()).map(Report::Line),
            report => Some(report),
        };
        if let Some(report) = report {
            observer.report(report);
        }
    }
}
