//! Passes messages and snapshots between the node and the transport to other members.
//!
//! ```text
//!  transport ─► Mailbox ─► Inbox ─► pump             message, unreachable, snapshot sent
//!            ─► Mailbox ─► tmp* ─► %016x.snap.db ─► Inbox          snapshot received
//!  pump ─► PeerSender ─► transport                   messages, snapshots with their pages
//!  apply thread ─► PeerSender ─► transport           the list of members
//! ```
//!
//! *Invariants.*
//! 1. Incoming messages are bounded in number and in bytes. Excess messages are dropped and
//!    counted; raft tolerates lost messages.
//! 2. A received database is complete, durable and verified before the node gets its snapshot.
//!
//! *Absent.* The wire format, which is in `peer`, and the order of messages, which `node` decides.
//!
//! *Contract.* `server/etcdserver/api/snap/db.go` and `EtcdServer.Process` of etcd v3.7.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::{ClusterId, MemberId};
use bytes::Bytes;
use net::Url;
use node::Input;
use node::start::History;
use parking_lot::Mutex;
use peer::{BoxFuture, Dial, Event, Handler, Level, ReceiveError, SnapshotBody, Transport};
use proto::raftpb::{Message, MessageType};
use storage::bolt;
use storage::disk::{Disk, Open};
use store::Shared;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use worker::{DataFiles, Reception};

use super::history::OwnHistory;
use super::inbox::Offered;
use super::{INBOX_MAX, Links, Observer};

/// The inbox capacity for messages from other members, in addition to the capacity for client
/// requests. etcd queues 4096 proposals and 4096 other messages.
const MESSAGES_MAX: usize = 8_192;

/// The total size of the entries in queued messages. An empty queue accepts a message of any size.
const MESSAGES_BYTES_MAX: usize = 128 << 20;

/// The minimum interval between two reports of dropped messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of snapshot chunks buffered between the socket and the disk.
const PIECES_MAX: usize = 4;

/// A received snapshot is synced after this many bytes. A single sync at the end would block the
/// write-ahead logs on the same disk until the whole database is written.
const UNSYNCED_MAX: u64 = 8 << 20;

/// The settings for connections to other members.
#[derive(Clone)]
pub struct Network {
    /// The peer URLs that this member advertises.
    pub urls: Vec<Url>,
    /// Opens connections to other members.
    pub dial: Arc<dyn Dial>,
    /// The read and write timeouts of peer connections.
    pub timeouts: peer::ConnectionTimeouts,
    /// The runtime that serves peer connections and runs the pump. It must outlive
    /// [`crate::Member::stop`]. Client connections use other runtimes.
    pub runtime: Handle,
    /// The members learned during bootstrap, used until this member's database contains them.
    pub known: Vec<(MemberId, Vec<String>)>,
}

/// Receives the messages of other members.
pub(super) struct Mailbox {
    pub(super) links: Arc<Links>,
    pub(super) store: Arc<Shared>,
    pub(super) history: Arc<OwnHistory>,
    pub(super) files: DataFiles,
    pub(super) observer: Arc<dyn Observer>,
    /// A counter that gives each incoming snapshot a unique temporary file name.
    pub(super) receiving: Arc<AtomicU64>,
    /// When dropped messages were last reported.
    pub(super) reported_at: Mutex<Option<Instant>>,
}

/// The total size of the entries in a message.
pub(super) fn entry_bytes(message: &Message) -> usize {
    message.entries.iter().map(|entry| entry.data().len()).sum()
}

