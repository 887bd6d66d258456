//! Key ranges, and the ranges that a user may read.
//!
//! *Contract.* `server/auth/range_perm_cache.go` of etcd v3.7: a range is permitted if the user's
//! permissions together cover it.

use base::key::{KeyRange, prefix_end};
use bytes::Bytes;
use proto::authpb::Permission;
use proto::authpb::permission::Type;
use proto::etcdserverpb::{AuthRoleGetRequest, AuthUserGetRequest};
use tonic::Status;

use crate::Cluster;

/// The smallest key. As the end of a range in a request, it means that the range has no end.
const ZERO: Bytes = Bytes::from_static(&[0]);

/// A range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The first key.
    pub start: Bytes,
    /// The first key after the range, or `None` if there is no such key.
    pub(crate) end: Option<Bytes>,
}

/// The smallest key that is greater than `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl Span {
    /// The keys that start with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Span {
        let end = Some(Bytes::from(prefix_end(prefix))).filter(|end| *end != ZERO);
        Span { end, ..Span::starting_at(prefix) }
    }

    /// One key.
    pub fn key(key: &[u8]) -> Span {
        Span { start: Bytes::copy_from_slice(key), end: Some(successor(key)) }
    }

    /// The same keys as ranges that are in order, and of which no two touch.
    pub fn merge(mut spans: Vec<Span>) -> Vec<Span> {
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        spans.dedup_by(|next, last| {
            let touches = last.end.as_ref().is_none_or(|end| next.start <= *end);
            if touches {
                last.end = last.end.take().zip(next.end.take()).map(|(a, b)| a.max(b));
            }
            touches
        });
        spans
    }

    /// `start` and all greater keys.
    pub(crate) fn starting_at(start: &[u8]) -> Span {
        Span { start: Bytes::copy_from_slice(start).max(ZERO), end: None }
    }

    /// The keys that are less than `end`.
    pub(crate) fn before(end: Option<Bytes>) -> Span {
        Span { start: ZERO, end }
    }

    /// The `range_end` of a request for this range.
    pub fn range_end(&self) -> Bytes {
        self.end.clone().unwrap_or(ZERO)
    }

    pub(crate) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| key < &end[..])
    }

    /// The keys that are in both ranges, if there are any.
    pub(crate) fn intersect(&self, other: &Span) -> Option<Span> {
        let start = (&self.start).max(&other.start).clone();
        let end = self.end.iter().chain(&other.end).min().cloned();
        Some(Span { start, end }).filter(|span| span.ends_after(&span.start))
    }
}

/// The parts of `wanted` that the caller's roles allow to read, in order. `denied` is etcd's
/// refusal of the entire range, which is returned if there is no such part or the
/// caller's name is unknown.
pub(crate) async fn readable(
    cluster: &dyn Cluster,
    wanted: &Span,
    denied: Status,
) -> Result<Vec<Span>, Status> {
    let Some(name) = cluster.user() else { return Err(denied) };
    let user = cluster.call(&rpc::auth::USER_GET, &AuthUserGetRequest { name }).await?;
    let mut permissions = Vec::new();
    for role in user.roles {
        let role = cluster.call(&rpc::auth::ROLE_GET, &AuthRoleGetRequest { role }).await?;
        permissions.extend(role.perm);
    }
    Some(covered(&permissions, wanted)).filter(|parts| !parts.is_empty()).ok_or(denied)
}

/// The parts of `wanted` that `permissions` allow to read. No two of them touch.
fn covered(permissions: &[Permission], wanted: &Span) -> Vec<Span> {
    let reads = permissions.iter().filter(|it| it.perm_type != Type::Write as i32);
    let granted = reads.map(|it| {
        let end = KeyRange::new(&it.key, &it.range_end).exclusive_end().map(Bytes::from);
        Span { start: it.key.clone(), end }
    });
    Span::merge(granted.filter_map(|span| span.intersect(wanted)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_clipped_sorted_and_merged() {
        let permissions = [
            (Type::Read, "p/x", "\0"),
            (Type::Readwrite, "p/c", "p/e"),
            (Type::Read, "a", "p/c"),
            (Type::Read, "p/d", ""),
            (Type::Write, "p/e", "p/x"),
            (Type::Read, "p/k", ""),
            (Type::Read, "p/n", "p/m"),
        ]
        .map(|(kind, key, end)| Permission {
            perm_type: kind as i32,
            key: key.into(),
            range_end: end.into(),
        });
        let expected = [("p/", "p/e"), ("p/k", "p/k\0"), ("p/x", "p0")]
            .map(|(start, end)| Span { start: start.into(), end: Some(end.into()) });
        assert_eq!(covered(&permissions, &Span::prefix(b"p/")), expected);
        assert_eq!(covered(&permissions, &Span::prefix(b"\xff")), [Span::starting_at(b"\xff")]);
        assert_eq!(covered(&permissions, &Span::prefix(b"A")), []);
    }
}
