//! All connections with other members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use base::{ClusterId, MemberId};
use net::{Url, Wakes};
use parking_lot::RwLock;
use proto::raftpb::{Message, MessageType};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::client::Client;
use crate::core::{Core, kind_name};
use crate::dial::{ConnectionTimeouts, Dial};
use crate::event::{Event, Level};
use crate::handler::{Handler, SnapshotReader};
use crate::limits;
use crate::peer::{Peer, Remote};
use crate::status::PeerFigures;
use crate::version::Version;

/// The configuration of a transport.
pub struct TransportConfig {
    /// The ID of this member.
    pub id: MemberId,
    /// The ID of the cluster.
    pub cluster: ClusterId,
    /// The URLs at which other members reach this member (`--initial-advertise-peer-urls`).
    pub urls: Vec<Url>,
    /// The version that this member announces, normally [`Version::ETCD`].
    pub version: Version,
    /// The oldest version that this member accepts from a peer, normally [`Version::OLDEST_PEER`].
    pub min_cluster_version: Version,
    /// The dialer for connections to other members.
    pub dial: Arc<dyn Dial>,
    /// The timeout for connecting to a member. etcd uses the election timeout plus
    /// [`base::limits::PEER_DIAL_TIMEOUT_EXTRA`].
    pub dial_timeout: Duration,
    /// The read and write timeouts of connections.
    pub timeouts: ConnectionTimeouts,
    /// The runtime for the transport's tasks. It needs timers and sockets, and may differ from the
    /// runtime that calls [`Transport::serve`].
    pub runtime: Handle,
}

/// All connections with other members. Cheap to clone.
#[derive(Clone)]
pub struct Transport(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) core: Arc<Core>,
    table: RwLock<Table>,
    /// Limits the number of snapshots being received.
    pub(crate) receiving: Arc<Semaphore>,
    /// The total size of the `POST /raft` bodies that are being read.
    pub(crate) posts_bytes: AtomicU64,
}

/// The known members.
#[derive(Default)]
struct Table {
    peers: BTreeMap<MemberId, Arc<Peer>>,
    /// Members known only from their requests. Disjoint from `peers`, and at most `REMOTES_MAX`.
    remotes: BTreeMap<MemberId, Remote>,
    is_stopped: bool,
}

impl Transport {
    /// Creates a transport without peers. It is idle until [`Self::set_members`] adds some.
    pub fn new(config: TransportConfig, handler: Arc<dyn Handler>) -> Self {
        Self(Arc::new(Shared {
            core: Arc::new(Core::new(config, handler)),
            table: RwLock::default(),
            receiving: Arc::new(Semaphore::new(limits::SNAPSHOTS_RECEIVING_MAX)),
            posts_bytes: AtomicU64::new(0),
        }))
    }

