//! The writing end of a stream: another member dials, and this member sends an endless response.
//!
//! The body of the response takes messages from the [`StreamQueue`] when hyper has room for them,
//! so a member that does not read stops the body, the queue fills, and later messages are dropped.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use net::{TaskWaker, Wakes};
use parking_lot::{Mutex, MutexGuard};
use proto::raftpb::Message;
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::codec::{AppEncoder, MessageEncoder, link_heartbeat};
use crate::core::kind_name;
use crate::event::Event;
use crate::limits;
use crate::status::{Link, count};
use crate::stream_queue::{Generation, Lost, Pushed, StreamQueue, memory_size};

/// The two kinds of stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// The stream for all message types except snapshots.
    Message,
    /// The stream for appends only.
    App,
}

impl StreamKind {
    /// Parses the path segment between `/raft/stream/` and the member ID.
    pub(crate) fn of_path(part: &str) -> Option<Self> {
        match part {
            "message" => Some(Self::Message),
            "msgapp" => Some(Self::App),
            _ => None,
        }
    }

    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Message => "/raft/stream/message",
            Self::App => "/raft/stream/msgapp",
        }
    }

    /// The name of the stream in etcd's log messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Message => "stream Message",
            Self::App => "stream MsgApp v2",
        }
    }

    /// The name of the stream's queue in etcd's log messages.
    fn queue_name(self) -> &'static str {
        match self {
            Self::Message => "streamMsg",
            Self::App => "streamMsgAppV2",
        }
    }
}

/// The writing end of one stream to one member. It outlives the individual connections.
pub(crate) struct Writer {
    kind: StreamKind,
    link: Arc<Link>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    stream_queue: StreamQueue,
    /// When the newest connection was attached.
    attached: Option<Instant>,
    /// The number of changes of this member's history at that time.
    history_changes: u64,
    /// The waker of the response body, while it waits for a message.
    waker: Option<TaskWaker>,
    /// Tells the owner of the newest connection that the stream has been given up as dead.
    abandoned: Option<Arc<Notify>>,
}

impl Writer {
    pub(crate) fn new(kind: StreamKind, link: Arc<Link>) -> Arc<Self> {
        link.event(link.describe(Event::info("started stream writer with remote peer")));
        Arc::new(Self { kind, link, state: Mutex::default() })
    }

    /// Queues a message. Gives the message back if no connection is attached.
    pub(crate) fn push(&self, message: Message, wakes: &mut Wakes) -> Option<Message> {
        let kind = kind_name(&message);
        let mut state = self.state.lock();
        let pushed = match self.is_outdated(&state) {
            true => Pushed::Detached(message),
            false => state.stream_queue.push(message),
        };
        let waker = if pushed == Pushed::Full { None } else { state.waker.take() };
        drop(state);
        if let Some(waker) = waker {
            wakes.push(waker);
        }
        match pushed {
            Pushed::Queued => None,
            Pushed::Detached(message) => Some(message),
            Pushed::Full => {
                self.link.dropped(kind, self.kind.queue_name());
                None
            }
        }
    }

    /// Whether the history that the connection began with has changed.
    fn is_outdated(&self, state: &State) -> bool {
        state.history_changes != self.link.core.history_changes.load(Ordering::Acquire)
    }

    /// Lets an idle stream notice that it is outdated.
    pub(crate) fn wake(&self) {
        let waker = self.state.lock().waker.take();
        waker.into_iter().for_each(TaskWaker::wake);
    }

    /// Whether another member reads the stream.
    pub(crate) fn is_attached(&self) -> bool {
        self.state.lock().stream_queue.is_attached()
    }

    /// Attaches a connection that the member has dialed, and returns the body of the response.
    pub(crate) fn attach(self: &Arc<Self>) -> StreamBody {
        let mut state = self.state.lock();
        let (generation, lost) = state.stream_queue.attach();
        (state.attached, state.abandoned) = (Some(Instant::now()), None);
        state.history_changes = self.link.core.history_changes.load(Ordering::Acquire);
        let waker = state.waker.take();
        drop(state);
        let event = Event::info("set message encoder")
            .text("from", self.link.core.local.id)
            .text("to", self.link.id)
            .text("stream-type", self.kind.name());
        self.link.event(event);
        self.link.activate();
        if let Some(lost) = lost {
            self.closed(lost);
        }
        if let Some(waker) = waker {
            waker.wake();
        }
        self.report(Event::info("established TCP streaming connection with remote peer"));
        StreamBody::new(Arc::clone(self), generation)
    }

    /// Closes the current connection if it was attached before `before`. Messages then use the
    /// pipeline until the member dials again.
    pub(crate) fn close_if_older(&self, before: Instant) {
        let mut state = self.state.lock();
        if state.attached.is_some_and(|attached| attached < before) {
            if let Some(abandoned) = state.abandoned.take() {
                abandoned.notify_one();
            }
            self.close(state);
        }
    }

