//! Checks after every connection which clusters the source and the destination are.
//!
//! *Invariants.* Nothing is written before both are known to be different clusters, unless the
//! mirror is harmless within one cluster. Replaying continues only if the source still has
//! the history that the mirror was following.
//!
//! *Absent.* A recreated source is not detected if it has the same cluster ID and already more
//! revisions than the old one had.

use cli::failure::{self, Failure};
use proto::etcdserverpb as pb;

use super::{DESTINATION, Interrupt, Mirror, REQUEST_TIME_MAX, SOURCE, log};
use crate::client::{Client, RequestError, bounded};

/// The TTL of the lease that tells two clusters apart: longer than two requests may take.
const PROBE_SECONDS: i64 = 67;

/// A cluster, at a revision that it has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) cluster_id: u64,
    pub(super) revision: i64,
}

impl Seen {
    /// Whether `later` can be the same history. Both reads are linearizable, so a lagging member
    /// is not mistaken for a restored cluster.
    fn leads_to(self, later: Seen) -> bool {
        self.cluster_id == later.cluster_id && self.revision <= later.revision
    }
}

/// Fails if the mirror would replay its own writes, or cannot resume. If the source is a different
/// cluster than before, schedules a new first copy.
pub(super) async fn look(
    mirror: &Mirror,
    source: &Client,
    destination: &Client,
) -> Result<(), Interrupt> {
    let now = of_source(mirror, source).await.map_err(|error| Interrupt::of(SOURCE, error))?;
    let is_within_source =
        mirror.map.overlaps() && is_source_itself(now, source, destination).await?;
    mirror.is_within_source.set(is_within_source);
    // `--prune` would remove the source's own keys from a range that contains them.
    if is_within_source && (mirror.map.is_endless() || mirror.prunes) {
        let reason = "the destination is the source itself, and its keys would be mirrored again \
                      or pruned: choose a --prefix and a --dest-prefix that do not overlap";
        return Err(Interrupt::End(Failure::new(failure::BAD_ARGS, reason)));
    }
    if is_within_source {
        log(
            "the destination range contains the source range, so source keys may be overwritten",
            &[],
        );
    }
    if mirror.source_seen.get().is_some_and(|before| !before.leads_to(now)) {
        if !mirror.copies {
            let reason = "the source was restored or recreated, so its history differs from \
                          the mirrored one; start again without --rev";
            return Err(Interrupt::End(Failure::new(failure::ERROR, reason)));
        }
        mirror.next.set(0);
        mirror.is_known.set(false);
        log("the source was restored or recreated, copying again", &[]);
    }
    mirror.source_seen.set(Some(now));
    Ok(())
}

/// Clusters that were created with the same flags have the same ID. They are one only if the source
/// knows a lease that the destination has just granted.
async fn is_source_itself(
    seen: Seen,
    source: &Client,
    destination: &Client,
) -> Result<bool, Interrupt> {
    let to = |error| Interrupt::of(DESTINATION, error);
    if cluster_id(destination).await.map_err(to)? != seen.cluster_id {
        return Ok(false);
    }
    let grant = pb::LeaseGrantRequest { id: 0, ttl: PROBE_SECONDS };
    let granted = destination.send_repeatable(&rpc::lease::LEASE_GRANT, &grant);
    let id = bounded(REQUEST_TIME_MAX, granted).await.map_err(to)?.id;
    let question = pb::LeaseTimeToLiveRequest { id, keys: false };
    let answer = source.send_repeatable(&rpc::lease::LEASE_TIME_TO_LIVE, &question);
    let answer = bounded(REQUEST_TIME_MAX, answer).await;
    let revoke = pb::LeaseRevokeRequest { id };
    let revoked = destination.send_repeatable(&rpc::lease::LEASE_REVOKE, &revoke);
    let _else_it_expires = bounded(REQUEST_TIME_MAX, revoked).await;
    Ok(answer.map_err(|error| Interrupt::of(SOURCE, error))?.granted_ttl == PROBE_SECONDS)
}

/// Reads the source's ID and revision with a key of the mirrored range, which the user may read.
async fn of_source(mirror: &Mirror, source: &Client) -> Result<Seen, RequestError> {
    let (key, _) = mirror.map.source();
    // kine 0.13 rejects `keys_only`.
    let request = pb::RangeRequest { key, ..Default::default() };
    let response = source.send_repeatable(&rpc::kv::RANGE, &request);
    let response = bounded(REQUEST_TIME_MAX, response).await?;
    let header = response.header.unwrap_or_default();
    Ok(Seen { cluster_id: header.cluster_id, revision: header.revision })
}

/// Sends a transaction that does nothing and needs no permission, because the user may be allowed
/// only to write.
async fn cluster_id(destination: &Client) -> Result<u64, RequestError> {
    let request = pb::TxnRequest::default();
    let response = destination.send_repeatable(&rpc::kv::TXN, &request);
    let response = bounded(REQUEST_TIME_MAX, response).await?;
    Ok(response.header.unwrap_or_default().cluster_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_cluster_and_an_older_revision_are_another_history() {
        let before = Seen { cluster_id: 7, revision: 5 };
        for (cluster_id, revision, expected) in
            [(7, 5, true), (7, 6, true), (7, 4, false), (8, 5, false), (8, 6, false)]
        {
            assert_eq!(before.leads_to(Seen { cluster_id, revision }), expected, "{revision}");
        }
    }
}
