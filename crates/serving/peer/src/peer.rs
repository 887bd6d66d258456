//! One other member: chooses the route for each message to it, and owns the tasks that serve it.
//!
//! *Contract.* `peer.go` and `remote.go` in `server/etcdserver/api/rafthttp` of etcd v3.7.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::MemberId;
use net::{Url, Wakes};
use proto::raftpb::{Message, MessageType};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};

use crate::core::{Core, is_proposal};
use crate::event::Event;
use crate::handler::SnapshotReader;
use crate::limits;
use crate::pipeline::Pipeline;
use crate::probing::{Prober, Route};
use crate::reader::Reader;
use crate::snapshot_sender::SnapshotSender;
use crate::status::{Link, count};
use crate::writer::{StreamBody, StreamKind, Writer};

/// A member of the cluster.
pub(crate) struct Peer {
    pub(crate) link: Arc<Link>,
    app: Arc<Writer>,
    message: Arc<Writer>,
    pipeline: Arc<Pipeline>,
    /// Limits the number of snapshots being sent.
    snapshots: Arc<Semaphore>,
    /// The tasks of the streams and the probers, which are aborted when the peer is dropped.
    _tasks: JoinSet<()>,
    /// The task that sends a snapshot, if there is one.
    snapshot_task: parking_lot::Mutex<Option<AbortHandle>>,
}

impl Peer {
    pub(crate) fn start(core: &Arc<Core>, id: MemberId, urls: Vec<Url>) -> Self {
        core.event(Event::info("starting remote peer").text("remote-peer-id", id));
        let link = Link::new(core, id, urls);
        let pipeline = Pipeline::new(Arc::clone(&link));
        let writer = |kind| Writer::new(kind, Arc::clone(&link));
        let (app, message) = (writer(StreamKind::App), writer(StreamKind::Message));
        let mut tasks = JoinSet::new();
        for kind in [StreamKind::App, StreamKind::Message] {
            let writers = [Arc::clone(&app), Arc::clone(&message)];
            let reader = Reader { kind, link: Arc::clone(&link), writers };
            tasks.spawn_on(reader.run(), &core.runtime);
        }
        let (mut changed, writers) =
            (core.history_changed.subscribe(), [&app, &message].map(Arc::clone));
        let renewing = async move {
            while changed.changed().await.is_ok() {
                writers.iter().for_each(|writer| writer.wake());
            }
        };
        tasks.spawn_on(renewing, &core.runtime);
        for route in [Route::Snapshot, Route::Message] {
            let prober = Prober { route, link: Arc::clone(&link) };
            tasks.spawn_on(prober.run(), &core.runtime);
        }
        core.event(Event::info("started remote peer").text("remote-peer-id", id));
        let snapshots = Arc::new(Semaphore::new(limits::SNAPSHOTS_TO_MEMBER_MAX));
        let snapshot_task = parking_lot::Mutex::default();
        Self { link, app, message, pipeline, snapshots, _tasks: tasks, snapshot_task }
    }

    /// Sends a message over the first available route: append stream, message stream, or pipeline.
    pub(crate) fn send(&self, message: Message, wakes: &mut Wakes) {
        // Raft repeats other messages if the reset of a stream loses them.
        if self.link.is_replacing.load(Ordering::Acquire) && is_proposal(&message) {
            return self.pipeline.push(message);
        }
        let is_append = message.r#type == Some(MessageType::MsgApp.into());
        let message = if is_append { self.app.push(message, wakes) } else { Some(message) };
        let Some(message) = message else { return };
        let Some(message) = self.message.push(message, wakes) else { return };
        self.pipeline.push(message);
    }

    /// Sends a snapshot, or reports that it was not sent.
    pub(crate) fn send_snapshot(&self, message: Message, database: Box<dyn SnapshotReader>) {
        let Link { id, core, counters, .. } = &*self.link;
        let Ok(permit) = Arc::clone(&self.snapshots).try_acquire_owned() else {
            count(&counters.snapshot_send_failures, 1);
            let what = "skipped sending a database snapshot; another is on its way";
            core.event_throttled(*id, Event::warn(what).text("remote-peer-id", id));
            core.handler.snapshot_sent(*id, false);
            return;
        };
        let sender = SnapshotSender::new(Arc::clone(&self.link));
        let task = core.runtime.spawn(async move {
            let _permit = permit;
            sender.run(message, database).await;
        });
        *self.snapshot_task.lock() = Some(task.abort_handle());
    }

    /// Ends the transfer of a snapshot, if one is running.
    pub(crate) fn cancel_snapshot(&self) {
        if let Some(task) = self.snapshot_task.lock().take() {
            task.abort();
        }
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
        self.link.event(Event::info("stopping remote peer").text("remote-peer-id", self.link.id));
        self.app.stop();
        self.message.stop();
        self.pipeline.stop();
        self.cancel_snapshot();
        self.link.event(Event::info("stopped remote peer").text("remote-peer-id", self.link.id));
    }
}

/// A member that is known only from a request that it sent. Messages to it use the pipeline.
pub(crate) struct Remote {
    pipeline: Arc<Pipeline>,
}

impl Remote {
    pub(crate) fn start(core: &Arc<Core>, id: MemberId, urls: Vec<Url>) -> Self {
        Self { pipeline: Pipeline::new(Link::new(core, id, urls)) }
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
