//! Checks that a new replica leaves room for one more learner. `--auto-join` adds the successor of
//! a lost voter as a learner, and would otherwise wait forever.
//!
//! *Absent.* The limits of etcd, which does not report them to peers, and of voters that do not
//! answer. This member's own limit stands in for those.

use std::time::Duration;

use config::Config;
use peer::Client;
use prost::Message as _;
use proto::Member;
use proto::quorate::v1::MemberState;
use tokio::task::JoinSet;

use crate::peers::readable;

/// How often a member is asked for its limit. A busy member may answer without its settings.
const ATTEMPTS_MAX: usize = 4;

/// Fails if this member is a replica that would take the last place for a learner. `is_own` finds
/// its present or former entry among the cluster's `members`.
pub async fn check_room(
    config: &Config,
    client: &Client,
    members: &[Member],
    is_own: impl Fn(&Member) -> bool,
) -> Result<(), String> {
    // The callers refuse to turn a voter into a replica, and more room would not change that.
    if !config.replica || members.iter().any(|it| is_own(it) && !it.is_learner) {
        return Ok(());
    }
    let others = || members.iter().filter(|it| !is_own(it));
    let needed = others().filter(|it| it.is_learner).count() as u64 + 2;
    let mut asked = JoinSet::new();
    for voter in others().filter(|it| !it.is_learner) {
        asked.spawn(limit_of(client.clone(), voter.clone(), config.request_timeout()));
    }
    let mut limits = Vec::from_iter(asked.join_all().await.into_iter().flatten());
    limits.push((config.max_learners, config.name.clone()));
    match limits.into_iter().min() {
        Some((limit, name)) if limit < needed => Err(format!(
            "member {name:?} has --max-learners={limit}, so this replica would leave no place for \
             the learner that replaces a lost voter; set at least {needed} on all members"
        )),
        _ => Ok(()),
    }
}

/// The `--max-learners` that a member reports, and the member's name.
async fn limit_of(client: Client, member: Member, within: Duration) -> Option<(u64, String)> {
    for url in readable(&member.peer_urls) {
        for _ in 0..ATTEMPTS_MAX {
            let Ok(response) = client.state(&url, within).await else { break };
            let Some(readings) = MemberState::decode(response.body).ok()?.readings else {
                continue;
            };
            let limit = readings.settings.iter().find(|it| it.name == "max-learners")?;
            return Some((limit.value.parse().ok()?, member.name.clone()));
        }
    }
    None
}
