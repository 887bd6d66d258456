//! Holds what a running member knows of its history, and applies it to its peers' connections.
//!
//! *Invariants.* A peer's stamps are durable before its connection is accepted.
//!
//! *Absent.* The rules, which are in `node::start`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base::{ClusterId, MemberId};
use node::origin::Record;
use node::start::{Caller, History, Refusal, SILENCE_TIMEOUTS, Stamps};
use parking_lot::Mutex;
use peer::Event;
use proto::raftpb::Message;
use store::Shared;
use worker::DataFiles;

use super::Observer;
use super::callers::Callers;

/// The history of this member.
pub(super) struct OwnHistory {
    cluster: ClusterId,
    election_timeout: Duration,
    records: Mutex<Records>,
    /// A copy of [`Stamps::is_settled`], so that a message needs no lock.
    is_settled: AtomicBool,
    callers: Mutex<Callers>,
    store: Arc<Shared>,
    files: DataFiles,
    observer: Arc<dyn Observer>,
}

struct Records {
    restore: Option<Record>,
    stamps: Stamps,
    /// The last call of a member that the store does not list.
    unlisted_call: Instant,
}

impl OwnHistory {
    pub(super) fn new(
        cluster: ClusterId,
        election_timeout: Duration,
        (restore, stamps): (Option<Record>, Stamps),
        store: Arc<Shared>,
        files: DataFiles,
        observer: Arc<dyn Observer>,
    ) -> Self {
        let is_settled = AtomicBool::new(stamps.is_settled());
        let records = Mutex::new(Records { restore, stamps, unlisted_call: Instant::now() });
        let callers = Mutex::default();
        Self { cluster, election_timeout, records, is_settled, callers, store, files, observer }
    }

    pub(super) fn restore(&self) -> Option<Record> {
        self.records.lock().restore.clone()
    }

    pub(super) fn shown_to(&self, peer: Option<MemberId>) -> History {
        self.history(&self.records.lock(), peer)
    }

    fn history(&self, records: &Records, peer: Option<MemberId>) -> History {
        History::new(self.cluster, records.restore.as_ref(), &records.stamps, &self.store, peer)
    }

    /// Accepts or refuses a connection, and returns whether this member's stamps have changed. This
    /// blocks on the disk about once for each founder.
    pub(super) fn admit(
        &self,
        peer: MemberId,
        shown: &History,
        is_addressed: bool,
    ) -> Result<bool, String> {
        let mut records = self.records.lock();
        if let Err(mismatch) = self.history(&records, Some(peer)).admit(shown) {
            self.update(&mut records, |stamps| stamps.refuse(peer, shown))?;
            return Err(mismatch.to_string());
        }
        if !is_addressed {
            return Ok(false);
        }
        self.callers.lock().forget((self.cluster, peer));
        if self.store.member(peer).is_none() {
            records.unlisted_call = Instant::now();
        }
        if let Some(record) = &mut records.restore
            && record.note(peer, shown.origin)
            && let Err(error) = worker::origin::write(&*self.files.disk, &self.files.dir, record)
        {
            let event = Event::warn("failed to record a peer's origin");
            self.observer.peer_event(&event.text("remote-peer-id", peer).text("error", error));
        }
        let was_successor = records.stamps.record().is_successor;
        let meet = |stamps: &mut Stamps| shown.founding.iter().for_each(|it| stamps.meet(it));
        let is_changed = self.update(&mut records, meet)?;
        if records.stamps.record().is_successor && !was_successor {
            let event = Event::warn(
                "this member has run before on another data directory, so it does not vote until \
                 it has caught up; do not go back to that directory afterwards. If the others have \
                 no quorum, keep their data, and see docs/tasks/recovery.md. To create a new \
                 cluster instead, stop this peer or start it empty",
            );
            self.observer.peer_event(&event.text("remote-peer-id", peer));
        }
        Ok(is_changed)
    }

    /// Notes a message that is about to be passed to raft.
    pub(super) fn receive(&self, message: &Message) {
        if !self.is_settled.load(Ordering::Acquire) {
            self.records.lock().stamps.receive(message);
        }
    }

    /// Removes the messages that this member may not send, and returns whether its stamps have
    /// changed.
    pub(super) fn filter(&self, messages: &mut Vec<Message>, has_caught_up: bool) -> bool {
        if self.is_settled.load(Ordering::Acquire) {
            return false;
        }
        let mut records = self.records.lock();
        let is_silent = records.unlisted_call.elapsed() > self.election_timeout * SILENCE_TIMEOUTS;
        let send = |stamps: &mut Stamps| {
            stamps.lose_witnesses(|id| is_silent && self.store.member(id).is_none());
            if has_caught_up {
                stamps.caught_up();
            }
            messages.retain(|message| stamps.send(message.r#type(), MemberId(message.to())));
        };
        self.update(&mut records, send).unwrap_or_else(|error| {
            // Raft repeats its messages, and so this attempt.
            messages.clear();
            let event = Event::warn("failed to record that this member has caught up");
            self.observer.peer_event(&event.text("error", error));
            false
        })
    }

    /// Changes the stamps durably, and returns whether the peers must see them again.
    fn update(
        &self,
        records: &mut Records,
        change: impl FnOnce(&mut Stamps),
    ) -> Result<bool, String> {
        let mut stamps = records.stamps.clone();
        change(&mut stamps);
        let is_changed = stamps.record() != records.stamps.record();
        if is_changed {
            worker::stamps::write(&*self.files.disk, &self.files.dir, stamps.record())
                .map_err(|error| format!("failed to record the stamps of the founders: {error}"))?;
        }
        let is_revealed = stamps.is_blank() != records.stamps.is_blank();
        self.is_settled.store(stamps.is_settled(), Ordering::Release);
        records.stamps = stamps;
        Ok(is_changed || is_revealed)
    }

    /// Remembers a caller, if it was refused for its history. Fails if this member must stop.
    pub(super) fn note_refused(
        &self,
        (cluster, id): (ClusterId, MemberId),
        urls: &str,
        shown: History,
        is_published: bool,
    ) -> Result<(), Refusal> {
        let history = History { cluster: Some(cluster.get()), ..shown };
        let own = self.shown_to(Some(id));
        let Err(difference) = own.compare(&history) else { return Ok(()) };
        if is_published && own.is_superseded_by(&history, &self.store.members()) {
            self.set_superseded(true);
            let (leader, holds) = (history.holds(difference), own.holds(difference));
            return Err(Refusal::Superseded { urls: urls.to_owned(), leader, holds });
        }
        let caller = Caller { urls: urls.to_owned(), history, difference };
        self.callers.lock().note((cluster, id), caller, Instant::now());
        Ok(())
    }

    pub(super) fn was_superseded(&self) -> bool {
        self.records.lock().stamps.record().was_superseded
    }

    pub(super) fn set_superseded(&self, is_so: bool) {
        if let Err(error) = self.update(&mut self.records.lock(), |it| it.set_superseded(is_so)) {
            let event = Event::warn("failed to record whether this member is superseded");
            self.observer.peer_event(&event.text("error", error));
        }
    }

    pub(super) fn callers(&self) -> Vec<Caller> {
        self.callers.lock().recent(Instant::now())
    }
}
