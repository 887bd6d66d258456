//! A client that changes v2 keys while other clients use the v3 API.
//!
//! *Absent.* A model of v2 responses. Results are compared between members, not predicted.

use base::Rng;
use bytes::Bytes;
use proto::etcdserverpb::{DowngradeVersionTestRequest, InternalRaftRequest, Request};
use store::v2::V2;

/// One in this many requests is followed by a v2 change.
const CHANGE_ONE_IN: u64 = 8;

const NANOS_PER_MS: u64 = 1_000_000;

/// The client that changes v2 keys.
pub(super) struct TreeClient {
    /// A separate generator, so that the other random choices do not depend on the v2 client.
    rng: Rng,
    is_begun: bool,
}

impl TreeClient {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(!seed), is_begun: false }
    }

    /// Returns the next change, if any, for a member with this v2 state at time `now_ms`.
    pub(super) fn next(&mut self, tree: &V2, now_ms: u64) -> Option<InternalRaftRequest> {
        if !self.rng.one_in(CHANGE_ONE_IN) {
            return None;
        }
        if !std::mem::replace(&mut self.is_begun, true) {
            let mark = DowngradeVersionTestRequest { ver: store::NATIVE_MARK.to_owned() };
            let downgrade_version_test = Some(mark);
            return Some(InternalRaftRequest { downgrade_version_test, ..Default::default() });
        }
        let now = i64::try_from(now_ms * NANOS_PER_MS).unwrap_or(i64::MAX).max(1);
        let is_due = tree.next_expiration().is_some_and(|next| next <= now);
        let request = match is_due {
            true => Request { method: Some("SYNC".into()), time: Some(now), ..Default::default() },
            false => self.change(now),
        };
        Some(InternalRaftRequest { v2: Some(request), ..Default::default() })
    }

    fn change(&mut self, now: i64) -> Request {
        let rng = &mut self.rng;
        let path = *rng.pick(&["/1/a", "/1/d", "/1/d/b", "/1/d/c", "/1/d/e/f", "/1/d/_g", "/1"]);
        let method = *rng.pick(&["PUT", "PUT", "PUT", "POST", "DELETE"]);
        let ttl = i64::try_from(rng.below(3_000 * NANOS_PER_MS)).unwrap_or(0);
        Request {
            method: Some(method.to_owned()),
            path: Some(Bytes::from_static(path.as_bytes())),
            val: rng.one_in(2).then(|| rng.below(5).to_string().into()),
            dir: Some(rng.one_in(4)),
            recursive: Some(rng.one_in(3)),
            prev_value: rng.one_in(6).then(|| rng.below(5).to_string().into()),
            prev_exist: rng.one_in(4).then(|| rng.one_in(2)),
            refresh: Some(rng.one_in(9)),
            expiration: rng.one_in(3).then_some(now + ttl),
            time: Some(now),
            ..Request::default()
        }
    }
}
