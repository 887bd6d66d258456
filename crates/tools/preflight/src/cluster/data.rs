//! Checks that the voters have the same data. With the initial corruption check, neither etcd nor
//! Quorate starts again on a member whose data differs from that of the others.

use base::{Comparison, HashKv, MemberId, Revision};
use proto::etcdserverpb as pb;

use super::{Failure, LOG_IN_AS_ROOT, Reached, Session, member_id};
use crate::report::{Report, Topic};

/// How often the comparison is tried. An attempt fails if it meets a compaction.
const ATTEMPTS_MAX: usize = 3;

const COMPARE: &str = "Compare the members with `etcdctl endpoint hashkv --cluster --rev=REVISION`";

/// A member's applied index and revision.
type Position = (u64, i64);

/// Compares the data of `voters`.
pub(super) async fn check(session: &Session<'_>, voters: &[&Reached], report: &mut Report) {
    if voters.len() < 2 {
        return;
    }
    let mut outcome = compare(session, voters, false).await;
    for _ in 1..ATTEMPTS_MAX {
        if matches!(outcome, Err(Failure::Unreachable(_))) {
            outcome = compare(session, voters, true).await;
        }
    }
    match outcome {
        Ok(None) => {}
        Ok(Some(difference)) => {
            let message = format!("the members have different data: {difference}");
            let remedy = format!("{COMPARE}, and replace the one that differs.");
            report.blocked(Topic::Cluster, message, &remedy);
        }
        Err(Failure::Denied(why)) => {
            let message = format!("this user may not compare the data of the members: {why}");
            report.unchecked(Topic::Cluster, message, LOG_IN_AS_ROOT);
        }
        Err(Failure::Unreachable(why)) => {
            let message = format!("the data of the members could not be compared: {why}");
            report.warning(Topic::Cluster, message, &format!("{COMPARE}."));
        }
    }
}

/// Describes a difference between the members, if there is one.
async fn compare(
    session: &Session<'_>,
    voters: &[&Reached],
    is_retry: bool,
) -> Result<Option<String>, Failure> {
    let first = positions(session, voters).await?;
    // A status is not atomic, so its two numbers belong together only if neither is changing.
    if first == positions(session, voters).await?
        && let Some(index) = index_with_two_revisions(&first)
    {
        return Ok(Some(format!("their revisions differ after log entry {index}")));
    }
    let revision = first.iter().map(|(_, revision)| *revision).min().unwrap_or(0);
    let mut hashes: Vec<HashKv> = Vec::new();
    for voter in voters {
        let mut hash = hash(session, voter, Revision(revision), is_retry).await?;
        // The keys are counted only if the verdict may depend on them.
        if !hash.is_unambiguous() && hashes.iter().any(|other| other.hash != hash.hash) {
            hash.has_keys = has_keys(session, voter, revision).await?;
        }
        if hashes.iter().any(|other| other.compare(hash) == Comparison::Different) {
            let id = MemberId(member_id(&voter.status));
            return Ok(Some(format!("member {id} and another differ at revision {revision}")));
        }
        hashes.push(hash);
    }
    match hashes.windows(2).all(|pair| pair[0].compare(pair[1]) == Comparison::Equal) {
        true => Ok(None),
        false => Err(Failure::Unreachable("a compaction made their hashes incomparable".into())),
    }
}

async fn hash(
    session: &Session<'_>,
    voter: &Reached,
    revision: Revision,
    is_retry: bool,
) -> Result<HashKv, Failure> {
    let at = async |asked: Revision| -> Result<HashKv, Failure> {
        let request = pb::HashKvRequest { revision: asked.get() };
        let it = session.within(voter.client.unary(&rpc::maintenance::HASH_KV, &request)).await?;
        let latest = Revision(it.header.unwrap_or_default().revision);
        Ok(HashKv::of_answer(asked, it.hash, Revision(it.compact_revision), latest))
    };
    // At the revision of a compaction, some members answer with a cached hash from before it.
    let newest = if is_retry { Some(at(Revision(0)).await?) } else { None };
    match newest.filter(|newest| newest.hash_revision == revision) {
        Some(newest) => Ok(newest),
        None => at(revision).await,
    }
}

async fn has_keys(session: &Session<'_>, voter: &Reached, revision: i64) -> Result<bool, Failure> {
    let count = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        count_only: true,
        serializable: true,
        ..pb::RangeRequest::default()
    };
    Ok(session.within(voter.client.unary(&rpc::kv::RANGE, &count)).await?.count > 0)
}

async fn positions(session: &Session<'_>, voters: &[&Reached]) -> Result<Vec<Position>, Failure> {
    let mut positions = Vec::new();
    for voter in voters {
        let status = session.status(&voter.client).await?;
        positions.push((status.raft_applied_index, status.header.unwrap_or_default().revision));
    }
    Ok(positions)
}

/// Finds an applied index at which two members have different revisions. etcd 3.3 reports index 0.
fn index_with_two_revisions(positions: &[Position]) -> Option<u64> {
    let is_disputed = |(index, revision): &&Position| {
        *index != 0 && positions.iter().any(|other| other.0 == *index && other.1 != *revision)
    };
    positions.iter().find(is_disputed).map(|(index, _)| *index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_compared_only_at_the_same_index() {
        assert_eq!(index_with_two_revisions(&[(17, 14), (16, 13), (17, 13)]), Some(17));
        assert_eq!(index_with_two_revisions(&[(17, 14), (16, 13), (17, 14)]), None);
        assert_eq!(index_with_two_revisions(&[(0, 14), (0, 13)]), None);
    }
}