    /// Closes the stream because the peer is stopped.
    pub(crate) fn stop(&self) {
        self.close(self.state.lock());
        self.report(Event::info("stopped TCP streaming connection with remote peer"));
    }

    fn close(&self, mut state: MutexGuard<'_, State>) {
        let lost = state.stream_queue.close();
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        if let Some(lost) = lost {
            self.closed(lost);
        }
    }

    fn closed(&self, lost: Lost) {
        if lost.had_messages {
            self.link.core.handler.unreachable(self.link.id);
        }
        self.report(Event::warn("closed TCP streaming connection with remote peer"));
    }

    /// Handles the loss of a connection, when its response body is dropped.
    fn connection_lost(&self, generation: Generation) {
        let Some(lost) = self.state.lock().stream_queue.detach(generation) else { return };
        self.link.deactivate("write", self.kind.name(), "connection is closed");
        if lost.had_messages {
            count(&self.link.counters.sent_failures, 1);
        }
        self.report(Event::warn("lost TCP streaming connection with remote peer"));
        // Messages already handed to hyper may be lost too.
        self.link.core.handler.unreachable(self.link.id);
    }

    /// Reports an event with the fields that identify this stream.
    fn report(&self, event: Event) {
        self.link.event(self.link.describe(event.text("stream-writer-type", self.kind.name())));
    }
}

enum Encoder {
    Message(MessageEncoder),
    App(AppEncoder),
}

impl Encoder {
    fn encode(&mut self, message: &Message, to: &mut BytesMut) {
        match self {
            Self::Message(encoder) => encoder.encode(message, to),
            Self::App(encoder) => encoder.encode(message, to),
        }
    }
}

/// The endless response to a member that dialed a stream.
pub struct StreamBody {
    writer: Arc<Writer>,
    generation: Generation,
    encoder: Encoder,
    heartbeat: Pin<Box<Sleep>>,
    batch: Vec<Message>,
    buffer: BytesMut,
}

impl StreamBody {
    fn new(writer: Arc<Writer>, generation: Generation) -> Self {
        let encoder = match writer.kind {
            StreamKind::Message => Encoder::Message(MessageEncoder),
            StreamKind::App => Encoder::App(AppEncoder::new()),
        };
        let heartbeat = Box::pin(sleep_until(Instant::now() + limits::LINK_HEARTBEAT_INTERVAL));
        let (batch, buffer) = (Vec::new(), BytesMut::new());
        Self { writer, generation, encoder, heartbeat, batch, buffer }
    }

    /// Notifies `abandoned` when this member gives the stream up as dead. The caller must then
    /// reset the connection, or a write that is still in it could arrive after newer ones.
    pub fn notify_when_abandoned(&self, abandoned: Arc<Notify>) {
        let mut state = self.writer.state.lock();
        if state.stream_queue.is_current(self.generation) {
            state.abandoned = Some(abandoned);
        }
    }
}

impl http_body::Body for StreamBody {
    type Data = Bytes;
    type Error = Infallible;

    /// Polls for the next chunk; `None` once the connection is closed or replaced.
    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        let mut state = this.writer.state.lock();
        if !state.stream_queue.is_current(this.generation) {
            return Poll::Ready(None);
        }
        state.stream_queue.take(this.generation, &mut this.batch);
        if this.batch.is_empty() && this.writer.is_outdated(&state) {
            // All queued messages have been sent, so the member loses none by dialing again.
            state.stream_queue.close();
            return Poll::Ready(None);
        }
        if this.batch.is_empty() {
            state.waker = Some(TaskWaker::current(context));
        }
        drop(state);
        if this.heartbeat.as_mut().poll(context).is_ready() {
            let next = Instant::now() + limits::LINK_HEARTBEAT_INTERVAL;
            this.heartbeat.as_mut().reset(next);
            this.encoder.encode(&link_heartbeat(), &mut this.buffer);
            if this.batch.is_empty() {
                // Poll the timer after resetting it, so that it registers this task's waker.
                let _armed = this.heartbeat.as_mut().poll(context);
            }
        }
        // Growing the buffer step by step would copy large entries again.
        this.buffer.reserve(this.batch.iter().map(memory_size).sum());
        for message in this.batch.drain(..) {
            this.encoder.encode(&message, &mut this.buffer);
        }
        if this.buffer.is_empty() {
            return Poll::Pending;
        }
        count(&this.writer.link.counters.sent_bytes, this.buffer.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(this.buffer.split().freeze()))))
    }
}

impl Drop for StreamBody {
    fn drop(&mut self) {
        self.writer.connection_lost(self.generation);
    }
}
