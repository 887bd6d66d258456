//! Between the node and the other members: what comes in, and what goes out.
//!
//! ```text
//!  transport ─► Mailbox ─► Inbox ─► pump             message, unreachable, snapshot sent
//!            ─► Mailbox ─► tmp* ─► %016x.snap.db ─► Inbox          snapshot received
//!  pump ─► PeerSender ─► transport                   messages, snapshots with their pages
//!  apply thread ─► PeerSender ─► transport           who the members are
//! ```
//!
//! *Invariants.*
//! 1. What comes in is bounded in number and bytes; what does not fit is dropped and counted,
//!    which raft expects of a network.
//! 2. A received database is complete, durable and verified before the node gets its snapshot.
//!
//! *Absent.* Bytes on the wire: `peer`'s. Order: the node's.
//!
//! *Contract.* `server/etcdserver/api/snap/db.go` and `EtcdServer.Process` of etcd v3.7.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::{LogIndex, MemberId};
use bytes::Bytes;
use net::Url;
use node::Input;
use parking_lot::Mutex;
use peer::{BoxFuture, Dial, Event, Handler, Level, ReceiveError, SnapshotBody, Transport};
use proto::raftpb::{Message, MessageType};
use storage::bolt;
use storage::disk::{Disk, Open};
use store::Shared;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use worker::DataFiles;

use super::inbox::Offered;
use super::{INBOX_MAX, Links, Observer, SERVER_VERSION};

/// Messages of other members that may wait beside all that clients may have waiting (etcd: 4096
/// proposals and 4096 others).
const MESSAGES_MAX: usize = 8_192;

/// Bytes of entries in messages that wait for the pump; one message is always taken.
const MESSAGES_BYTES_MAX: usize = 128 << 20;

/// How often dropped messages are reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Pieces of a snapshot between the socket and the disk.
const PIECES_MAX: usize = 4;

/// Bytes of a received snapshot that may wait for the disk. All of it at once would make the syncs
/// of every log on that disk wait for the complete database.
const UNSYNCED_MAX: u64 = 1 << 20;

/// This many bytes are not taken in less time than this, 200 MiB a second: a faster transfer takes
/// processors and memory from the requests that the leader answers meanwhile.
const UNSYNCED_MIN_TIME: Duration = Duration::from_millis(5);

/// After each sync as much time is left to the logs on the same disk, up to this.
const SYNC_PAUSE_MAX: Duration = Duration::from_millis(20);

