//! Compares the data of the voters.
//!
//! *Invariants.* Hashes are compared only if they begin at the same compaction. A member that lacks
//! a revision after applying a later log entry is not slow: its data differs.

use std::collections::BTreeMap;
use std::rc::Rc;

use cli::failure::{self, Outcome};
use diagnosis::Observed;
use diagnosis::text::safe;
use proto::etcdserverpb as pb;
use rpc::status::COMPACTED;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::TOO_SLOW;
use crate::client::Client;
use crate::global::Settings;

/// The number of rounds. Only a compaction during a round causes another.
const ROUNDS_MAX: usize = 3;

enum Answer {
    /// The hash of the history from a compaction to the requested revision, or to the
    /// latest one if the member lacks that.
    Hash { hash: u32, compacted: i64, revision: i64 },
    /// The revision has been compacted. The member has this revision now.
    Compacted(i64),
}

/// Returns a description of each compared member's data, and a line for each other member.
pub(super) async fn compare(
    settings: &Rc<Settings>,
    members: &[Observed],
    is_skipped: bool,
    deadline: Instant,
) -> (BTreeMap<u64, String>, Vec<String>) {
    let skip = |reason| (BTreeMap::new(), vec![format!("Equal hashes: {reason}")]);
    let voters: Vec<_> = members.iter().filter(|it| it.is_healthy_voter()).collect();
    match voters.len() {
        1 if members.len() == 1 => return Default::default(),
        0 | 1 => return skip("fewer than two voters are confirmed to be up to date"),
        _ if is_skipped => return skip("--skip-hashes is set"),
        _ => {}
    }
    let headers = voters.iter().filter_map(|it| it.status.as_ref()?.header);
    let mut revision = headers.map(|header| header.revision).max().unwrap_or(0);
    for _ in 0..ROUNDS_MAX {
        let mut answers = ask_all(settings, &voters, revision, deadline).await;
        let (mut hashes, mut unchecked, mut compactions) =
            (BTreeMap::new(), Vec::new(), Vec::new());
        let mut newer = None;
        for member in members {
            let id = member.member.id;
            let absent = || Err(failure::fail("it is not a healthy voter"));
            match answers.remove(&id).unwrap_or_else(absent) {
                Ok(Answer::Hash { hash, compacted, revision }) => {
                    compactions.push(compacted.max(0));
                    hashes.insert(id, format!("the hash {hash} at revision {revision}"));
                }
                Ok(Answer::Compacted(latest)) => newer = newer.max(Some(latest)),
                Err(failure) => {
                    let (name, reason) = (member.name(), safe(failure.reason()));
                    unchecked.push(format!("The hash of {name}: {reason}"));
                }
            }
        }
        compactions.dedup();
        if newer.is_none() && compactions.len() <= 1 {
            return (hashes, unchecked);
        }
        revision = newer.unwrap_or(revision);
    }
    skip("a compaction is in the way; try again after the next write")
}

async fn ask_all(
    settings: &Rc<Settings>,
    voters: &[&Observed],
    revision: i64,
    deadline: Instant,
) -> BTreeMap<u64, Outcome<Answer>> {
    let mut tasks = JoinSet::new();
    for voter in voters {
        let (settings, id, endpoint) =
            (Rc::clone(settings), voter.member.id, voter.endpoint.clone());
        tasks.spawn_local(async move {
            let answer = timeout_at(deadline, ask(&settings, endpoint.as_slice(), id, revision));
            (id, answer.await.unwrap_or_else(|_| Err(failure::fail(TOO_SLOW))))
        });
    }
    tasks.join_all().await.into_iter().collect()
}

async fn ask(settings: &Settings, endpoint: &[String], id: u64, revision: i64) -> Outcome<Answer> {
    let client = Client::connect_to(settings, endpoint, None).await?;
    // Behind a load balancer, each request may reach another member.
    let own = |header: Option<pb::ResponseHeader>| {
        let header = header.filter(|header| header.member_id == id);
        header.ok_or_else(|| failure::fail("another member answers at its address"))
    };
    // This request goes through the log, behind the write that made `revision`.
    own(crate::alarm::list(&client).await?.header)?;
    let status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await?;
    let latest = own(status.header)?.revision;
    let revision = revision.min(latest);
    match client.send(&rpc::maintenance::HASH_KV, &pb::HashKvRequest { revision }).await {
        Ok(response) => {
            own(response.header)?;
            Ok(Answer::Hash { hash: response.hash, compacted: response.compact_revision, revision })
        }
        Err(error) if error.message() == COMPACTED => Ok(Answer::Compacted(latest)),
        Err(error) => Err(error.into()),
    }
}
