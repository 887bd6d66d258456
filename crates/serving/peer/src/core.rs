//! The state that all parts of a transport share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::go::parse_uint;
use base::{ClusterId, MemberId};
use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use proto::raftpb::{Message, MessageType};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::call::{Call, Caller};
use crate::dial::ConnectionTimeouts;
use crate::event::{Event, Level};
use crate::handler::Handler;
use crate::limits;
use crate::local::{CLUSTER_ID, Local, ORIGIN, ORIGIN_MISMATCH, PEER_URLS, RAFT_TO, sender, text};
use crate::transport::TransportConfig;

/// This member's identity, its client for other members, and its handler.
pub(crate) struct Core {
    pub(crate) local: Local,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) caller: Caller,
    pub(crate) timeouts: ConnectionTimeouts,
    pub(crate) runtime: Handle,
    /// How often the history that this member shows has changed. A stream takes new messages only
    /// while this is what it was at the stream's start.
    pub(crate) history_changes: AtomicU64,
    /// Announces each such change to the streams that are idle.
    pub(crate) history_changed: watch::Sender<()>,
    throttle: Mutex<BTreeMap<EventKey, LastReport>>,
}

/// The key for rate-limiting an event: its message, and the member that it concerns.
type EventKey = (&'static str, MemberId);

/// When an event was last reported, and how many were suppressed since.
struct LastReport {
    at: Instant,
    suppressed: u64,
}

/// The maximum number of events tracked for rate limiting. When the table is full it is cleared, so
/// each event may be reported once more.
const EVENT_KEYS_MAX: usize = 1_024;

/// Why a received message is not passed to raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The sender was removed from the cluster.
    Removed,
    /// The message is addressed to another member, or to one with another history.
    Mismatch,
    /// Members never send this message type, or not on this endpoint.
    Kind,
}

impl Core {
    pub(crate) fn new(config: TransportConfig, handler: Arc<dyn Handler>) -> Self {
        let versions = (config.version, config.min_cluster_version);
        Self {
            local: Local::new(config.id, config.cluster, versions, &config.urls),
            handler,
            caller: Caller::new(config.dial, config.dial_timeout),
            timeouts: config.timeouts,
            runtime: config.runtime,
            history_changes: AtomicU64::new(0),
            history_changed: watch::Sender::new(()),
            throttle: Mutex::default(),
        }
    }

    /// See [`crate::Transport::renew_streams`].
    pub(crate) fn renew_streams(&self) {
        self.history_changes.fetch_add(1, Ordering::Release);
        self.history_changed.send_replace(());
    }

    /// Adds the headers of a raft request to the member `to`.
    pub(crate) fn add_headers(&self, call: Call, to: MemberId) -> Call {
        let call = self.local.add_identity(call);
        match self.handler.history(to) {
            Some(history) => call.header(ORIGIN, &history),
            None => call,
        }
    }

