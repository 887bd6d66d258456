//! Checks linearizability: searches for one order of the calls that respects their times and
//! explains every response. This is the search of Wing and Gong (1993), with Lowe's cache of
//! visited states (2017).
//!
//! ```text
//!  time ──►  |── put ──|      |─ range ─|          candidates: called before the first return
//!               |──── delete ────|                 of those that are not placed yet
//! ```
//!
//! *Invariants.*
//! 1. A call without an effect is placed as soon as the model gives its observed response, because
//!    any order that places it later can be changed into one that places it now.
//! 2. The log only supplies the outcome of unanswered calls, and the order in which candidates are
//!    tried. It cannot make a wrong history pass.
//! 3. The set of placed calls determines the state, because the response to every change of a key
//!    has its revision, and the grants and revocations of a lease can only alternate. So the cache
//!    stores sets of calls, each as the XOR of random 128-bit words; a collision is practically
//!    impossible.
//!
//! *Absent.* Serializable reads (see [`super::revisions`]).

use std::collections::{BTreeMap, BTreeSet};

use base::{LogIndex, Moment, RequestId, Revision, Rng};
use store::{ApplyError, Response};

use super::Violation;
use super::model::{
    self, Logged, Model, agrees, header_revision, is_read, is_serializable, reports_changes,
};
use super::rights::is_auth_error;
use crate::history::{Call, History, Outcome};

const CHECKER: &str = "linearizable";

/// The number of visited states after which the search gives up as undecided.
pub const STATES_MAX: usize = 1 << 16;

/// The maximum number of concurrent calls that a violation message lists.
const NEIGHBOURS_MAX: usize = 4;

/// The index that marks the end of the linked list of events.
const NONE: usize = usize::MAX;

/// Checks that a linearizable order of the complete history exists.
///
/// # Errors
/// No such order exists, none was found within [`STATES_MAX`] states ("undecided"), a rejected call
/// had an effect, or the log cannot be read.
pub fn check(history: &History) -> Result<(), Violation> {
    check_within(history, STATES_MAX)
}

fn check_within(history: &History, states_max: usize) -> Result<(), Violation> {
    let logged = model::logged(&history.log)?;
    let items = items(history, &logged)?;
    Search::new(&items).run(states_max).map_err(|what| Violation::new(CHECKER, what))
}

/// An operation that must be placed in the linear order.
struct Item<'a> {
    name: String,
    call: &'a Call,
    seen: Result<&'a Response, ApplyError>,
    invoked: Moment,
    /// When the response arrived; `None` if the client got no response.
    returned: Option<Moment>,
    /// The same client's previous completed call. It must be placed before this one, even if its
    /// response and this request have the same timestamp.
    after: Option<usize>,
    /// The call's index in the log, or the maximum index if it is not in the log.
    hint: LogIndex,
    /// The revisions at which the call can be placed.
    at: At,
    has_effect: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    Any,
    /// Only when this is the newest revision.
    Only(i64),
    /// At this revision or the one before, because a revocation may or may not delete keys.
    OrBelow(i64),
}

impl At {
    fn fits(self, revision: i64) -> bool {
        match self {
            Self::Any => true,
            Self::Only(at) => revision == at,
            Self::OrBelow(at) => revision == at || revision == at - 1,
        }
    }

    fn of(seen: Result<&Response, ApplyError>) -> Self {
        let Ok(response) = seen else { return Self::Any };
        let Some(Revision(header)) = header_revision(response) else { return Self::Any };
        match response {
            Response::LeaseRevoke(_) => Self::OrBelow(header),
            _ if reports_changes(response) => Self::Only(header - 1),
            _ => Self::Only(header),
        }
    }
}

fn has_effect(call: &Call, seen: Result<&Response, ApplyError>) -> bool {
    let Ok(response) = seen else { return false };
    match call {
        _ if is_read(call) => false,
        Call::DeleteRange(_) | Call::Txn(_) => reports_changes(response),
        _ => true,
    }
}

