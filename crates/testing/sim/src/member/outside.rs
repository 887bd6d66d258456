//! The outputs of a member's pump: queues for the workers, and lists that the world takes.

use std::collections::VecDeque;

use base::MemberId;
use node::{ApplyEffect, CommitEffect, Completion, LogEffect, Status};
use proto::raftpb::Message;
use storage::bolt;
use worker::pump::{Outputs, Report, snapshot_index};

use super::{Notification, Sent, Shown};

/// The output queues of a member's pump.
pub struct Outside {
    pub(super) log: VecDeque<LogEffect>,
    pub(super) apply: VecDeque<ApplyEffect>,
    pub(super) commit: VecDeque<CommitEffect>,
    pub(super) status: Status,
    /// Whether the member has published itself to the cluster.
    pub is_published: bool,
    /// Messages for other members.
    pub sent: Vec<Sent>,
    /// The members whose snapshot transfers must end.
    pub cancelled: Vec<MemberId>,
    /// Notifications for callers.
    pub notifications: Vec<Notification>,
    /// Events for the checkers.
    pub shown: Vec<Shown>,
}

impl Outside {
    pub(super) fn new(status: Status) -> Self {
        Self {
            log: VecDeque::new(),
            apply: VecDeque::new(),
            commit: VecDeque::new(),
            status,
            is_published: false,
            sent: Vec::new(),
            cancelled: Vec::new(),
            notifications: Vec::new(),
            shown: Vec::new(),
        }
    }
}

impl Outputs for Outside {
    fn publish(&mut self, status: Status) {
        self.status = status;
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.sent.extend(messages.into_iter().map(Sent::Message));
    }

    fn send_snapshot(&mut self, message: Message, view: Option<bolt::View>) {
        let index = snapshot_index(&message);
        let view = view.unwrap_or_else(|| panic!("no view of entry {index} for a snapshot"));
        self.sent.push(Sent::Snapshot(message, bytes_of(&view)));
    }

    fn cancel_snapshot(&mut self, to: MemberId) {
        self.cancelled.push(to);
    }

    fn log(&mut self, effects: Vec<LogEffect>) {
        for effect in &effects {
            if let LogEffect::Append { entries, .. } = effect
                && !entries.is_empty()
            {
                self.shown.push(Shown::Logging(entries.clone()));
            }
        }
        self.log.extend(effects);
    }

    fn apply(&mut self, effects: Vec<ApplyEffect>) {
        self.apply.extend(effects);
    }

    fn commit(&mut self, effects: Vec<CommitEffect>) {
        self.commit.extend(effects);
    }

    fn report(&mut self, report: Report) {
        match report {
            Report::Transferring(to, cause) => self.shown.push(Shown::Transferring(to, cause)),
            Report::Damaged(_) => self.shown.push(Shown::FoundDamage),
            _ => {}
        }
    }

    fn respond(&mut self, answer: Completion) {
        self.is_published |= matches!(answer, Completion::Published);
        self.notifications.extend(match answer {
            Completion::DatabaseCommitted(ticket)
            | Completion::ReadReady(ticket)
            | Completion::TransferStarted(ticket)
            | Completion::Transferred(ticket) => Some(Notification::Ready(ticket)),
            Completion::TicketRefused(ticket, _) => Some(Notification::NotReady(ticket)),
            Completion::Refused { id, reason } => Some(Notification::Refused(id, reason)),
            Completion::Lost(id) => Some(Notification::Lost(id)),
            Completion::Published | Completion::Progress(..) => None,
            Completion::Lease(ticket, answer) => Some(Notification::Lease(ticket, answer)),
            Completion::Removed => Some(Notification::Removed),
            Completion::Stopped => Some(Notification::Stopped),
        });
    }
}

/// Returns the contents of the view's database file.
fn bytes_of(view: &bolt::View) -> Vec<u8> {
    let image = view.image();
    let mut file = Vec::new();
    while (file.len() as u64) < image.len() {
        match image.read_at(file.len() as u64, 1 << 16) {
            Ok(bytes) => file.extend_from_slice(&bytes),
            // If the sender's disk fails, the receiver gets a truncated file.
            Err(_) => return file,
        }
    }
    file
}
