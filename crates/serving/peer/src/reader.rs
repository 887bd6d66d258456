//! The reading end of a stream: this member dials, and reads messages from an endless response.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use net::Url;
use net::http1::{Connection, FullResponse};
use proto::raftpb::Message;
use thiserror::Error;
use tokio::time::{Instant, sleep_until, timeout};

use crate::call::{Call, CallError, LinkError, body_error, require_member};
use crate::codec::{AppDecoder, DecodeError, MessageDecoder, is_link_heartbeat};
use crate::event::{Event, Level};
use crate::limits;
use crate::local::{
    CLUSTER_ID, CLUSTER_MISMATCH, CLUSTER_REMEDY, INCOMPATIBLE_VERSION, RAFT_TO, SERVER_VERSION,
    VERSION_REMEDY,
};
use crate::read_timer::ReadTimer;
use crate::silence::unless_dead;
use crate::status::{Link, count};
use crate::version::Version;
use crate::writer::{StreamKind, Writer};

/// Reads one stream from one member, and redials whenever the connection is lost.
pub(crate) struct Reader {
    pub(crate) kind: StreamKind,
    pub(crate) link: Arc<Link>,
    /// The writers of the streams to the same member.
    pub(crate) writers: [Arc<Writer>; 2],
}

/// The reasons why reading a stream stopped.
#[derive(Debug, Error)]
enum ReadError {
    #[error("EOF")]
    End,
    #[error("i/o timeout")]
    Timeout,
    #[error(transparent)]
    Network(io::Error),
    #[error(transparent)]
    Bytes(#[from] DecodeError),
}

impl Reader {
    /// Dials and reads until the task is aborted.
    pub(crate) async fn run(self) {
        let event = Event::info("started stream reader with remote peer");
        self.link.event(self.describe(event));
        let _stopped = Stopped(&self);
        let (mut quick_dials, mut short_streams, mut was_dead) = (0, 0_u32, false);
        loop {
            // The interval counts from this attempt, so a long-lived stream is redialed at once.
            let begun = Instant::now();
            let mut interval = limits::DIAL_INTERVAL;
            let is_replacing = std::mem::take(&mut was_dead) && self.kind == StreamKind::Message;
            if is_replacing {
                self.link.is_replacing.store(true, Ordering::Release);
            }
            let dialed = self.link.with_url(LinkError::NoAddress, |url| self.dial(url)).await;
            if is_replacing {
                self.close_old_writers(begun);
                self.link.is_replacing.store(false, Ordering::Release);
                self.link.is_silent.store(false, Ordering::Release);
            }
            match dialed {
                Ok((connection, body)) => {
                    was_dead = matches!(self.read(connection, body).await, ReadError::Timeout);
                    quick_dials = limits::QUICK_DIALS_MAX;
                    // A founding renews its streams a few times in a row, and serves right after.
                    let is_short = begun.elapsed() < interval;
                    short_streams = if is_short { short_streams.saturating_add(1) } else { 0 };
                    if short_streams <= limits::QUICK_DIALS_MAX {
                        interval = Duration::ZERO;
                    }
                }
                Err(error) => {
                    let reason = error.to_string();
                    self.link.attempt_failed(begun.into_std(), "dial", self.kind.name(), &reason);
                    self.report(&error);
                    if self.kind == StreamKind::Message && self.is_gone(&error).await {
                        self.link.core.handler.refused(self.link.id);
                    }
                    if quick_dials > 0 {
                        (quick_dials, interval) = (quick_dials - 1, limits::QUICK_DIAL_INTERVAL);
                    }
                }
            }
            sleep_until(begun + interval).await;
        }
    }

    /// Closes the streams to the member that were open while this stream was silent. They are
    /// probably dead too, which an older etcd member would not notice.
    ///
    /// Call this only after dialing the message stream again. As soon as the member hears a leader,
    /// it sends the writes that it has held, and they must not go into the dead stream.
    fn close_old_writers(&self, closed_at: Instant) {
        let silent_since = closed_at - self.link.core.timeouts.read();
        self.writers.iter().for_each(|writer| writer.close_if_older(silent_since));
    }

    /// Whether the failed dial shows that the member's process is gone: the member reads no stream,
    /// and each of its URLs refuses connections.
    async fn is_gone(&self, error: &LinkError) -> bool {
        let is_refusal = matches!(error, LinkError::Call(error) if error.is_refusal());
        if !is_refusal || self.writers.iter().any(|writer| writer.is_attached()) {
            return false;
        }
        let urls = self.link.picker.all();
        if urls.len() == 1 {
            return true;
        }
        for url in &urls {
            // A URL that does not answer must not delay the next attempt at the others.
            let dialed = timeout(limits::DIAL_INTERVAL, self.link.core.caller.connect(url)).await;
            if !matches!(dialed, Ok(Err(error)) if error.is_refusal()) {
                return false;
            }
        }
        true
    }

    fn report(&self, error: &LinkError) {
        let local = &self.link.core.local;
        let event = match error {
            LinkError::Removed => return self.link.core.handler.removed(),
            LinkError::Version => Event::warn(
                "request sent was ignored by remote peer due to server version incompatibility",
            )
            .text("local-member-id", local.id)
            .text("remote-peer-id", self.link.id)
            .text("remedy", VERSION_REMEDY),
            LinkError::Cluster { theirs } => {
                Event::warn("request sent was ignored by remote peer due to cluster ID mismatch")
                    .text("remote-peer-id", self.link.id)
                    .text("remote-peer-cluster-id", theirs)
                    .text("local-member-id", local.id)
                    .text("local-member-cluster-id", local.cluster)
                    .text("remedy", CLUSTER_REMEDY)
            }
            _ => return,
        };
        self.link.core.event_throttled(self.link.id, event.text("error", error));
    }

