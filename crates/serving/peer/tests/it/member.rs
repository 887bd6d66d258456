//! A test member without raft: a transport on a real port, and a handler that records its calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{ClusterId, MemberId};
use bytes::Bytes;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use peer::{
    BoxFuture, ConnectionTimeouts, Event, Handler, ReceiveError, SnapshotBody, Transport,
    TransportConfig, Version,
};
use proto::raftpb::Message;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::dial::PlainDial;

/// The cluster of all members, unless a test names another.
pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);

/// The timeout for every wait in these tests; far longer than any of them should need.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// The calls that a handler has received.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) messages: Vec<Message>,
    pub(crate) unreachable: Vec<MemberId>,
    pub(crate) refused: Vec<MemberId>,
    pub(crate) snapshots_sent: Vec<(MemberId, bool)>,
    pub(crate) snapshots: Vec<(Message, Result<Vec<u8>, String>)>,
    pub(crate) events: Vec<Event>,
    pub(crate) removed: usize,
}

impl Seen {
    pub(crate) fn has_event(&self, message: &str) -> bool {
        self.events.iter().any(|event| event.message == message)
    }

    pub(crate) fn event(&self, message: &str) -> String {
        let found = self.events.iter().find(|event| event.message == message);
        found.map(ToString::to_string).unwrap_or_default()
    }
}

/// A handler that records its calls.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    seen: Mutex<Seen>,
    changed: Notify,
    removed: Mutex<Vec<MemberId>>,
}

impl Recorder {
    fn note(&self, change: impl FnOnce(&mut Seen)) {
        change(&mut self.seen.lock());
        self.changed.notify_waiters();
    }

    /// Calls `at` with everything recorded so far.
    pub(crate) fn look<T>(&self, at: impl FnOnce(&Seen) -> T) -> T {
        at(&self.seen.lock())
    }

    /// Waits until the recorded calls satisfy `is_enough`, and panics on a timeout.
    pub(crate) async fn until(&self, what: &str, is_enough: impl Fn(&Seen) -> bool) {
        let waited = timeout(WAIT_MAX, async {
            loop {
                let changed = self.changed.notified();
                if is_enough(&self.seen.lock()) {
                    return;
                }
                changed.await;
            }
        });
        if waited.await.is_err() {
            let seen = self.seen.lock();
            let events: Vec<_> = seen.events.iter().map(ToString::to_string).collect();
            panic!(
                "timed out waiting for {what}: {} messages, {:?}\n{}",
                seen.messages.len(),
                seen.snapshots_sent,
                events.join("\n")
            );
        }
    }

    /// Discards everything recorded so far.
    pub(crate) fn clear(&self) {
        *self.seen.lock() = Seen::default();
    }

    /// Makes the handler report `member` as removed from the cluster.
    pub(crate) fn remove(&self, member: MemberId) {
        self.removed.lock().push(member);
    }
}

struct RecorderHandle(Arc<Recorder>);

impl Handler for RecorderHandle {
    fn message(&self, message: Message) {
        self.0.note(|seen| seen.messages.push(message));
    }

    fn unreachable(&self, member: MemberId) {
        self.0.note(|seen| seen.unreachable.push(member));
    }

    fn refused(&self, member: MemberId) {
        self.0.note(|seen| seen.refused.push(member));
    }

    fn snapshot_sent(&self, member: MemberId, ok: bool) {
        self.0.note(|seen| seen.snapshots_sent.push((member, ok)));
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.0.removed.lock().contains(&member)
    }

    fn receive_snapshot(
        &self,
        message: Message,
        mut body: SnapshotBody,
    ) -> BoxFuture<'static, Result<(), ReceiveError>> {
        let recorder = Arc::clone(&self.0);
        Box::pin(async move {
            let mut bytes = Vec::new();
            let mut result = Ok(());
            while let Some(piece) = body.next().await {
                match piece {
                    Ok(piece) => bytes.extend_from_slice(&piece),
                    Err(error) => {
                        result = Err(error.to_string());
                        break;
                    }
                }
            }
            let received = result.clone().map(|()| bytes);
            recorder.note(|seen| seen.snapshots.push((message, received)));
            result.map_err(ReceiveError::Save)
        })
    }

    fn removed(&self) {
        self.0.note(|seen| seen.removed += 1);
    }

    fn event(&self, event: Event) {
        self.0.note(|seen| seen.events.push(event));
    }
}

