//! Client operations for scenarios: single calls, a random load, renewals, and watchers that read
//! only when the scenario says so.
//!
//! *Invariants.* All operations are recorded in the history, except for streams with several
//! watchers.

use std::task::Waker;
use std::time::Duration;

use base::{LeaseId, MemberId, Revision};
use bytes::Bytes;
use node::requests::watch::{Notify, WatchStream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    PutRequest, RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use proto::mvccpb::KeyValue;
use store::Response;

use super::watch::{encode_and_decode, limits};
use super::{Clients, OperationId, calls};
use crate::history::{Call, ClientId, Outcome, Stream};
use crate::world::{Failure, World};

/// How long a scenario's client waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(7);

/// The maximum number of attempts for a call that must succeed.
const TRIES_MAX: usize = 40;

/// The pause between two attempts of a call.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A watch stream of a scenario.
pub struct Watching {
    /// The member that serves the stream.
    pub member: MemberId,
    /// The responses, in order.
    pub responses: Vec<WatchResponse>,
    pub(crate) session: WatchStream,
    /// The stream's index in the history, if it is recorded there.
    stream: Option<usize>,
}

impl Watching {
    /// The revisions of the events that a watcher received, in order.
    pub fn revisions(&self, watch: i64) -> Vec<i64> {
        let own = self.responses.iter().filter(|response| response.watch_id == watch);
        let events = own.flat_map(|response| &response.events);
        events.filter_map(|event| event.kv.as_ref()).map(|kv| kv.mod_revision).collect()
    }

    /// The revision of the compaction that canceled a watcher, if any.
    pub fn compacted(&self, watch: i64) -> Option<i64> {
        let own = self.responses.iter().filter(|response| response.watch_id == watch);
        let mut ended = own.filter(|response| response.canceled);
        ended.next().map(|response| response.compact_revision)
    }

    /// The revisions of the stream's progress notifications, in order.
    pub fn progress(&self) -> Vec<i64> {
        let reported = self.responses.iter().filter(|response| is_progress(response));
        reported.map(revision_of).collect()
    }

    /// Describes the first event or progress notification that is out of revision order, if any.
    pub fn first_out_of_order(&self) -> Option<String> {
        let (mut reported, mut seen) = (0, 0);
        for response in &self.responses {
            for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                let at = kv.mod_revision;
                if at <= reported || at < seen {
                    return Some(format!(
                        "revision {at} follows event {seen} and progress {reported}"
                    ));
                }
                seen = at;
            }
            if is_progress(response) {
                let at = revision_of(response);
                if at < reported.max(seen) {
                    return Some(format!(
                        "progress {at} follows progress {reported}, event {seen}"
                    ));
                }
                reported = at;
            }
        }
        None
    }
}

fn is_progress(response: &WatchResponse) -> bool {
    response.events.is_empty() && !response.created && !response.canceled
}