    async fn dial(&self, url: Url) -> Result<(Connection, Incoming), LinkError> {
        let local = &self.link.core.local;
        if self.link.core.handler.wants(Level::Debug) {
            let event = Event::new(Level::Debug, "dial stream reader")
                .text("from", local.id)
                .text("to", self.link.id)
                .text("address", format!("{url}{}/{}", self.kind.path(), local.id));
            self.link.event(event);
        }
        let call = Call::get(format!("{}/{}", self.kind.path(), local.id));
        let call = self.link.core.add_headers(call, self.link.id);
        let call = call.header(RAFT_TO, &self.link.id.to_string());
        let mut connection = self.link.core.caller.connect(&url).await?;
        let within = self.link.core.timeouts.read();
        let response = timeout(within, connection.send(call.into())).await;
        let response = response.or(Err(CallError::Timeout(within)))?.map_err(CallError::from);
        let response = response.inspect_err(|error| self.link.core.caller.report(&url, error))?;
        require_member(response.status().as_u16(), response.headers())?;
        let version = response.headers().get(SERVER_VERSION).and_then(|text| text.to_str().ok());
        // A malformed version, which would crash etcd, counts as a version without streams.
        let serves = Version::of_header(version)
            .is_some_and(|version| version.serves_streams(local.version));
        if !serves {
            return Err(LinkError::Unsupported);
        }
        if response.status() == 200 {
            let core = &self.link.core;
            core.check_history(self.link.id, response.headers(), true).map_err(|refusal| {
                core.event_throttled(self.link.id, refusal.1);
                LinkError::Precondition(refusal.0.to_owned())
            })?;
            return Ok((connection, response.into_body()));
        }
        let read =
            timeout(within, FullResponse::read(response, limits::ERROR_BODY_BYTES_MAX)).await;
        let response = read.or(Err(CallError::Timeout(within)))?.map_err(CallError::from)?;
        Err(self.dial_error(&response))
    }

    /// Converts an error response into a `LinkError`.
    fn dial_error(&self, response: &FullResponse) -> LinkError {
        match (response.status, response.text().as_str()) {
            (410, _) => LinkError::Removed,
            (404, _) => LinkError::Unknown { peer: self.link.id, local: self.link.core.local.id },
            (412, INCOMPATIBLE_VERSION) => LinkError::Version,
            (412, CLUSTER_MISMATCH) => {
                let theirs = response.header(CLUSTER_ID.as_str()).unwrap_or_default().to_owned();
                LinkError::Cluster { theirs }
            }
            (412, text) => LinkError::Precondition(text.to_owned()),
            (status, _) => LinkError::StreamStatus(status),
        }
    }

    /// Reads a stream until it ends, and returns the reason.
    async fn read(&self, connection: Connection, body: Incoming) -> ReadError {
        self.link.activate();
        let event = Event::info("established TCP streaming connection with remote peer");
        self.link.event(self.describe(event));
        let error = self.read_all(body).await;
        drop(connection);
        let event = Event::warn("lost TCP streaming connection with remote peer");
        self.link.event(self.describe(event).text("error", &error));
        // EOF is a normal close by the other member, so the member stays active.
        if !matches!(error, ReadError::End) {
            self.link.deactivate("read", self.kind.name(), &error.to_string());
        }
        error
    }

    async fn read_all(&self, mut body: Incoming) -> ReadError {
        let mut decoder = match self.kind {
            StreamKind::Message => Decoder::Message(MessageDecoder::new()),
            StreamKind::App => Decoder::App(AppDecoder::new(self.link.core.local.id, self.link.id)),
        };
        let mut timer = ReadTimer::start(self.link.core.timeouts.read(), Instant::now());
        loop {
            let frame = match unless_dead(&self.link, self.kind, &mut timer, body.frame()).await {
                None => return ReadError::Timeout,
                Some(None) => return ReadError::End,
                Some(Some(Err(error))) => return ReadError::Network(body_error(error)),
                Some(Some(Ok(frame))) => frame,
            };
            let Ok(data) = frame.into_data() else { continue };
            self.link.activate();
            count(&self.link.counters.received_bytes, data.len() as u64);
            let mut input = &data[..];
            loop {
                match decoder.decode(&mut input) {
                    Ok(Some(message)) => self.take(message),
                    Ok(None) => break,
                    Err(error) => {
                        count(&self.link.counters.received_failures, 1);
                        return error.into();
                    }
                }
            }
        }
    }

    fn take(&self, message: Message) {
        if is_link_heartbeat(&message) {
            return;
        }
        if self.link.core.admit(&message, false).is_ok() {
            self.link.core.handler.message(message);
        } else {
            count(&self.link.counters.received_failures, 1);
        }
    }

    fn describe(&self, event: Event) -> Event {
        self.link.describe(event.text("stream-reader-type", self.kind.name()))
    }
}

enum Decoder {
    Message(MessageDecoder),
    App(AppDecoder),
}

impl Decoder {
    fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Message>, DecodeError> {
        match self {
            Self::Message(decoder) => decoder.decode(input),
            Self::App(decoder) => decoder.decode(input),
        }
    }
}

/// Logs that the reader has stopped when its task is dropped.
struct Stopped<'a>(&'a Reader);

impl Drop for Stopped<'_> {
    fn drop(&mut self) {
        let event = Event::info("stopped stream reader with remote peer");
        self.0.link.event(self.0.describe(event));
    }
}