fn items<'a>(history: &'a History, logged: &'a [Logged]) -> Result<Vec<Item<'a>>, Violation> {
    let log = &history.log;
    let places: BTreeMap<RequestId, LogIndex> =
        logged.iter().map(|entry| (entry.request, entry.index)).collect();
    let in_log = |id: &RequestId| log.outcomes.get(id).map(|seen| seen.as_ref().map_err(|e| *e));
    let mut items: Vec<Item<'a>> = Vec::new();
    let (mut named, mut last) = (BTreeSet::new(), BTreeMap::new());
    for (at, operation) in history.operations.iter().enumerate() {
        named.extend(operation.request);
        let name = || format!("call {at} of client {}", operation.client.0);
        let logged = operation.request.as_ref().and_then(in_log);
        let (seen, returned) = match &operation.outcome {
            Outcome::Answered(response) => (Ok(response), Some(operation.returned)),
            Outcome::Failed(error) => (Err(*error), Some(operation.returned)),
            Outcome::Refused if logged.is_some_and(|seen| !seen.is_err_and(has_no_effect)) => {
                let what = format!("{} was refused, but took effect", name());
                return Err(Violation::new(CHECKER, what));
            }
            Outcome::Refused => continue,
            Outcome::Unknown => match logged {
                Some(seen) => (seen, None),
                None => continue,
            },
        };
        let has_effect = has_effect(&operation.call, seen);
        if is_serializable(&operation.call) || (returned.is_none() && !has_effect) {
            continue;
        }
        let after = last.get(&operation.client).copied();
        if returned.is_some() {
            last.insert(operation.client, items.len());
        }
        let hint = operation.request.as_ref().and_then(|id| places.get(id)).copied();
        items.push(Item {
            name: name(),
            call: &operation.call,
            seen,
            invoked: operation.invoked,
            returned,
            after,
            hint: hint.unwrap_or(LogIndex(u64::MAX)),
            at: At::of(seen),
            has_effect,
        });
    }
    // Add the requests that members proposed themselves, such as lease expiries.
    for entry in logged.iter().filter(|entry| !named.contains(&entry.request)) {
        let (Some(call), Some(seen)) = (&entry.call, in_log(&entry.request)) else { continue };
        if !has_effect(call, seen) {
            continue;
        }
        items.push(Item {
            name: format!("entry {}", entry.index),
            call,
            seen,
            invoked: Moment::default(),
            returned: None,
            after: None,
            hint: entry.index,
            at: At::of(seen),
            has_effect: true,
        });
    }
    Ok(items)
}

/// A call or a return in a linked list. Both are unlinked when the call is placed.
struct Event {
    item: usize,
    is_return: bool,
    before: usize,
    after: usize,
}

/// A choice point of the backtracking search.
struct Frame {
    /// The untried candidates; the next one to try is last.
    left: Vec<usize>,
    /// The model state at this choice point; `None` if no candidate is left.
    state: Option<Model>,
    /// The number of calls that were placed before this choice point.
    placed: usize,
    sum: u128,
}

/// The attempt that placed the most calls, for the violation message.
struct Deepest {
    placed: usize,
    blocked: usize,
    beside: Vec<usize>,
    revision: Revision,
}

struct Search<'a> {
    items: &'a [Item<'a>],
    words: Vec<u128>,
    /// The calls and returns of completed operations, by time. Index 0 is the list head.
    events: Vec<Event>,
    /// The positions of an item's call and return in the list.
    positions: Vec<(usize, usize)>,
    /// The unanswered calls, by the revisions at which they can be placed.
    unanswered: BTreeMap<i64, Vec<usize>>,
    is_placed: Vec<bool>,
    /// The placed items, in order.
    trail: Vec<usize>,
    sum: u128,
    model: Model,
    tried: BTreeSet<u128>,
    deepest: Option<Deepest>,
}

