//! The counts of one viewer of `Top`, limited to the traffic that this viewer may see.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use keyspace::Grouping;
use parking_lot::Mutex;
use proto::quorate::v1::{SlowRequest, TopResponse};
use store::auth::Readable;

use super::Client;
use super::access::{Access, Finished, KeyRange};
use super::table::{Sums, Table};

/// The name for all users whom a viewer may not see.
const OTHERS: &str = "(others)";

/// The most requests in the list of the slowest.
const SLOWEST_MAX: usize = 100;

/// Longer names of users, and longer keys of slow requests, are cut to this length.
const TEXT_BYTES_MAX: usize = 512;

/// The traffic that a viewer may see.
#[derive(Debug, PartialEq)]
pub(crate) enum Scope {
    /// Everything. The viewer has the root role, or authentication is disabled.
    Root,
    /// The traffic on the keys that the user may read, without other users' names and addresses.
    User(Arc<str>, Readable),
}

impl Scope {
    pub(super) fn is_root(&self) -> bool {
        matches!(self, Self::Root)
    }

    fn shows_range(&self, key: &[u8], range_end: &[u8]) -> bool {
        match self {
            Self::Root => true,
            Self::User(_, readable) => readable.covers(key, range_end),
        }
    }

    fn shows_client(&self, client: Client<'_>) -> bool {
        match self {
            Self::Root => true,
            Self::User(user, _) => client.user == Some(user),
        }
    }
}

/// The traffic of one interval.
struct Counts {
    began: Instant,
    total: Sums,
    prefixes: Table,
    users: Table,
    /// The slowest first.
    slowest: Vec<SlowRequest>,
}

impl Counts {
    fn new() -> Self {
        let (total, prefixes, users, slowest) = Default::default();
        Self { began: Instant::now(), total, prefixes, users, slowest }
    }
}

/// The counts, and the scope that all of them were filtered by.
struct State {
    scope: Scope,
    counts: Counts,
}

pub(crate) struct Viewer {
    grouping: Grouping,
    state: Mutex<State>,
}

impl Viewer {
    pub(super) fn new(grouping: Grouping, scope: Scope) -> Self {
        Self { grouping, state: Mutex::new(State { scope, counts: Counts::new() }) }
    }

    /// Counts the accesses of the client with this name.
    pub(super) fn count(&self, client: Client<'_>, name: &str, accesses: &[Access<'_>]) {
        let State { scope, counts } = &mut *self.state.lock();
        let mut all = Sums::default();
        for access in accesses {
            if let Some(group) = self.grouping.name(access.key, access.range_end)
                && scope.shows_range(access.key, access.range_end)
            {
                let sums = Sums::of(access);
                counts.prefixes.add(group, sums);
                all.add(sums);
            }
        }
        if all.weight() > (0, 0) {
            counts.total.add(all);
            let name = if scope.shows_client(client) { name } else { OTHERS };
            counts.users.add(cut_text(name).as_bytes(), all);
        }
    }

    fn slowest_max(&self) -> usize {
        self.grouping.limit.min(SLOWEST_MAX)
    }

    /// The position that a request with this duration would get among the slowest.
    fn position(&self, slowest: &[SlowRequest], took: Duration) -> Option<usize> {
        let position = slowest.partition_point(|slower| slower.duration_us >= micros(took));
        (position < self.slowest_max()).then_some(position)
    }

    /// Whether a request with this duration would be among the slowest.
    pub(super) fn is_slow(&self, took: Duration) -> bool {
        self.position(&self.state.lock().counts.slowest, took).is_some()
    }

    /// Adds a request to the slowest, if it is slow enough and the viewer may see all its `ranges`.
    pub(super) fn add_slow(&self, client: Client<'_>, request: &Finished<'_>, ranges: &[KeyRange]) {
        let State { scope, counts } = &mut *self.state.lock();
        let Some(position) = self.position(&counts.slowest, request.took) else { return };
        let shows_client = scope.shows_client(client);
        let is_shown = match ranges {
            [] => shows_client,
            _ => ranges.iter().all(|(key, end)| scope.shows_range(key, end)),
        };
        // A request without keys matches only the empty prefix.
        let no_keys = [KeyRange::default()];
        let ranges = if ranges.is_empty() { &no_keys } else { ranges };
        let matching = ranges.iter().find(|(key, end)| self.grouping.name(key, end).is_some());
        let Some((key, range_end)) = matching.filter(|_| is_shown) else { return };
        let (user, address) = match shows_client {
            true => (cut_text(&client.name()).to_owned(), client.caller.address().to_string()),
            false => (OTHERS.to_owned(), String::new()),
        };
        let slow = SlowRequest {
            method: request.method.info().name.to_owned(),
            key: cut_key(key),
            range_end: cut_key(range_end),
            user,
            client: address,
            duration_us: micros(request.took),
            response_bytes: request.response_bytes as i64,
        };
        counts.slowest.insert(position, slow);
        counts.slowest.truncate(self.slowest_max());
    }

    /// Applies the viewer's current permissions. If they have changed, the interval starts again,
    /// because its counts may include traffic that the viewer may no longer see.
    pub(crate) fn set_scope(&self, scope: Scope) {
        let mut state = self.state.lock();
        if state.scope != scope {
            let earlier = std::mem::replace(&mut *state, State { scope, counts: Counts::new() });
            // Free the tables after releasing the lock.
            drop(state);
            drop(earlier);
        }
    }

    /// Ends the interval and starts the next one. The report has no header.
    pub(crate) fn report(&self) -> TopResponse {
        let counts = std::mem::replace(&mut self.state.lock().counts, Counts::new());
        TopResponse {
            // Clients divide by the length of the interval.
            interval_ms: (micros(counts.began.elapsed()) / 1_000).max(1),
            total: Some(counts.total.traffic(Box::default())),
            prefixes: counts.prefixes.into_rows(self.grouping.limit),
            users: counts.users.into_rows(self.grouping.limit),
            slowest: counts.slowest,
            ..TopResponse::default()
        }
    }
}

fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

fn cut_text(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

fn cut_key(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&key[..key.len().min(TEXT_BYTES_MAX)])
}

#[cfg(test)]
mod tests {
    use grpc::method::Method;
    use http::HeaderMap;
    use net::{RemoteAddress, RemoteIdentity};
    use proto::quorate::v1::TopRequest;

    use super::*;
    use crate::access::auth::{CallOrigin, Caller};

    #[test]
    fn the_slowest_requests_are_listed_with_the_name_in_the_certificate() {
        let request = TopRequest { limit: 3, ..TopRequest::default() };
        let viewer = Viewer::new(Grouping::of(&request), Scope::Root);
        let identity = RemoteIdentity { name: Some("€".repeat(200).into()) };
        let origin = CallOrigin::new(RemoteAddress::Unix, Some(&identity));
        let client = Client { user: None, caller: &Caller::new(origin, &HeaderMap::new()) };
        for micros in [5, 1, 9, 2, 7, 3] {
            let (method, took) = (Method::Status, Duration::from_micros(micros));
            let request = Finished { method, message: None, took, response_bytes: 0 };
            viewer.add_slow(client, &request, &[]);
        }
        let slowest = viewer.report().slowest;
        assert_eq!(slowest.iter().map(|it| it.duration_us).collect::<Vec<_>>(), [9, 7, 5]);
        assert_eq!(slowest[0].user, "€".repeat(TEXT_BYTES_MAX / 3));
        assert_eq!(viewer.report().slowest, []);
    }
}