/// Adds the number of append messages in `messages` to `counter`.
pub(super) fn count_appends(counter: &AtomicU64, messages: &[Message]) {
    let appends = messages.iter().filter(|message| message.r#type() == MessageType::MsgApp);
    counter.fetch_add(appends.count() as u64, Ordering::Relaxed);
}

/// Counters for the messages from other members.
#[derive(Debug, Default)]
pub(super) struct Received {
    bytes: AtomicUsize,
    /// The number of dropped messages.
    dropped: AtomicU64,
    /// The number of append messages received.
    pub(super) appends: AtomicU64,
}

impl Received {
    /// Counts the bytes of a message that is about to be queued, unless they do not fit.
    fn reserve(&self, bytes: usize) -> bool {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = before == 0 || before.saturating_add(bytes) <= MESSAGES_BYTES_MAX;
        if !fits {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// Releases the bytes of a message that the pump has taken from the inbox.
    pub(super) fn taken(&self, message: &Message) {
        self.bytes.fetch_sub(entry_bytes(message), Ordering::Relaxed);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

impl Mailbox {
    /// Queues an input for the pump unless the inbox is full. Returns whether it was queued.
    fn offer(&self, input: Input) -> bool {
        let max = INBOX_MAX + MESSAGES_MAX;
        match self.links.inbox.offer_quietly(input, max) {
            Offered::Taken => {
                // Proposals that arrive together then share their appends, syncs and responses.
                crate::burst::notify(&self.links);
                true
            }
            Offered::Full => {
                self.drop_one();
                false
            }
            // The member is stopping.
            Offered::Closed => false,
        }
    }

    fn drop_one(&self) {
        let dropped = self.links.received.dropped.fetch_add(1, Ordering::Relaxed) + 1;
        let mut reported_at = self.reported_at.lock();
        if reported_at.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
            *reported_at = Some(Instant::now());
            self.observer.messages_dropped(dropped);
        }
    }
}

impl Handler for Mailbox {
    fn message(&self, message: Message) {
        self.history.receive(&message);
        count_appends(&self.links.received.appends, std::slice::from_ref(&message));
        let (received, entry_bytes) = (&self.links.received, entry_bytes(&message));
        if !received.reserve(entry_bytes) {
            self.drop_one();
        } else if !self.offer(Input::Message(Box::new(message))) {
            received.bytes.fetch_sub(entry_bytes, Ordering::Relaxed);
        }
    }

    fn unreachable(&self, member: MemberId) {
        self.offer(Input::Unreachable { member });
    }

    fn refused(&self, member: MemberId) {
        self.offer(Input::Refused { member });
    }

    fn snapshot_sent(&self, member: MemberId, ok: bool) {
        // Bypass the inbox limit: the node limits snapshots in flight, so it must see each one end.
        self.links.inbox.push(Input::SnapshotSent { member, ok });
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.store.is_removed(member)
    }

    fn history(&self, to: MemberId) -> Option<String> {
        let is_leader = self.links.status.lock().role == raft::Role::Leader;
        serde_json::to_string(&History { is_leader, ..self.history.shown_to(Some(to)) }).ok()
    }

    fn check_history(
        &self,
        from: MemberId,
        shown: &[u8],
        is_addressed: bool,
    ) -> Result<bool, String> {
        let shown =
            serde_json::from_slice(shown).map_err(|error| format!("bad header: {error}"))?;
        self.history.admit(from, &shown, is_addressed)
    }

    fn refused_caller(&self, caller: (ClusterId, MemberId), urls: &str, shown: Option<&[u8]>) {
        let shown = shown.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
        let is_published = *self.links.published.borrow();
        if let Err(refusal) = self.history.note_refused(caller, urls, shown, is_published) {
            self.links.fatal.send_replace(Some(refusal.to_string()));
        }
    }

    fn receive_snapshot(
        &self,
        message: Message,
        body: SnapshotBody,
    ) -> BoxFuture<'static, Result<(), ReceiveError>> {
        self.history.receive(&message);
        let (files, links) = (self.files.clone(), Arc::clone(&self.links));
        let observer = Arc::clone(&self.observer);
        let number = self.receiving.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let reception = Reception::begin(files.clone(), &message, number)
                .map_err(|error| ReceiveError::Save(error.to_string()))?;
            if let Some(coming) = reception.notice(true) {
                links.inbox.push(coming);
            }
            let begun = Instant::now();
            let received = match save(files, reception.clone(), body).await {
                Ok(()) => {
                    observer.database_received(begun.elapsed());
                    pass_on(&links, message)
                }
                Err(why) => Err(ReceiveError::Save(why)),
            };
            if let Some(failed) = reception.notice(false).filter(|_| received.is_err()) {
                links.inbox.push(failed);
            }
            received
        })
    }

    fn removed(&self) {
        self.links.removed.send_replace(true);
    }

    fn event(&self, event: Event) {
        self.observer.peer_event(&event);
    }

    fn wants(&self, level: Level) -> bool {
        self.observer.wants_peer_events(level)
    }
}

/// Passes a snapshot message to the node after its database has been saved.
fn pass_on(links: &Links, message: Message) -> Result<(), ReceiveError> {
    let input = Input::SnapshotReceived { message: Box::new(message) };
    match links.inbox.offer(input, INBOX_MAX + MESSAGES_MAX) {
        Offered::Taken => Ok(()),
        Offered::Full => {
            Err(ReceiveError::Process("the queue of incoming raft messages is full".to_owned()))
        }
        Offered::Closed => Err(ReceiveError::Process("raft: stopped".to_owned())),
    }
}

/// A message from the connection to the thread that writes a snapshot.
enum Piece {
    Data(Bytes),
    /// The snapshot is complete. If the channel closes without `End`, the sender has disconnected.
    End,
}

/// Receives the database of a snapshot and saves it to disk.
async fn save(
    files: DataFiles,
    reception: Reception,
    mut body: SnapshotBody,
) -> Result<(), String> {
    let (pieces, arriving) = mpsc::channel(PIECES_MAX);
    let writing = tokio::task::spawn_blocking(move || {
        let written = fill(&*files.disk, reception.path(), arriving);
        reception.finish(written, base::etcd::LINE).map_err(|error| error.to_string())
    });
    let received = forward(&mut body, pieces).await;
    let written = writing.await.map_err(|error| error.to_string())?;
    received.and(written)
}

/// Passes the body of a snapshot to the writer of its file.
async fn forward(body: &mut SnapshotBody, pieces: mpsc::Sender<Piece>) -> Result<(), String> {
    while let Some(piece) = body.next().await {
        let bytes = piece.map_err(|error| error.to_string())?;
        // Sending fails only if the writer has failed, and the writer returns the error.
        if pieces.send(Piece::Data(bytes)).await.is_err() {
            return Ok(());
        }
    }
    drop(pieces.send(Piece::End).await);
    Ok(())
}

/// Writes the chunks to a file and syncs it. Returns `None` if the sender disconnects early.
fn fill(
    disk: &dyn Disk,
    path: &Path,
    mut arriving: mpsc::Receiver<Piece>,
) -> io::Result<Option<bolt::Incoming>> {
    let file = &*disk.open(path, Open::Truncate)?;
    std::thread::scope(|scope| {
        // The link stays busy during a sync. It waits only if the next sync is already due.
        let (sync, due) = std::sync::mpsc::sync_channel(0);
        let syncs = std::thread::Builder::new()
            .name("snapshot-sync".into())
            .spawn_scoped(scope, move || due.iter().try_for_each(|()| file.sync_data()))?;
        let (mut offset, mut synced, mut incoming) = (0, 0, bolt::Incoming::default());
        loop {
            let Some(piece) = arriving.blocking_recv() else { return Ok(None) };
            let Piece::Data(bytes) = piece else { break };
            file.write_all_at(&bytes, offset)?;
            incoming.push(&bytes);
            offset += bytes.len() as u64;
            if offset - synced >= UNSYNCED_MAX {
                // Sending fails only after a failed sync, whose error is returned below.
                let Ok(()) = sync.send(()) else { break };
                synced = offset;
            }
        }
        drop(sync);
        syncs.join().expect("a sync does not panic")?;
        file.sync_data()?;
        Ok(Some(incoming))
    })
}

/// Reads the pages of a database view for an outgoing snapshot.
struct Pages {
    image: bolt::Image,
    /// Receives reports of corrupt pages.
    links: Arc<Links>,
}

impl peer::SnapshotReader for Pages {
    fn size(&self) -> u64 {
        self.image.len()
    }

    fn read_at(&mut self, offset: u64, max: usize) -> io::Result<Bytes> {
        self.image.read_at(offset, max).map_err(|error| {
            if error.is_corrupt() {
                self.links.damaged(error.generation(), &error);
            }
            io::Error::other(error)
        })
    }
}

/// Passes messages to the transport.
#[derive(Clone)]
pub(super) struct PeerSender {
    pub(super) transport: Option<Transport>,
    pub(super) history: Arc<OwnHistory>,
    pub(super) known: Vec<(MemberId, Vec<String>)>,
}

impl PeerSender {
    /// Sends raft messages; does nothing on a member without a network.
    pub(super) fn send(&self, mut messages: Vec<Message>, links: &Links) {
        if let Some(transport) = &self.transport {
            if self.history.filter(&mut messages, links.has_caught_up.load(Ordering::Acquire)) {
                transport.renew_streams();
            }
            transport.send(messages);
        }
    }

    /// Sends a snapshot with its database pages. Returns false if the transfer cannot start; the
    /// caller must then report the failure to the node.
    pub(super) fn send_snapshot(
        &self,
        message: Message,
        view: Option<bolt::View>,
        links: &Arc<Links>,
    ) -> bool {
        let (Some(transport), Some(view)) = (&self.transport, view) else { return false };
        let pages = Pages { image: view.image(), links: Arc::clone(links) };
        transport.send_snapshot(message, Box::new(pages));
        true
    }

    /// Updates the members that the transport connects to.
    pub(super) fn set_members(&self, store: &Shared) {
        let Some(transport) = &self.transport else { return };
        let mut members: Vec<_> =
            store.members().into_iter().map(|member| (member.id, member.peer_urls)).collect();
        // While a new member catches up, its store lists only past members. Add the members from
        // the bootstrap, because one of them is sending the log.
        let is_listed = |id: &MemberId| members.iter().any(|(listed, _)| listed == id);
        let known = self.known.iter().filter(|(id, _)| !is_listed(id) && !store.is_removed(*id));
        let known: Vec<_> = known.cloned().collect();
        members.extend(known);
        transport.set_members(&members);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_dropped_until_the_pump_takes_some() {
        let (received, bytes) = (Received::default(), MESSAGES_BYTES_MAX / 128);
        let entries = vec![raft::normal_entry(vec![0; bytes].into())];
        let message = Message { entries, ..Message::default() };
        assert_eq!((0..200).filter(|_| received.reserve(bytes)).count(), 128);
        assert!(received.reserve(0), "heartbeats still pass");
        (0..128).for_each(|_| received.taken(&message));
        assert!(received.reserve(2 * MESSAGES_BYTES_MAX), "an empty queue takes any size");
    }

    #[test]
    fn each_failed_sync_fails_a_snapshot() {
        let fails = |successes: &u64| {
            let (disk, (pieces, arriving)) = (storage::disk::SimDisk::new(1), mpsc::channel(17));
            let data = Bytes::from(vec![0; UNSYNCED_MAX as usize / 8]);
            let all = (0..16).map(|_| Piece::Data(data.clone())).chain([Piece::End]);
            all.for_each(|piece| pieces.try_send(piece).unwrap());
            disk.fail_sync_after(*successes);
            fill(&disk, Path::new("/tmp1"), arriving).is_err()
        };
        assert_eq!((0..9).take_while(fails).count(), 3, "two syncs on the way, and one at the end");
    }

    #[test]
    fn an_inbox_full_of_requests_has_room_for_messages_and_receipts() {
        let inbox = crate::Inbox::default();
        let fill = |max| (0..).take_while(|_| inbox.offer((), max) == Offered::Taken).count();
        for _round in 0..2 {
            assert_eq!(fill(INBOX_MAX), INBOX_MAX);
            assert_eq!(fill(INBOX_MAX + MESSAGES_MAX), MESSAGES_MAX);
            inbox.push(());
            assert_eq!(inbox.take(None).unwrap().len(), INBOX_MAX + MESSAGES_MAX + 1);
        }
    }
}
