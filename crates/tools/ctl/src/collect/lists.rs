//! Finds the members, and the given endpoints that lead to them.

use std::cmp::Reverse;

use cli::failure::{self, Failure, Outcome};
use proto::Rejected;
use proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::timeouts;
use crate::client::Client;
use crate::global::Settings;

/// What the member lists of the given endpoints show.
#[derive(Default)]
pub(super) struct Lists {
    /// The longest list.
    pub(super) members: Vec<pb::Member>,
    /// The endpoints in the cluster of that list, each with the ID of the member that has answered.
    given: Vec<(u64, String)>,
}

impl Lists {
    fn of(mut lists: Vec<(String, pb::MemberListResponse)>) -> Self {
        lists.sort_by_key(|(endpoint, list)| (Reverse(list.members.len()), endpoint.clone()));
        let cluster = lists[0].1.header.unwrap_or_default().cluster_id;
        let given = Vec::from_iter(lists.iter().filter_map(|(endpoint, list)| {
            Some((list.header.filter(|it| it.cluster_id == cluster)?.member_id, endpoint.clone()))
        }));
        Self { members: lists.swap_remove(0).1.members, given }
    }

    /// The given endpoint at which this member has answered.
    pub(super) fn endpoint_of(&self, member: &pb::Member) -> Option<String> {
        self.given.iter().find(|(id, _)| *id == member.id).map(|(_, it)| it.clone())
    }
}

/// Asks all endpoints for their local member list, and fails if none gives one. After the
/// first, it waits briefly for the endpoints that this list does not explain.
pub(super) async fn read(settings: &Settings) -> Outcome<Lists> {
    let mut tasks = JoinSet::new();
    for endpoint in settings.endpoints.iter().cloned() {
        let deadline = Instant::now() + settings.command_timeout;
        let client = Client::begin(settings, std::slice::from_ref(&endpoint), Some(deadline))?;
        let settings = settings.clone();
        tasks.spawn_local(async move {
            let list = member_list(&settings, &client, &endpoint).await;
            (endpoint, list)
        });
    }
    let (mut reasons, mut code) = (Vec::new(), failure::BAD_CONNECTION);
    while let Some(result) = tasks.join_next().await {
        match result.map_err(failure::fail)? {
            (endpoint, Ok(list)) => {
                let urls = || list.members.iter().flat_map(|it| &it.client_ur_ls);
                let is_explained =
                    settings.endpoints.iter().all(|it| urls().any(|url| url.ends_with(it)));
                let deadline = Instant::now() + settings.command_timeout / 5;
                let mut lists = vec![(endpoint, list)];
                while !is_explained
                    && let Ok(Some(Ok((endpoint, list)))) =
                        timeout_at(deadline, tasks.join_next()).await
                {
                    lists.extend(list.ok().map(|list| (endpoint, list)));
                }
                return Ok(Lists::of(lists));
            }
            (_, Err(failure)) => {
                reasons.push(failure.reason().to_owned());
                code = code.min(failure.code);
            }
        }
    }
    reasons.sort();
    let reason = format!("cannot read the member list: {}", reasons.join("; "));
    Err(Failure::new(code, reason))
}

/// Reads one endpoint's member list. The error names the endpoint, the cause and the remedy.
async fn member_list(
    settings: &Settings,
    client: &Client,
    endpoint: &str,
) -> Outcome<pb::MemberListResponse> {
    let request = pb::MemberListRequest { linearizable: false };
    let listed = async {
        client.log_in().await?;
        client.send(&rpc::cluster::MEMBER_LIST, &request).await
    };
    let reason = match listed.await {
        Ok(list) if list.members.is_empty() => "it has not joined yet".to_owned(),
        // The proxy has answered, so the connection is not at fault.
        Ok(list) if list.members.iter().all(|it| it.id == 0) => {
            return Err(failure::fail(format!(
                "{endpoint}: a gRPC proxy does not list members; name a member in --endpoints"
            )));
        }
        Ok(list) => return Ok(list),
        Err(error) if Rejected::NotSupportedForLearner.is(error.message()) => {
            "a learner does not list members; name a voter in --endpoints".to_owned()
        }
        Err(error) if Rejected::UserEmpty.is(error.message()) => {
            format!("{error}; authentication is on, so set --user")
        }
        Err(error) if error.is_unavailable() => {
            let reason = timeouts::explain(settings, &[endpoint.to_owned()]).await;
            return Err(Failure::new(failure::BAD_CONNECTION, reason));
        }
        Err(error) => error.to_string(),
    };
    Err(Failure::new(failure::BAD_CONNECTION, format!("{endpoint}: {reason}")))
}