/// The connections with other members.
#[derive(Clone)]
pub struct Network {
    /// The listener for other members.
    pub urls: Vec<Url>,
    /// How others are reached.
    pub dial: Arc<dyn Dial>,
    /// How long another member may send nothing and read nothing.
    pub timeouts: peer::ConnectionTimeouts,
    /// Where connections are served; a runtime that clients do not use.
    pub runtime: Handle,
    /// The members as far as known, while the member's own database does not have them.
    pub known: Vec<(MemberId, Vec<String>)>,
    /// What this server announces to others.
    pub version: peer::Version,
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// Receives the messages of other members.
pub(super) struct Mailbox {
    pub(super) links: Arc<Links>,
    pub(super) store: Arc<Shared>,
    pub(super) files: DataFiles,
    pub(super) observer: Arc<dyn Observer>,
    /// Numbers files that are being received.
    pub(super) receiving: Arc<AtomicU64>,
    /// When dropped messages were reported last.
    pub(super) reported_at: Mutex<Option<Instant>>,
}

/// Entries of a message that wait in memory.
pub(super) fn weight(message: &Message) -> usize {
    message.entries.iter().map(|entry| entry.data().len()).sum()
}

/// Counts the messages that bring entries.
pub(super) fn count_appends(counter: &AtomicU64, messages: &[Message]) {
    let appends = messages.iter().filter(|message| message.r#type() == MessageType::MsgApp);
    counter.fetch_add(appends.count() as u64, Ordering::Relaxed);
}

/// What other members have waiting for the pump.
#[derive(Debug, Default)]
pub(super) struct Received {
    bytes: AtomicUsize,
    /// Messages that were dropped.
    dropped: AtomicU64,
    /// Entries that leaders have sent, by message.
    pub(super) appends: AtomicU64,
}

impl Received {
    /// The pump has taken a message.
    pub(super) fn taken(&self, message: &Message) {
        self.bytes.fetch_sub(weight(message), Ordering::Relaxed);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

impl Mailbox {
    /// A bounded offer: reports are small, and messages count by their entries.
    fn offer(&self, input: Input) -> bool {
        let max = INBOX_MAX + MESSAGES_MAX;
        match self.links.inbox.offer(input, max) {
            Offered::Taken => true,
            Offered::Full => {
                self.drop_one();
                false
            }
            // The member stops.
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
        count_appends(&self.links.received.appends, std::slice::from_ref(&message));
        let (received, weight) = (&self.links.received, weight(&message));
        let before = received.bytes.fetch_add(weight, Ordering::Relaxed);
        let fits = before == 0 || before.saturating_add(weight) <= MESSAGES_BYTES_MAX;
        if !fits {
            self.drop_one();
        }
        if !fits || !self.offer(Input::Message(Box::new(message))) {
            received.bytes.fetch_sub(weight, Ordering::Relaxed);
        }
    }

    fn unreachable(&self, member: MemberId) {
        self.offer(Input::Unreachable { member });
    }

    fn snapshot_sent(&self, member: MemberId, ok: bool) {
        // Must not be lost: the node counts those under way, and bounds them.
        self.links.inbox.push(Input::SnapshotSent { member, ok });
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.store.is_removed(member)
    }

    fn receive_snapshot(
        &self,
        message: Message,
        body: SnapshotBody,
    ) -> BoxFuture<'static, Result<(), ReceiveError>> {
        let (files, links) = (self.files.clone(), Arc::clone(&self.links));
        let observer = Arc::clone(&self.observer);
        let number = self.receiving.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let index = worker::pump::snapshot_index(&message);
            if index == LogIndex(0) {
                return Err(ReceiveError::Save("the snapshot is of no entry".to_owned()));
            }
            if let Some(Err(error)) = message.snapshot.as_ref().map(worker::check_snapshot) {
                return Err(ReceiveError::Save(error.to_string()));
            }
            let is_lent = node::is_lent(&message);
            if is_lent {
                links.inbox.push(Input::LentComing(true));
            }
            let begun = Instant::now();
            let received = match save(files, index, number, body).await {
                Ok(()) => {
                    observer.database_received(begun.elapsed());
                    pass_on(&links, message)
                }
                Err(why) => Err(ReceiveError::Save(why)),
            };
            if is_lent && received.is_err() {
                links.inbox.push(Input::LentComing(false));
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

/// Gives the node a snapshot whose database is on disk.
fn pass_on(links: &Links, message: Message) -> Result<(), ReceiveError> {
    let input = Input::SnapshotReceived { message: Box::new(message) };
    match links.inbox.offer(input, INBOX_MAX + MESSAGES_MAX) {
        Offered::Taken => Ok(()),
        Offered::Full => Err(ReceiveError::Process("too many messages wait".to_owned())),
        Offered::Closed => Err(ReceiveError::Process("raft: stopped".to_owned())),
    }
}

/// The data that the connection passes to the writer.
enum Piece {
    Data(Bytes),
    /// All has come. Without it the sender has disconnected.
    End,
}

/// Brings the database of a snapshot to the disk.
async fn save(
    files: DataFiles,
    index: LogIndex,
    number: u64,
    mut body: SnapshotBody,
) -> Result<(), String> {
    let (pieces, arriving) = mpsc::channel(PIECES_MAX);
    let writing = tokio::task::spawn_blocking(move || write(&files, index, number, arriving));
    let mut broken = None;
    let mut wanted = true;
    while wanted && let Some(piece) = body.next().await {
        match piece {
            // Refused only when the writer has failed; then it returns why.
            Ok(bytes) => wanted = pieces.send(Piece::Data(bytes)).await.is_ok(),
            Err(error) => {
                broken = Some(error.to_string());
                break;
            }
        }
    }
    if broken.is_none() && wanted {
        drop(pieces.send(Piece::End).await);
    }
    drop(pieces);
    let written = writing.await.map_err(|error| error.to_string())?;
    match broken {
        Some(broken) => Err(broken),
        None => written,
    }
}

fn write(
    files: &DataFiles,
    index: LogIndex,
    number: u64,
    arriving: mpsc::Receiver<Piece>,
) -> Result<(), String> {
    let (disk, snap) = (&*files.disk, files.dir.snap());
    let path = snap.join(format!("tmp{:016x}-{number}", index.0));
    let describe = |error: io::Error| format!("{}: {error}", path.display());
    let received = files.dir.received(index);
    let saved = match fill(disk, &path, arriving) {
        // The same snapshot came before; etcd retains the former one, too. It may be about to be
        // installed: it must not be opened now.
        Ok(true) if disk.exists(&received).map_err(describe)? => Ok(false),
        Ok(true) => worker::verify_received(files, &path, index, SERVER_VERSION)
            .map(|()| true)
            .map_err(|error| error.to_string()),
        Ok(false) => Err("the sender went away".to_owned()),
        Err(error) => Err(describe(error)),
    };
    match saved {
        Ok(true) => {
            disk.rename(&path, &received).and_then(|()| disk.sync_dir(&snap)).map_err(describe)
        }
        Ok(false) => disk.remove(&path).map_err(describe),
        Err(error) => {
            remove(disk, &path);
            Err(error)
        }
    }
}

/// Writes a file until its end has come, durably. False when the end does not come.
fn fill(disk: &dyn Disk, path: &Path, mut arriving: mpsc::Receiver<Piece>) -> io::Result<bool> {
    let file = disk.open(path, Open::Truncate)?;
    let (mut offset, mut synced, mut begun) = (0, 0, Instant::now());
    loop {
        match arriving.blocking_recv() {
            Some(Piece::Data(bytes)) => {
                file.write_all_at(&bytes, offset)?;
                offset += bytes.len() as u64;
                if offset - synced >= UNSYNCED_MAX {
                    let written = Instant::now();
                    file.sync_data()?;
                    let pause = written.elapsed().min(SYNC_PAUSE_MAX);
                    let rest = UNSYNCED_MIN_TIME.saturating_sub(begun.elapsed());
                    std::thread::sleep(pause.max(rest));
                    (synced, begun) = (offset, Instant::now());
                }
            }
            Some(Piece::End) => break,
            None => return Ok(false),
        }
    }
    file.sync_data()?;
    Ok(true)
}

/// Removes a file that is not needed; if that fails the next start does it.
fn remove(disk: &dyn Disk, path: &Path) {
    drop(disk.remove(path));
}

/// The pages of a view, for a snapshot that is sent.
struct Pages {
    image: bolt::Image,
    /// Where damage is reported.
    links: Arc<Links>,
}

impl peer::SnapshotReader for Pages {
    fn size(&self) -> u64 {
        self.image.len()
    }

    fn read_at(&mut self, offset: u64, max: usize) -> io::Result<Bytes> {
        self.image.read_at(offset, max).map_err(|error| {
            if error.is_corrupt() {
                self.links.damaged(&error);
            }
            io::Error::other(error)
        })
    }
}

/// Passes messages to the transport.
#[derive(Clone)]
pub(super) struct PeerSender {
    pub(super) transport: Option<Transport>,
    pub(super) known: Vec<(MemberId, Vec<String>)>,
}

impl PeerSender {
    /// Sends messages.
    pub(super) fn send(&self, messages: Vec<Message>) {
        if let Some(transport) = &self.transport {
            transport.send(messages);
        }
    }

    /// Sends a snapshot with its pages. False when it cannot: then its end is not reported
    /// elsewhere.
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
        // While a new member catches up, the log has members that were there before those which
        // send it.
        let is_listed = |id: &MemberId| members.iter().any(|(listed, _)| listed == id);
        let known = self.known.iter().filter(|(id, _)| !is_listed(id) && !store.is_removed(*id));
        let known: Vec<_> = known.cloned().collect();
        members.extend(known);
        transport.set_members(&members);
    }
}