impl<'a> Search<'a> {
    fn new(items: &'a [Item<'a>]) -> Self {
        let mut rng = Rng::new(0x0051_3b1e);
        let mut word = || (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64());
        let words = items.iter().map(|_| word()).collect();
        // At equal times, calls sort before returns, so that the operations overlap.
        let mut order: Vec<(Moment, bool, usize)> = Vec::new();
        let mut unanswered: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        for (at, item) in items.iter().enumerate() {
            match (item.returned, item.at) {
                (Some(returned), _) => {
                    order.push((item.invoked, false, at));
                    order.push((returned, true, at));
                }
                // Unreachable, because the response to a change always has a revision.
                (None, At::Any) => {}
                (None, At::Only(revision)) => unanswered.entry(revision).or_default().push(at),
                (None, At::OrBelow(revision)) => {
                    unanswered.entry(revision).or_default().push(at);
                    unanswered.entry(revision - 1).or_default().push(at);
                }
            }
        }
        order.sort_unstable();
        let mut events = vec![Event { item: NONE, is_return: false, before: NONE, after: NONE }];
        let mut positions = vec![(0, 0); items.len()];
        for (_, is_return, item) in order {
            let at = events.len();
            events[at - 1].after = at;
            events.push(Event { item, is_return, before: at - 1, after: NONE });
            let stand = &mut positions[item];
            *(if is_return { &mut stand.1 } else { &mut stand.0 }) = at;
        }
        Self {
            items,
            words,
            events,
            positions,
            unanswered,
            is_placed: vec![false; items.len()],
            trail: Vec::new(),
            sum: 0,
            model: Model::new(),
            tried: BTreeSet::new(),
            deepest: None,
        }
    }

    fn run(mut self, states_max: usize) -> Result<(), String> {
        let mut frames: Vec<Frame> = Vec::new();
        loop {
            let blocked = self.place_what_changes_nothing();
            let Some(blocked) = blocked else { return Ok(()) };
            let mut left = self.candidates(blocked);
            self.note(blocked);
            let (placed, sum) = (self.trail.len(), self.sum);
            let next = left.pop();
            let state = (!left.is_empty()).then(|| self.model.clone());
            frames.push(Frame { left, state, placed, sum });
            let mut is_placed = next.is_some_and(|next| self.try_to_place(next));
            while !is_placed {
                if self.tried.len() > states_max {
                    return Err(format!("undecided after {states_max} states"));
                }
                let Some(frame) = frames.last_mut() else { return Err(self.describe_failure()) };
                let Some(next) = frame.left.pop() else {
                    frames.pop();
                    continue;
                };
                let state =
                    if frame.left.is_empty() { frame.state.take() } else { frame.state.clone() };
                let (placed, sum) = (frame.placed, frame.sum);
                self.model = state.expect("kept while candidates are left");
                self.take_back(placed, sum);
                is_placed = self.try_to_place(next);
            }
        }
    }

    /// Places every candidate that has no effect and whose response matches the model. Returns the
    /// unplaced item that returns first, or `None` if all items are placed.
    fn place_what_changes_nothing(&mut self) -> Option<usize> {
        let mut at = self.events[0].after;
        loop {
            if at == NONE {
                return None;
            }
            let Event { item, is_return, after, .. } = self.events[at];
            if is_return {
                return Some(item);
            }
            at = after;
            let found = &self.items[item];
            if !found.has_effect && self.is_candidate(item) {
                let predicted = self.model.clone().apply(found.call);
                if agrees(&predicted, found.seen) {
                    self.place(item);
                    // Restart the scan, because other calls may have become candidates.
                    at = self.events[0].after;
                }
            }
        }
    }

    fn is_candidate(&self, item: usize) -> bool {
        let found = &self.items[item];
        !self.is_placed[item]
            && found.at.fits(self.model.revision().get())
            && found.after.is_none_or(|after| self.is_placed[after])
    }

    /// Returns the candidates that change the state. The one to try first is last.
    fn candidates(&self, blocked: usize) -> Vec<usize> {
        let mut candidates = Vec::new();
        let mut at = self.events[0].after;
        while at != NONE && !self.events[at].is_return {
            let item = self.events[at].item;
            if self.items[item].has_effect && self.is_candidate(item) {
                candidates.push(item);
            }
            at = self.events[at].after;
        }
        let horizon = self.items[blocked].returned;
        let unanswered = self.unanswered.get(&self.model.revision().get());
        candidates.extend(
            unanswered.into_iter().flatten().copied().filter(|item| {
                self.is_candidate(*item) && Some(self.items[*item].invoked) <= horizon
            }),
        );
        candidates.sort_by_key(|item| std::cmp::Reverse((self.items[*item].hint, *item)));
        candidates
    }

    /// Places an item if its response matches the model and the resulting set of items is new. On
    /// failure the model has been modified and must be restored.
    fn try_to_place(&mut self, item: usize) -> bool {
        let found = &self.items[item];
        let predicted = self.model.apply(found.call);
        if !agrees(&predicted, found.seen) {
            return false;
        }
        self.place(item);
        self.tried.insert(self.sum)
    }

    fn place(&mut self, item: usize) {
        self.is_placed[item] = true;
        self.trail.push(item);
        self.sum ^= self.words[item];
        if self.items[item].returned.is_some() {
            let (call, end) = self.positions[item];
            self.unlink(call);
            self.unlink(end);
        }
    }

    fn take_back(&mut self, placed: usize, sum: u128) {
        while self.trail.len() > placed {
            let Some(item) = self.trail.pop() else { break };
            self.is_placed[item] = false;
            if self.items[item].returned.is_some() {
                let (call, end) = self.positions[item];
                self.link(end);
                self.link(call);
            }
        }
        self.sum = sum;
    }

    fn unlink(&mut self, at: usize) {
        let Event { before, after, .. } = self.events[at];
        self.events[before].after = after;
        if after != NONE {
            self.events[after].before = before;
        }
    }

    fn link(&mut self, at: usize) {
        let Event { before, after, .. } = self.events[at];
        self.events[before].after = at;
        if after != NONE {
            self.events[after].before = at;
        }
    }

    /// Remembers the attempt that got furthest.
    fn note(&mut self, blocked: usize) {
        let placed = self.trail.len();
        if self.deepest.as_ref().is_some_and(|deepest| deepest.placed >= placed) {
            return;
        }
        let mut beside = Vec::new();
        let mut at = self.events[0].after;
        while at != NONE && beside.len() < NEIGHBOURS_MAX {
            let Event { item, is_return, after, .. } = self.events[at];
            if !is_return && item != blocked {
                beside.push(item);
            }
            at = after;
        }
        let revision = self.model.revision();
        self.deepest = Some(Deepest { placed, blocked, beside, revision });
    }

    fn describe_failure(&self) -> String {
        let Some(Deepest { placed, blocked, beside, revision }) = &self.deepest else {
            return "nothing can be placed".into();
        };
        let beside: Vec<String> = beside.iter().map(|item| self.items[*item].show()).collect();
        let (blocked, beside) = (self.items[*blocked].show(), beside.join("; "));
        format!(
            "{blocked} cannot be placed after {placed} others at revision {revision}; \
             concurrent calls: {beside}"
        )
    }
}

impl Item<'_> {
    fn show(&self) -> String {
        let until = self.returned.map_or_else(|| "…".into(), |at| format!("{at:?}"));
        let (call, seen) = (model::short(self.call), model::short(&self.seen));
        format!("{} ({:?} to {until}) {call} answered {seen}", self.name, self.invoked)
    }
}

#[cfg(test)]
mod tests;

/// Whether an entry was rejected by auth or by an alarm. The log replay checks both cases.
fn has_no_effect(error: ApplyError) -> bool {
    is_auth_error(error) || error == ApplyError::NoSpace
}