    /// Adds, updates and removes peers to match `members`. This member itself is skipped.
    pub fn set_members(&self, members: &[(MemberId, Vec<String>)]) {
        let core = &self.0.core;
        let local = core.local.id;
        let members = members.iter().filter(|(id, _)| *id != local);
        let members: BTreeMap<_, _> = members.map(|(id, urls)| (*id, urls)).collect();
        let mut table = self.0.table.write();
        if table.is_stopped {
            return;
        }
        let (retained, gone): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut table.peers)
            .into_iter()
            .partition(|(id, _)| members.contains_key(id));
        table.peers = retained;
        let mut remotes = Vec::new();
        for (id, texts) in members {
            // A peer replaces the remote of the same id.
            remotes.extend(table.remotes.remove(&id));
            let urls = self.read_urls(id, texts);
            if let Some(peer) = table.peers.get(&id) {
                if peer.link.picker.update(urls) {
                    let event = Event::info("updated remote peer")
                        .text("local-member-id", local)
                        .text("updated-remote-peer-id", id)
                        .texts("updated-remote-peer-urls", texts);
                    core.event(event);
                }
                continue;
            }
            table.peers.insert(id, Arc::new(Peer::start(core, id, urls)));
            let event = Event::info("added remote peer")
                .text("local-member-id", local)
                .text("remote-peer-id", id)
                .texts("remote-peer-urls", texts);
            core.event(event);
        }
        // Release the lock before the removed peers and remotes are dropped.
        drop(table);
        drop(remotes);
        for (id, peer) in gone {
            drop(peer);
            let event = Event::info("removed remote peer")
                .text("local-member-id", local)
                .text("removed-remote-peer-id", id);
            core.event(event);
        }
    }

    /// Adds a member that is not in the configuration yet, so that messages can be sent to it.
    pub fn add_remote(&self, id: MemberId, urls: &[String]) {
        let core = &self.0.core;
        let is_known = |table: &Table| {
            table.is_stopped || table.peers.contains_key(&id) || table.remotes.contains_key(&id)
        };
        if id == core.local.id || is_known(&self.0.table.read()) {
            return;
        }
        let parsed = self.read_urls(id, urls);
        let mut table = self.0.table.write();
        if parsed.is_empty() || is_known(&table) {
            return;
        }
        if table.remotes.len() >= limits::REMOTES_MAX {
            // Former members would otherwise keep a new leader out until a restart. Remotes that
            // still exist are learned again from their next request.
            table.remotes.clear();
            let event = Event::warn("forgot the remote peers; too many are known")
                .text("local-member-id", core.local.id)
                .text("remote-peer-id", id);
            core.event_throttled(core.local.id, event);
        }
        table.remotes.insert(id, Remote::start(core, id, parsed));
        let event = Event::info("added new remote peer")
            .text("local-member-id", core.local.id)
            .text("remote-peer-id", id)
            .texts("remote-peer-urls", urls);
        core.event(event);
    }

    /// Parses a member's URLs. Invalid URLs are logged and skipped.
    fn read_urls(&self, id: MemberId, texts: &[String]) -> Vec<Url> {
        let mut urls = Vec::new();
        for text in texts.iter().take(limits::URLS_MAX) {
            match Url::parse(text) {
                Ok(url) => urls.push(url),
                Err(error) => {
                    let event = Event::warn("ignored an address of a remote peer")
                        .text("remote-peer-id", id)
                        .text("error", error);
                    self.0.core.event_throttled(id, event);
                }
            }
        }
        urls
    }

    /// Sends each message to its recipient, without waiting. If a queue is full, the message is
    /// dropped and the recipient is reported as unreachable. Messages to unknown members are
    /// dropped.
    ///
    /// A `MsgSnap` must go through [`Self::send_snapshot`]; here it is reported as failed.
    pub fn send(&self, messages: Vec<Message>) {
        let core = &self.0.core;
        let table = self.0.table.read();
        // The stream tasks are woken together when `wakes` is dropped, after all messages are
        // queued.
        let mut wakes = Wakes::default();
        for message in messages {
            let to = MemberId(message.to());
            if to == MemberId::NONE {
                continue;
            }
            if message.r#type == Some(MessageType::MsgSnap.into()) {
                // A `MsgSnap` without its database would crash an etcd member.
                core.handler.snapshot_sent(to, false);
            } else if let Some(peer) = table.peers.get(&to) {
                peer.send(message, &mut wakes);
            } else if let Some(remote) = table.remotes.get(&to) {
                remote.send(message);
            } else if core.handler.wants(Level::Debug) {
                let what = "ignored message send request; unknown remote peer target";
                let event = Event::new(Level::Debug, what)
                    .text("type", kind_name(&message))
                    .text("unknown-target-peer-id", to);
                core.event(event);
            }
        }
    }

    /// Sends a `MsgSnap` with its database. [`Handler::snapshot_sent`] reports the result exactly
    /// once, even if the recipient is removed meanwhile.
    pub fn send_snapshot(&self, message: Message, database: Box<dyn SnapshotReader>) {
        let to = MemberId(message.to());
        match self.peer(to) {
            Some(peer) => peer.send_snapshot(message, database),
            None => self.0.core.handler.snapshot_sent(to, false),
        }
    }

    /// Shows a changed [`Handler::history`] to the other members, who see it only when a stream
    /// opens. Each stream ends after its queued messages, and the member that reads it dials again.
    /// Until then, messages travel as single requests, which carry the history too.
    pub fn renew_streams(&self) {
        self.0.core.renew_streams();
    }

    /// Ends the snapshot transfer to a member, which is then reported as failed.
    pub fn cancel_snapshot(&self, to: MemberId) {
        if let Some(peer) = self.peer(to) {
            peer.cancel_snapshot();
        }
    }

    /// When the peer last became reachable; `None` while it is unreachable.
    pub fn active_since(&self, id: MemberId) -> Option<Instant> {
        self.peer(id)?.link.since()
    }

    /// When the peer was last heard from; `None` while it is unreachable.
    pub fn last_contact(&self, id: MemberId) -> Option<Instant> {
        self.peer(id)?.link.last_contact()
    }

    /// How many peers are active.
    pub fn active_peers(&self) -> usize {
        self.0.table.read().peers.values().filter(|peer| peer.link.is_active()).count()
    }

    /// Whether the peer has both outgoing streams attached, so that messages reach it at once.
    pub fn is_streaming(&self, id: MemberId) -> bool {
        self.peer(id).is_some_and(|peer| peer.is_attached())
    }

    /// The present round trip times to the peers that respond to probes.
    pub fn round_trips(&self) -> BTreeMap<MemberId, Duration> {
        let table = self.0.table.read();
        let known = |(id, peer): (&MemberId, &Arc<Peer>)| Some((*id, peer.link.round_trip()?));
        table.peers.iter().filter_map(known).collect()
    }

    /// The metrics of all peers.
    pub fn figures(&self) -> Vec<PeerFigures> {
        self.0.table.read().peers.values().map(|peer| peer.link.figures()).collect()
    }

    /// A client for the peer API that shares this transport's dialer and connection pool.
    pub fn client(&self) -> Client {
        Client::of(self.0.core.caller.clone())
    }

    /// Closes all connections permanently, including the streams being served.
    pub fn stop(&self) {
        let stopped = Table { is_stopped: true, ..Table::default() };
        let ended = std::mem::replace(&mut *self.0.table.write(), stopped);
        drop(ended);
    }

    pub(crate) fn peer(&self, id: MemberId) -> Option<Arc<Peer>> {
        self.0.table.read().peers.get(&id).cloned()
    }
}