fn revision_of(response: &WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

impl Clients {
    /// Stops losing responses between members and clients. Scenarios start this way.
    pub(crate) fn lose_nothing(&mut self) {
        self.is_over = true;
    }
}

impl World {
    /// Makes the plan's callers send `calls` random calls in the background.
    pub fn load(&mut self, calls: u64) {
        self.clients.calls_left = calls;
        let ids: Vec<ClientId> = self.clients.callers.keys().copied().collect();
        for id in ids {
            self.plan_act(id, Duration::from_millis(20));
        }
    }

    /// Like [`Self::load`], with pauses that spread the calls over about `duration`.
    pub(crate) fn load_over(&mut self, calls: u64, duration: Duration) {
        let callers = self.clients.callers.len() as f64;
        self.clients.think = duration.mul_f64(2.0 * callers / calls as f64);
        self.load(calls);
    }

    /// Runs the world until all calls of the load have an outcome.
    pub fn until_idle(&mut self) -> Result<(), Failure> {
        self.until("the end of the load", |world| world.clients.is_idle())
    }

    /// Sends a call, and returns its position in the history.
    pub fn send_call(&mut self, member: MemberId, call: Call) -> OperationId {
        // Use a new client ID for each call, because a client has only one call in flight.
        let number = u32::try_from(self.history.operations.len()).unwrap_or(0);
        self.call(ClientId(1 << 30 | number), member, call, TIMEOUT)
    }

    /// Runs the world until a call has an outcome, and returns it.
    pub fn outcome_of(&mut self, operation: OperationId) -> Result<Outcome, Failure> {
        while self.is_open(operation) && self.step()? {}
        Ok(self.history.operations[operation].outcome.clone())
    }

    /// Retries a call on the current leader until it succeeds or fails deterministically.
    pub fn call_with_retries(&mut self, call: &Call) -> Result<Outcome, Failure> {
        for _ in 0..TRIES_MAX {
            let leader = self.wait_for_leader()?;
            let outcome = self.ask(leader, call.clone())?;
            if matches!(outcome, Outcome::Answered(_) | Outcome::Failed(_)) {
                return Ok(outcome);
            }
            self.run_for(RETRY_INTERVAL)?;
        }
        Err(Failure::Liveness(format!("no member answered {call:?}")))
    }

    /// The revision of an answered write.
    pub fn revision_of(outcome: &Outcome) -> Result<i64, Failure> {
        match outcome {
            Outcome::Answered(response) => Ok(calls::revision_of(response)),
            other => Err(Failure::Liveness(format!("expected a response, got {other:?}"))),
        }
    }

    /// Writes a key through the leader. Returns the revision of the write.
    pub fn put(&mut self, key: &str, value: &str) -> Result<i64, Failure> {
        let outcome = self.call_with_retries(&put(key, value))?;
        Self::revision_of(&outcome)
    }

    /// Performs `count` puts in concurrent batches. Returns the leader's revision afterwards.
    pub fn put_many(&mut self, count: usize, value: &str) -> Result<i64, Failure> {
        let mut left = count;
        while left > 0 {
            let leader = self.wait_for_leader()?;
            let keys = (0..left.min(32)).map(|at| format!("many/{at:02}"));
            let sent: Vec<_> = keys.map(|key| self.send_call(leader, put(&key, value))).collect();
            for operation in sent {
                if matches!(self.outcome_of(operation)?, Outcome::Answered(_)) {
                    left -= 1;
                }
            }
        }
        let leader = self.wait_for_leader()?;
        Ok(self.revision(leader).get())
    }

    /// Reads a key linearizably from a member.
    pub fn get(&mut self, member: MemberId, key: &str) -> Result<Option<KeyValue>, Failure> {
        for _ in 0..TRIES_MAX {
            if let Outcome::Answered(Response::Range(range)) = self.ask(member, get(key))? {
                return Ok(range.kvs.into_iter().next());
            }
            self.run_for(RETRY_INTERVAL)?;
        }
        Err(Failure::Liveness(format!("{member} does not answer a read")))
    }

    /// The revision of a member's state.
    pub fn revision(&mut self, member: MemberId) -> Revision {
        self.member(member).map_or(Revision(0), |member| member.shared().revision())
    }

    // ---- leases ----

    /// Sends a renewal, and returns the client ID under which the history records it.
    pub fn send_keep_alive(&mut self, member: MemberId, lease: i64) -> ClientId {
        self.ask_renewal(member, LeaseId(lease))
    }

    /// Renews a lease at a member. Returns its remaining time.
    pub fn keep_alive(&mut self, member: MemberId, lease: i64) -> Result<Option<i64>, Failure> {
        let (known, until) = (self.history.keep_alives.len(), self.now() + TIMEOUT);
        let keeper = self.ask_renewal(member, LeaseId(lease));
        while self.now() < until {
            let mut answers = self.history.keep_alives[known..].iter();
            if let Some(answer) = answers.find(|answer| answer.client == keeper) {
                return Ok(Some(answer.ttl));
            }
            if !self.step()? {
                break;
            }
        }
        Ok(None)
    }

    // ---- watchers ----

    /// Opens a stream with one watcher.
    pub fn watch(
        &mut self,
        member: MemberId,
        create: WatchCreateRequest,
    ) -> Result<Watching, Failure> {
        let stream = self.history.streams.len();
        let client = ClientId(1 << 31 | u32::try_from(stream).unwrap_or(0));
        self.history.streams.push(Stream::new(client, member, create.clone()));
        let mut watching = self.watch_together(member, [create])?;
        watching.stream = Some(stream);
        self.take(&mut watching)?;
        Ok(watching)
    }

    /// Opens a stream with many watchers, whose ids count from 0.
    pub fn watch_together(
        &mut self,
        member: MemberId,
        creates: impl IntoIterator<Item = WatchCreateRequest>,
    ) -> Result<Watching, Failure> {
        let shared = self.member(member).map(|member| member.shared());
        let shared = shared.ok_or_else(|| Failure::Liveness(format!("{member} is not running")))?;
        let limits = limits(member, Duration::from_millis(100));
        let mut session = WatchStream::new(shared, limits, &mut self.rng);
        for create in creates {
            let create = RequestUnion::CreateRequest(create);
            session.handle(WatchRequest { request_union: Some(create) });
        }
        Ok(Watching { member, responses: Vec::new(), session, stream: None })
    }

    /// Collects the responses, and reads one slice of history for lagging watchers. Returns whether
    /// more is available immediately.
    pub fn read_some(&mut self, watching: &mut Watching) -> Result<bool, Failure> {
        let read = watching.session.read_history(1);
        let who = watching.member;
        read.map_err(|error| Failure::Crash(format!("member {who}: {error}")))?;
        self.take(watching)?;
        Ok(watching.session.is_behind())
    }

    /// Collects all available responses.
    pub fn read_all(&mut self, watching: &mut Watching) -> Result<(), Failure> {
        while self.read_some(watching)? {}
        Ok(())
    }

    /// Asks for the progress of the stream.
    pub fn ask_progress(&mut self, watching: &mut Watching) -> Result<(), Failure> {
        let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
        watching.session.handle(WatchRequest { request_union: Some(progress) });
        self.take(watching)
    }

    /// Lets the stream send progress to idle watchers.
    pub fn tick_watch(&mut self, watching: &mut Watching) -> Result<(), Failure> {
        watching.session.notify(Notify::IfIdle);
        self.take(watching)
    }

    /// Reads everything from an up-to-date member, and marks the stream as complete for the
    /// checker.
    pub fn complete(&mut self, watching: &mut Watching) -> Result<(), Failure> {
        // A write is answered before its events are published.
        self.until("the publication of all events", |world| {
            !world.running().any(|it| it.id == watching.member && it.shared().hub().has_backlog())
        })?;
        self.read_all(watching)?;
        let revision = self.revision(watching.member);
        if let Some(stream) = watching.stream
            && watching.compacted(0).is_none()
        {
            self.history.streams[stream].complete_to = Some(revision);
        }
        Ok(())
    }

    fn take(&mut self, watching: &mut Watching) -> Result<(), Failure> {
        for response in watching.session.take_responses(Waker::noop()) {
            let response = encode_and_decode(watching.member, &response)?;
            let now = self.now();
            if let Some(stream) = watching.stream {
                self.history.streams[stream].responses.push((now, response.clone()));
            }
            watching.responses.push(response);
        }
        Ok(())
    }
}

/// Builds a put call.
pub(crate) fn put(key: &str, value: &str) -> Call {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    Call::Put(PutRequest { key, value, ..PutRequest::default() })
}

/// Builds a linearizable read of one key.
pub(crate) fn get(key: &str) -> Call {
    Call::Range(RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() })
}

/// Builds a request to watch all keys from `start_revision`.
pub(crate) fn watch_all(start_revision: i64) -> WatchCreateRequest {
    let all = Bytes::from_static(b"\0");
    WatchCreateRequest { key: all.clone(), range_end: all, start_revision, ..Default::default() }
}
