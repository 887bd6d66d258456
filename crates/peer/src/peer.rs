//! One other member: chooses the route for each message to it, and owns the tasks that serve it.
//!
//! *Contract.* `peer.go` and `remote.go` in `server/etcdserver/api/rafthttp` of etcd v3.7.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use base::MemberId;
use net::{Url, Wakes};
use proto::raftpb::{Message, MessageType};
use tokio::task::{AbortHandle, JoinSet};

use crate::core::{Core, Permit};
use crate::event::Event;
use crate::handler::SnapshotReader;
use crate::limits;
use crate::pipeline::Pipeline;
use crate::probing::{Prober, Route};
use crate::reader::Reader;
use crate::snapshot_sender::{Completion, SnapshotSender};
use crate::status::{Picker, Status, count};
use crate::writer::{StreamBody, StreamKind, Writer};

/// A member of the cluster.
pub(crate) struct Peer {
    id: MemberId,
    core: Arc<Core>,
    pub(crate) status: Arc<Status>,
    picker: Arc<Picker>,
    app: Arc<Writer>,
    message: Arc<Writer>,
    pipeline: Arc<Pipeline>,
    /// The number of snapshots being sent, at most `SNAPSHOTS_TO_MEMBER_MAX`.
    snapshots: Arc<AtomicUsize>,
    /// The stream readers and probers, which are aborted when the peer is dropped.
    _tasks: JoinSet<()>,
    /// The task that sends a snapshot, if there is one.
    snapshot_task: parking_lot::Mutex<Option<AbortHandle>>,
}

impl Peer {
    pub(crate) fn start(core: &Arc<Core>, id: MemberId, urls: Vec<Url>) -> Self {
        core.event(Event::info("starting remote peer").text("remote-peer-id", id));
        let status = Arc::new(Status::new(id, Arc::clone(&core.handler)));
        let picker = Arc::new(Picker::new(urls));
        let pipeline =
            Pipeline::new(id, Arc::clone(core), Arc::clone(&status), Arc::clone(&picker));
        let writer = |kind| Writer::new(kind, id, Arc::clone(core), Arc::clone(&status));
        let (app, message) = (writer(StreamKind::App), writer(StreamKind::Message));
        let mut tasks = JoinSet::new();
        for kind in [StreamKind::App, StreamKind::Message] {
            let reader = Reader {
                kind,
                id,
                core: Arc::clone(core),
                status: Arc::clone(&status),
                picker: Arc::clone(&picker),
                writers: [Arc::clone(&app), Arc::clone(&message)],
            };
            tasks.spawn_on(reader.run(), &core.runtime);
        }
        for route in [Route::Snapshot, Route::Message] {
            let prober = Prober {
                route,
                id,
                core: Arc::clone(core),
                status: Arc::clone(&status),
                picker: Arc::clone(&picker),
            };
            tasks.spawn_on(prober.run(), &core.runtime);
        }
        core.event(Event::info("started remote peer").text("remote-peer-id", id));
        Self {
            id,
            core: Arc::clone(core),
            status,
            picker,
            app,
            message,
            pipeline,
            snapshots: Arc::default(),
            _tasks: tasks,
            snapshot_task: parking_lot::Mutex::default(),
        }
    }

    /// Replaces the addresses; returns whether they differ.
    pub(crate) fn update(&self, urls: Vec<Url>) -> bool {
        self.picker.update(urls)
    }

    /// Sends a message over the first available route: append stream, message stream, or pipeline.
    pub(crate) fn send(&self, message: Message, wakes: &mut Wakes) {
        let is_append = message.r#type == Some(MessageType::MsgApp.into());
        let message = if is_append { self.app.push(message, wakes) } else { Some(message) };
        let Some(message) = message else { return };
        let Some(message) = self.message.push(message, wakes) else { return };
        self.pipeline.push(message);
    }

    /// Sends a snapshot, or reports that it was not sent.
    pub(crate) fn send_snapshot(&self, message: Message, database: Box<dyn SnapshotReader>) {
        let Some(permit) = Permit::take(&self.snapshots, limits::SNAPSHOTS_TO_MEMBER_MAX) else {
            count(&self.status.counters.snapshot_send_failures, 1);
            let what = "skipped sending a database snapshot; another is on its way";
            self.core.event_throttled(self.id, Event::warn(what).text("remote-peer-id", self.id));
            self.core.handler.snapshot_sent(self.id, false);
            return;
        };
        let sender = SnapshotSender {
            id: self.id,
            core: Arc::clone(&self.core),
            status: Arc::clone(&self.status),
            picker: Arc::clone(&self.picker),
            completion: Completion::of(self.id, Arc::clone(&self.core.handler)),
        };
        let task = self.core.runtime.spawn(async move {
            let _permit = permit;
            sender.run(message, database).await;
        });
        *self.snapshot_task.lock() = Some(task.abort_handle());
    }

    /// Attaches a stream that the member has dialed, and returns the body of the response.
    pub(crate) fn attach(&self, kind: StreamKind) -> StreamBody {
        match kind {
            StreamKind::App => self.app.attach(),
            StreamKind::Message => self.message.attach(),
        }
    }

    /// Whether the member reads both streams.
    pub(crate) fn is_attached(&self) -> bool {
        self.app.is_attached() && self.message.is_attached()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.core.event(Event::info("stopping remote peer").text("remote-peer-id", self.id));
        self.app.stop();
        self.message.stop();
        self.pipeline.stop();
        if let Some(task) = self.snapshot_task.lock().take() {
            task.abort();
        }
        self.core.event(Event::info("stopped remote peer").text("remote-peer-id", self.id));
    }
}

/// A member that is known only from a request that it sent. Messages to it use the pipeline.
pub(crate) struct Remote {
    pipeline: Arc<Pipeline>,
}

impl Remote {
    pub(crate) fn start(core: &Arc<Core>, id: MemberId, urls: Vec<Url>) -> Self {
        let status = Arc::new(Status::new(id, Arc::clone(&core.handler)));
        let picker = Arc::new(Picker::new(urls));
        Self { pipeline: Pipeline::new(id, Arc::clone(core), status, picker) }
    }

    pub(crate) fn send(&self, message: Message) {
        self.pipeline.push(message);
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        self.pipeline.stop();
    }
}
