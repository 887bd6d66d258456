//! A client that creates and cancels several watchers on one stream.
//!
//! *Invariants.* The history has each watcher as a stream of its own, with the responses for its ID
//! and those for the whole stream.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};
use std::time::Duration;

use base::MemberId;
use node::requests::watch::{Access, Notify, WatchStream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};

use super::Event;
use super::watch::{draw, encode_and_decode, limits};
use crate::checkers::Violation;
use crate::coverage::Mark;
use crate::history::{ClientId, Stream};
use crate::world::{Failure, World, within};

/// The longest time between two steps of the client.
const STEP_MAX: Duration = Duration::from_millis(60);

/// The number of watch IDs, which the client uses again and again.
const IDS: u64 = 5;

/// The ID in responses that concern the whole stream.
const NO_WATCH: i64 = -1;

/// An open stream. Watchers are named by their positions in the history.
pub(super) struct SharedStream {
    pub(super) member: MemberId,
    session: WatchStream,
    /// The watchers that await their first response, in order.
    asked: VecDeque<usize>,
    /// For each ID, the last watcher that was requested.
    requested: BTreeMap<i64, usize>,
    /// For each ID, the last watcher that was confirmed.
    confirmed: BTreeMap<i64, usize>,
    /// Whether a progress request may still be answered.
    awaits_progress: bool,
}

impl SharedStream {
    fn send(&mut self, request: RequestUnion) {
        self.awaits_progress |= matches!(request, RequestUnion::ProgressRequest(_));
        self.session.handle(WatchRequest { request_union: Some(request) });
    }

    /// The watchers to which a response belongs.
    fn receivers(&mut self, response: &WatchResponse, all: &[Stream]) -> Option<Vec<usize>> {
        if response.created {
            let (new, id) = (self.asked.pop_front()?, response.watch_id);
            // The checker rejects a second `created` for a watcher that has not ended.
            let open = self.confirmed.insert(id, new).filter(|old| !has_ended(&all[*old]));
            Some(open.into_iter().chain([new]).collect())
        } else if response.watch_id == NO_WATCH {
            Some(self.confirmed.values().copied().filter(|at| !has_ended(&all[*at])).collect())
        } else {
            Some(vec![*self.confirmed.get(&response.watch_id)?])
        }
    }
}

fn has_ended(watcher: &Stream) -> bool {
    watcher.responses.last().is_some_and(|(_, last)| last.canceled)
}

impl World {
    pub(super) fn plan_shared_stream(&mut self) {
        if self.plan.cases.shares_stream {
            let at = self.now() + within(&mut self.rng, STEP_MAX);
            self.plan_client(at, Event::SharedStream);
        }
    }

    /// Sends a request, or reads some responses. So requests meet responses that are not yet sent.
    pub(super) fn step_shared_stream(&mut self) -> Result<(), Failure> {
        // The rest of the responses is read at the end of the run.
        if self.clients.is_over {
            return Ok(());
        }
        self.plan_shared_stream();
        let Some(mut stream) = self.clients.shared_stream.take().or_else(|| self.connect()) else {
            return Ok(());
        };
        let mut steps = 0;
        match self.rng.below(12) {
            _ if self.paused_until(stream.member).is_some() => {}
            0..3 => self.change_watchers(&mut stream),
            3 => stream.send(RequestUnion::ProgressRequest(WatchProgressRequest {})),
            4 => stream.session.notify(Notify::IfIdle),
            5 if self.rng.one_in(4) => stream.session.drop_cache(),
            _ => steps = *self.rng.pick(&[1, 4, 100]),
        }
        self.read_shared(stream, steps)
    }

    fn connect(&mut self) -> Option<SharedStream> {
        let ids = self.ids();
        let member = *self.rng.pick(&ids);
        let store = self.member(member)?.shared();
        let session = WatchStream::new(store, limits(member, STEP_MAX), &mut self.rng);
        let (asked, requested, confirmed) = <_>::default();
        Some(SharedStream { member, session, asked, requested, confirmed, awaits_progress: false })
    }

    /// Cancels the watcher with a random ID, or creates one, or does both.
    fn change_watchers(&mut self, stream: &mut SharedStream) {
        let (watch_id, now) = (1 + self.rng.below(IDS).cast_signed(), self.now());
        if let Some(old) = stream.requested.remove(&watch_id) {
            self.history.streams[old].cancel_sent = Some(now);
            stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
            if self.rng.one_in(2) {
                return;
            }
        }
        let drawn = draw(&mut self.rng, self.clients.newest.max(1));
        let (create, at) = (WatchCreateRequest { watch_id, ..drawn }, self.history.streams.len());
        stream.send(RequestUnion::CreateRequest(create.clone()));
        stream.asked.push_back(at);
        stream.requested.insert(watch_id, at);
        let client = ClientId(1 << 31 | u32::try_from(at).unwrap_or(0));
        let watcher = Stream::new(client, stream.member, create);
        self.history.streams.push(Stream { follows_request: stream.awaits_progress, ..watcher });
    }

    /// Reads up to `steps` responses or slices of history, and keeps the stream if it still works.
    fn read_shared(&mut self, mut stream: SharedStream, steps: usize) -> Result<(), Failure> {
        for _ in 0..steps {
            match stream.session.next_response(Waker::noop(), |_| Access::Granted) {
                Poll::Ready(Some(response)) => {
                    let response = encode_and_decode(stream.member, &response)?;
                    self.record_shared(&mut stream, &response)?;
                }
                Poll::Ready(None) => {}
                Poll::Pending if !stream.session.is_behind() => break,
                Poll::Pending => {
                    if let Err(error) = stream.session.read_history(1) {
                        return self.unreadable(stream.member, error.to_string());
                    }
                }
            }
        }
        stream.awaits_progress &= stream.session.waiting_responses() > 0;
        self.clients.shared_stream = Some(stream);
        Ok(())
    }

    fn record_shared(
        &mut self,
        stream: &mut SharedStream,
        response: &WatchResponse,
    ) -> Result<(), Violation> {
        let unknown = || Violation::new("watch", format!("no watcher expects {response:?}"));
        let now = self.now();
        for at in stream.receivers(response, &self.history.streams).ok_or_else(unknown)? {
            self.history.streams[at].responses.push((now, response.clone()));
        }
        let is_asked = response.canceled && response.compact_revision == 0;
        self.coverage.add_if(is_asked && stream.session.watchers() > 0, Mark::WatchCancelled);
        Ok(())
    }

    /// On an idle cluster, drains the stream and marks its watchers as complete for the checker.
    pub(super) fn complete_shared_stream(&mut self, steps: usize) -> Result<(), Failure> {
        let Some(stream) = self.clients.shared_stream.take() else { return Ok(()) };
        self.read_shared(stream, steps)?;
        let Some(stream) = self.clients.shared_stream.take() else { return Ok(()) };
        let revision = self.revision(stream.member);
        for at in stream.confirmed.into_values().chain(stream.asked) {
            let watcher = &mut self.history.streams[at];
            watcher.complete_to = (!has_ended(watcher)).then_some(revision);
        }
        Ok(())
    }
}
