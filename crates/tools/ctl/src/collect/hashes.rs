//! Reads the hash and the number of keys of each voter and replica, at one revision.
//!
//! *Invariants.* A member that lacks a revision after applying a later log entry is not slow: its
//! data differs. It is then read at its latest revision.

use base::{Comparison, HashKv, Revision};
use cli::failure::{self, Outcome};
use diagnosis::text::safe;
use diagnosis::{Contents, NotChecked, Observed};
use futures_util::future::join_all;
use proto::Rejected;
use proto::etcdserverpb as pb;
use tokio::time::{Instant, timeout_at};

use super::TOO_SLOW;
use crate::client::Client;
use crate::global::Settings;

/// The number of rounds. Only hashes that are not comparable cause another.
const ROUNDS_MAX: usize = 3;

/// A member's latest revision, and its contents unless the requested revision has been compacted.
type Answer = (i64, Option<Contents>);

/// The results are in the order of `members`.
pub(crate) async fn read(
    settings: &Settings,
    members: &[Observed],
    is_skipped: bool,
    deadline: Instant,
) -> Vec<Result<Contents, NotChecked>> {
    let skip = |reason: &str| vec![Err(reason.into()); members.len()];
    let current: Vec<_> = members.iter().filter(|it| it.confirmed.is_some()).collect();
    match current.len() {
        0 | 1 => return skip("fewer than two members are confirmed to be up to date"),
        _ if is_skipped => return skip("--skip-hashes is set"),
        _ => {}
    }
    let headers = current.iter().filter_map(|it| it.status.as_ref()?.header);
    let mut revision = headers.map(|header| header.revision).max().unwrap_or(0);
    let mut answers = Vec::new();
    for round in 0..ROUNDS_MAX {
        answers = join_all(
            members.iter().map(|it| ask_member(settings, it, revision, round > 0, deadline)),
        )
        .await;
        let answered = || answers.iter().flatten();
        let is_settled = |(_, one): &Answer| {
            let Some(one) = one else { return false };
            let others = answered().filter_map(|(_, it)| *it);
            let mut others = others.filter(|it| it.revision == one.revision);
            others.all(|it| it.compare(*one) != Comparison::Incomparable)
        };
        if answered().all(is_settled) {
            break;
        }
        revision = answered().map(|(latest, _)| *latest).fold(revision, i64::max);
    }
    let contents = |(_, it): Answer| it.ok_or("compactions were in the way; try again".into());
    answers.into_iter().map(|answer| answer.and_then(contents)).collect()
}

async fn ask_member(
    settings: &Settings,
    member: &Observed,
    revision: i64,
    is_retry: bool,
    deadline: Instant,
) -> Result<Answer, NotChecked> {
    if !member.serves_clients() {
        return Err("a learner serves no hash".into());
    }
    member.confirmed.as_ref().ok_or("it is not healthy")?;
    let asked = ask(settings, member.endpoint.as_slice(), member.id(), revision, is_retry);
    let answer = timeout_at(deadline, asked).await.map_err(|_| TOO_SLOW)?;
    answer.map_err(|failure| NotChecked(safe(failure.reason())))
}

async fn ask(
    settings: &Settings,
    endpoint: &[String],
    id: u64,
    revision: i64,
    is_retry: bool,
) -> Outcome<Answer> {
    let client = Client::connect_to(settings, endpoint, None).await?;
    // Behind a load balancer, each request may reach another member.
    let own = |header: Option<pb::ResponseHeader>| {
        let header = header.filter(|header| header.member_id == id);
        header.ok_or_else(|| failure::fail("another member answers at its address"))
    };
    // This request goes through the log, behind the write that made `revision`.
    // etcd 3.4 answers it without a member ID.
    let header = crate::alarm::list(&client).await?.header;
    if header.is_some_and(|it| it.member_id != 0) {
        own(header)?;
    }
    let status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await?;
    let latest = own(status.header)?.revision;
    let revision = revision.min(latest);
    let all = bytes::Bytes::from_static(b"\0");
    let count = pb::RangeRequest {
        key: all.clone(),
        range_end: all,
        revision,
        count_only: true,
        serializable: true,
        ..pb::RangeRequest::default()
    };
    let Some(hashed) = hash(&client, revision, latest, is_retry).await? else {
        return Ok((latest, None));
    };
    own(hashed.header)?;
    // Only a caller that got the hash may read all keys. A refusal would count as recent trouble.
    let counted = client.send(&rpc::kv::RANGE, &count).await;
    let keys = counted.ok().filter(|it| own(it.header).is_ok()).map(|it| it.count);
    let compacted = hashed.compact_revision.max(0);
    Ok((latest, Some(Contents { revision, compacted, hash: hashed.hash, keys })))
}

/// `None` if the revision has been compacted.
async fn hash(
    client: &Client,
    revision: i64,
    latest: i64,
    is_retry: bool,
) -> Outcome<Option<pb::HashKvResponse>> {
    let at = async |revision| {
        client.send(&rpc::maintenance::HASH_KV, &pb::HashKvRequest { revision }).await
    };
    let covers_revision = |it: &pb::HashKvResponse| {
        let (compacted, latest) = (it.compact_revision, it.header.unwrap_or_default().revision);
        let hash = HashKv::of_answer(Revision(0), it.hash, Revision(compacted), Revision(latest));
        hash.hash_revision == Revision(revision)
    };
    // At the revision of a compaction, some members answer with a cached hash from before it.
    if is_retry && revision == latest {
        let newest = at(0).await?;
        if covers_revision(&newest) {
            return Ok(Some(newest));
        }
    }
    match at(revision).await {
        Ok(response) => Ok(Some(response)),
        Err(error) if !Rejected::Compacted.is(error.message()) => Err(error.into()),
        // Older releases of etcd hash the revision of the last compaction only as "the latest".
        Err(_) if revision == latest => Ok(Some(at(0).await?).filter(covers_revision)),
        Err(_) => Ok(None),
    }
}