/// A transport, its handler, and its peer port.
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) transport: Transport,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) address: SocketAddr,
    port: Option<JoinSet<()>>,
}

impl Member {
    /// Starts a member of the default cluster on a free port.
    pub(crate) async fn start(id: u64) -> Self {
        Self::start_in(CLUSTER, id).await
    }

    /// Starts a member of `cluster` on a free port.
    pub(crate) async fn start_in(cluster: ClusterId, id: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let id = MemberId(id);
        let recorder = Arc::new(Recorder::default());
        let config = TransportConfig {
            id,
            cluster,
            urls: vec![net::Url::parse(&format!("http://{address}")).expect("valid")],
            version: Version::ETCD,
            min_cluster_version: Version::MIN_CLUSTER,
            dial: Arc::new(PlainDial),
            dial_timeout: Duration::from_secs(2),
            timeouts: ConnectionTimeouts::default(),
            runtime: Handle::current(),
        };
        let transport = Transport::new(config, Arc::new(RecorderHandle(Arc::clone(&recorder))));
        let mut member = Self { id, transport, recorder, address, port: None };
        member.serve(listener);
        member
    }

    fn serve(&mut self, listener: TcpListener) {
        let mut port = JoinSet::new();
        port.spawn(accept(listener, self.transport.clone()));
        self.port = Some(port);
    }

    /// Closes the port and all connections to it.
    pub(crate) fn close_port(&mut self) {
        self.port = None;
    }

    /// Opens the same port again.
    pub(crate) async fn open_port(&mut self) {
        let listener = TcpListener::bind(self.address).await.expect("our own port");
        self.serve(listener);
    }

    /// The member's ID and URLs, in the form that `set_members` takes.
    pub(crate) fn entry(&self) -> (MemberId, Vec<String>) {
        (self.id, vec![format!("http://{}", self.address)])
    }
}

async fn accept(listener: TcpListener, transport: Transport) {
    // The connection tasks are aborted when this task is.
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve(stream, transport.clone()));
    }
}

async fn serve(stream: TcpStream, transport: Transport) {
    let limit = Duration::from_millis(500);
    let io = TokioIo::new(net::Timeouts::of_writes(limit).apply(stream));
    let service = service_fn(move |request| {
        let transport = transport.clone();
        async move { Ok::<_, std::convert::Infallible>(transport.serve(request).await) }
    });
    // Connection errors are left for the client side of the test to check.
    drop(http1::Builder::new().serve_connection(io, service).await);
}

/// Starts two members that know each other, and waits until their streams are connected.
pub(crate) async fn pair() -> (Member, Member) {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    let members = [one.entry(), two.entry()];
    one.transport.set_members(&members);
    two.transport.set_members(&members);
    connected(&one, &two).await;
    (one, two)
}

/// Polls for a condition that no event reports.
pub(crate) async fn poll(what: &str, is_enough: impl Fn() -> bool) {
    let waited = timeout(WAIT_MAX, async {
        while !is_enough() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
    assert!(waited.await.is_ok(), "timed out waiting for {what}");
}

/// Waits for all four streams between two members.
pub(crate) async fn connected(one: &Member, two: &Member) {
    let are_up = || one.transport.is_streaming(two.id) && two.transport.is_streaming(one.id);
    poll("streams", are_up).await;
}

/// An in-memory database whose reads can be made to fail.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) bytes: Bytes,
    /// The offset from which reads fail.
    pub(crate) broken_at: u64,
}

impl peer::SnapshotReader for Database {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_at(&mut self, offset: u64, max: usize) -> std::io::Result<Bytes> {
        if offset >= self.broken_at {
            return Err(std::io::Error::other("page 7 is damaged"));
        }
        let from = usize::try_from(offset).expect("small");
        Ok(self.bytes.slice(from..(from + max).min(self.bytes.len())))
    }
}