    /// Checks the headers of a raft request. On failure, returns the error text and an event.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), Box<(&'static str, Event)>> {
        let from = sender(headers).unwrap_or(MemberId::NONE);
        let is_addressed = text(headers, &RAFT_TO) == Some(&self.local.id.to_string());
        let checked =
            self.local.check(headers).and_then(|()| match self.handler.is_removed(from) {
                // Whatever its history is, the member must be told of its removal, and stop.
                true => Ok(()),
                false => self.check_history(from, headers, is_addressed),
            });
        let cluster = text(headers, &CLUSTER_ID).and_then(|id| parse_uint(id, 16).ok());
        if let (Err(_), Some(cluster)) = (&checked, cluster) {
            let urls = text(headers, &PEER_URLS).unwrap_or_default();
            let shown = headers.get(ORIGIN).map(HeaderValue::as_bytes);
            self.handler.refused_caller((ClusterId(cluster), from), urls, shown);
        }
        checked
    }

    /// Checks the history in the headers of a request or a stream, if the member shows one.
    pub(crate) fn check_history(
        &self,
        from: MemberId,
        headers: &HeaderMap,
        is_addressed: bool,
    ) -> Result<(), Box<(&'static str, Event)>> {
        let Some(shown) = headers.get(ORIGIN) else { return Ok(()) };
        let checked = self.handler.check_history(from, shown.as_bytes(), is_addressed);
        let is_changed = checked.map_err(|reason| {
            let event = Event::new(Level::Error, "refused a peer that began with different data")
                .text("local-member-id", self.local.id)
                .text("remote-peer-id", from)
                .text("remote-peer-urls", text(headers, &PEER_URLS).unwrap_or_default())
                .text("error", reason);
            Box::new((ORIGIN_MISMATCH, event))
        })?;
        if is_changed {
            self.renew_streams();
        }
        Ok(())
    }

    pub(crate) fn event(&self, event: Event) {
        self.handler.event(event);
    }

    /// Reports an event that may happen with every message, at most once a second for each member.
    pub(crate) fn event_throttled(&self, about: MemberId, event: Event) {
        self.event_throttled_with(about, event, |event| event);
    }

    /// Like `event_throttled`, but adds the fields only if the event is reported.
    pub(crate) fn event_throttled_with(
        &self,
        about: MemberId,
        event: Event,
        fields: impl FnOnce(Event) -> Event,
    ) {
        if !self.handler.wants(event.level) {
            return;
        }
        let due = report_due(&mut self.throttle.lock(), (event.message, about), Instant::now());
        let Some(suppressed) = due else { return };
        let event = fields(event);
        let event = if suppressed == 0 { event } else { event.number("suppressed", suppressed) };
        self.handler.event(event);
    }

    /// Like [`Self::admit`], for a message in a request with these headers. Only the message says
    /// whom the sender means, so the member learns from the sender's history only now.
    pub(crate) fn admit_posted(
        &self,
        headers: &HeaderMap,
        message: &Message,
        with_database: bool,
    ) -> Result<(), Rejection> {
        self.admit(message, with_database)?;
        let from = sender(headers).unwrap_or(MemberId::NONE);
        self.check_history(from, headers, true).map_err(|refusal| {
            self.event_throttled(from, refusal.1);
            Rejection::Mismatch
        })
    }

    /// Checks that a received message may be passed to this member's raft.
    pub(crate) fn admit(&self, message: &Message, with_database: bool) -> Result<(), Rejection> {
        let from = MemberId(message.from());
        if self.handler.is_removed(from) {
            let event = Event::warn("rejected Raft message from removed member")
                .text("local-member-id", self.local.id)
                .text("removed-member-id", from);
            self.event_throttled(from, event);
            return Err(Rejection::Removed);
        }
        let to = MemberId(message.to());
        if to != self.local.id {
            let event = Event::warn("rejected Raft message to mismatch member")
                .text("local-member-id", self.local.id)
                .text("mismatch-member-id", to);
            self.event_throttled(from, event);
            return Err(Rejection::Mismatch);
        }
        let is_snapshot = message.r#type == Some(MessageType::MsgSnap.into());
        if is_snapshot != with_database || !is_sent_by_members(message) {
            let event = Event::warn("ignored Raft message of an unexpected type")
                .text("local-member-id", self.local.id)
                .text("remote-peer-id", from)
                .text("message-type", kind_name(message));
            self.event_throttled(from, event);
            return Err(Rejection::Kind);
        }
        Ok(())
    }
}

/// Counts an event. If it is to be reported, returns how many were suppressed before it.
fn report_due(
    throttle: &mut BTreeMap<EventKey, LastReport>,
    key: EventKey,
    now: Instant,
) -> Option<u64> {
    if throttle.len() >= EVENT_KEYS_MAX {
        throttle.clear();
    }
    let mut suppressed = 0;
    if let Some(last) = throttle.get_mut(&key) {
        if now.duration_since(last.at) < limits::REPORT_INTERVAL {
            last.suppressed += 1;
            return None;
        }
        suppressed = last.suppressed;
    }
    throttle.insert(key, LastReport { at: now, suppressed: 0 });
    Some(suppressed)
}

/// Whether members send this type of message to each other; the other types are internal.
/// Two types are internal only in etcd: a Quorate member sends `MsgSnapStatus` to ask for a
/// database repair, and `MsgBeat` to forward a proposal that is bound to one term.
fn is_sent_by_members(message: &Message) -> bool {
    let kind = message.r#type.and_then(|kind| MessageType::try_from(kind).ok());
    kind.is_some_and(|kind| {
        use MessageType as T;
        match kind {
            T::MsgBeat => !message.entries.is_empty(),
            T::MsgProp
            | T::MsgApp
            | T::MsgAppResp
            | T::MsgVote
            | T::MsgVoteResp
            | T::MsgSnap
            | T::MsgHeartbeat
            | T::MsgHeartbeatResp
            | T::MsgTransferLeader
            | T::MsgTimeoutNow
            | T::MsgReadIndex
            | T::MsgReadIndexResp
            | T::MsgPreVote
            | T::MsgPreVoteResp
            | T::MsgSnapStatus => true,
            T::MsgHup
            | T::MsgUnreachable
            | T::MsgCheckQuorum
            | T::MsgStorageAppend
            | T::MsgStorageAppendResp
            | T::MsgStorageApply
            | T::MsgStorageApplyResp
            | T::MsgForgetLeader => false,
        }
    })
}

/// Whether a message forwards proposals. A second copy of it would apply its writes twice.
pub fn is_proposal(message: &Message) -> bool {
    matches!(message.r#type(), MessageType::MsgProp | MessageType::MsgBeat)
}

/// The name of a message's kind, for the log.
pub(crate) fn kind_name(message: &Message) -> &'static str {
    MessageType::try_from(message.r#type.unwrap_or_default())
        .map_or("unknown", |kind| kind.as_str_name())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_full_table_of_events_starts_again() {
        let (mut table, now) = (BTreeMap::new(), Instant::now());
        let mut is_due = |id| report_due(&mut table, ("event", MemberId(id)), now).is_some();
        assert!((0..EVENT_KEYS_MAX as u64).all(&mut is_due));
        assert_eq!([0, 0].map(is_due), [true, false]);
    }
}
