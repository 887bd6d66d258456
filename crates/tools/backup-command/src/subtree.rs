//! Reads the keys with one prefix from a restored state, in order and one value at a time.

use std::collections::VecDeque;

use base::key::prefix_end;
use bytes::Bytes;
use cli::failure::{Outcome, fail};
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use store::View;

/// The number of keys, without their values, that are read at once.
const PAGE_KEYS: i64 = 4096;

/// The request for all keys with `prefix`. An empty prefix selects every key.
pub(crate) fn request(prefix: &[u8]) -> RangeRequest {
    let (key, end) = match prefix {
        [] => (vec![0], vec![0]),
        _ => (prefix.to_vec(), prefix_end(prefix)),
    };
    RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() }
}

/// The smallest key that is greater than `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Whether two versions of a key have the same value and the same lease.
pub(crate) fn is_same(one: &KeyValue, other: &KeyValue) -> bool {
    one.value == other.value && one.lease == other.lease
}

/// A cursor over the keys with one prefix.
pub(crate) struct Subtree<'a> {
    view: &'a View,
    /// The request for the next page, unless the last one has been read.
    rest: Option<RangeRequest>,
    keys: VecDeque<Bytes>,
}

impl<'a> Subtree<'a> {
    pub(crate) fn new(view: &'a View, prefix: &[u8]) -> Self {
        let rest = RangeRequest { keys_only: true, limit: PAGE_KEYS, ..request(prefix) };
        Self { view, rest: Some(rest), keys: VecDeque::new() }
    }

    /// Takes the next key with its value, if `is_wanted` accepts the key.
    pub(crate) fn next_if(
        &mut self,
        is_wanted: impl Fn(&Bytes) -> bool,
    ) -> Outcome<Option<KeyValue>> {
        if self.keys.is_empty()
            && let Some(request) = self.rest.take()
        {
            let (rows, has_more) = rows(self.view, &request)?;
            let last = rows.last().filter(|_| has_more);
            self.rest = last.map(|last| RangeRequest { key: successor(&last.key), ..request });
            self.keys.extend(rows.into_iter().map(|row| row.key));
        }
        self.keys.pop_front_if(|key| is_wanted(key)).map(|key| get(self.view, key)).transpose()
    }
}

/// Reads a key that is known to exist.
pub(crate) fn get(view: &View, key: Bytes) -> Outcome<KeyValue> {
    let (mut rows, _) = rows(view, &RangeRequest { key, ..RangeRequest::default() })?;
    rows.pop().ok_or_else(|| fail("the restored database has lost a key that its index lists"))
}

/// The rows for a request, and whether its limit has cut off others.
fn rows(view: &View, request: &RangeRequest) -> Outcome<(Vec<KeyValue>, bool)> {
    let mut rows = Vec::new();
    let summary = view.range(request, &mut |row| rows.push(proto::decode::<KeyValue>(row)));
    let has_more = summary.map_err(fail)?.more;
    Ok((rows.into_iter().collect::<Result<_, _>>().map_err(fail)?, has_more))
}
