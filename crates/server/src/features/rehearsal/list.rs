//! Runs the steps of `--auto-join` as if this member's disk were lost, up to their first change.
//!
//! *Absent.* A voter without which the others have no quorum. No list could bring it back.

use std::sync::Arc;

use base::{ClusterId, MemberId, Rng};
use config::{Config, InitialCluster};
use discovery::peers::readable;
use discovery::survey::{self, ask_all};
use grpc::blocking;
use net::Url;
use net::places::same_places;
use node::join::{Joiner, Outcome, Step};
use node::start::{
    Answer, Membership, Mode, Record, Request, Settings, Survey, Testimony, Waiting,
};
use store::Member;

use super::ledger::{Obstacle, Verdict};

/// The configuration whose list was last found valid. That check may resolve and log names.
#[derive(Default)]
pub(super) struct Memory(Option<(String, String, Vec<Url>)>);

/// Where the steps have ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// The member would now change the membership.
    Joins,
    /// The answers of the listed members show no cluster that it may join.
    FindsNoCluster(Waiting),
    /// The member list of its cluster keeps it from joining.
    IsRefused(Waiting),
}

impl Memory {
    /// Returns the verdict, and the client URLs to which the join would send its requests.
    pub(super) async fn rehearse(
        &mut self,
        next: &Arc<Config>,
        member: &member::Member,
        members: &[Member],
    ) -> (Verdict, Vec<String>) {
        let only = |verdict| (verdict, Vec::new());
        let own = members.iter().find(|it| it.id == member.id());
        let (Some(own), Some(client)) = (own, member.peers()) else { return only(Verdict::Clear) };
        if !next.auto_join.is_enabled || !has_quorum_without(own.id, members) {
            return only(Verdict::Clear);
        }
        let obstacle = |cause: &str| obstacle(cause, own, members);
        let listed = match self.check(next).await {
            Some(Ok(listed)) => listed,
            Some(Err(error)) => return only(Verdict::Blocked(obstacle(&error))),
            None => return only(Verdict::Unknown),
        };
        // `--restore-from`, and `--replica` on a voter, have findings of their own. Here they would
        // hide other obstacles.
        let is_replica = next.replica && own.is_learner;
        let settings =
            Settings { is_replica, mode: Mode::AutoJoin, ..survey::settings(next, &listed) };
        let urls = settings.urls().cloned().collect();
        let survey = ask_all(&client, urls, next.peer_dial_timeout(), |_| false).await;
        let verdict = match walk(&settings, &survey, (member.cluster_id(), own.id), members) {
            End::Joins => {
                let voters = other_voters(own.id, members);
                return (Verdict::Clear, voters.flat_map(|it| it.client_urls.clone()).collect());
            }
            End::FindsNoCluster(waiting @ Waiting::OwnUrlUnreachable(_)) => {
                let text = waiting.to_string();
                let (cause, remedy) = text.rsplit_once("; ").unwrap_or((&text, ""));
                Verdict::Suspected(Obstacle { remedy: remedy.to_owned(), ..obstacle(cause) })
            }
            End::FindsNoCluster(_) if may_answer_later(&listed, &survey, own.id, members).await => {
                Verdict::Unknown
            }
            End::FindsNoCluster(waiting) | End::IsRefused(waiting) => {
                let found = obstacle(&cause(&waiting));
                Verdict::Blocked(Obstacle { error: first_clause(&waiting), ..found })
            }
        };
        only(verdict)
    }

    /// Checks the list as a start on an empty directory does.
    async fn check(&mut self, next: &Arc<Config>) -> Option<Result<InitialCluster, String>> {
        let urls = next.initial_advertise_peer_urls.clone();
        let key = Some((next.name.clone(), next.initial_cluster.clone(), urls));
        let (is_known, next) = (self.0 == key, Arc::clone(next));
        let checked = blocking(move || {
            let listed = InitialCluster::parse(&next.initial_cluster)?;
            if is_known { Ok(listed) } else { listed.check_founding(&next).map(|()| listed) }
        });
        let checked = checked.await.ok()?.map_err(|error| error.to_string());
        self.0 = key.filter(|_| checked.is_ok());
        Some(checked)
    }
}

/// The other voters that have started.
fn other_voters(own: MemberId, members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(move |it| it.id != own && !it.is_learner && !it.client_urls.is_empty())
}

fn has_quorum_without(own: MemberId, members: &[Member]) -> bool {
    2 * other_voters(own, members).count() > members.iter().filter(|it| !it.is_learner).count()
}

/// Feeds a `Joiner` with the real answers, in which only this member's own directory is empty.
fn walk(
    settings: &Settings,
    survey: &Survey,
    (cluster, own): (ClusterId, MemberId),
    members: &[Member],
) -> End {
    let is_taken = |url| members.iter().any(|it| it.id != own && it.peer_urls.contains(url));
    // The cluster would keep calling this member, and so prevent a founding.
    let mut survey = Survey { has_raft_traffic: true, ..survey.clone() };
    let (mut joiner, mut step) = Joiner::new(settings.clone(), Record::default(), Rng::new(0));
    let mut has_listed = false;
    // No request fails, so no step is repeated.
    loop {
        let outcome = match step {
            Step::Store(record) => {
                for url in settings.own_urls().iter().filter(|url| !is_taken(*url)) {
                    if let Some(answer @ Answer::Reached { .. }) = survey.answers.get_mut(url) {
                        let status = record.status(settings, None);
                        *answer = Answer::Reached { status, membership: None };
                    }
                }
                Outcome::Done
            }
            Step::Survey => Outcome::Surveyed(survey.clone()),
            Step::Send(_, Request::List) => {
                has_listed = true;
                let (members, testimony) = (members.to_vec(), Testimony::default());
                Outcome::Listed(Membership { cluster, members, testimony })
            }
            Step::Send(..) | Step::Join(..) => return End::Joins,
            Step::Pause(_, Some(waiting)) if has_listed => return End::IsRefused(waiting),
            Step::Pause(_, Some(waiting)) => return End::FindsNoCluster(waiting),
            // The remaining steps lead to a founding, or belong to other modes.
            _ => return End::FindsNoCluster(Waiting::UnlistedCluster),
        };
        step = joiner.next(outcome);
    }
}

/// Whether the list names another member that has not shown its cluster, as during its restart.
async fn may_answer_later(
    listed: &InitialCluster,
    survey: &Survey,
    own: MemberId,
    members: &[Member],
) -> bool {
    let has_shown = |url: &Url| survey.memberships().any(|(at, _)| *at == url.to_string());
    let urls = listed.members().flat_map(|(_, urls)| urls);
    let silent = Vec::from_iter(urls.filter(|url| !has_shown(url)).cloned());
    let others = members.iter().filter(|it| it.id != own);
    let others = Vec::from_iter(others.flat_map(|it| readable(&it.peer_urls)));
    // The list may have a host name where the cluster has an address.
    let is_member = move |url: &Url| {
        let one = std::slice::from_ref(url);
        others.contains(url)
            || others.chunks(1).any(|other| same_places(one, other, &mut |_, _| ()).is_ok())
    };
    blocking(move || silent.iter().any(is_member)).await.unwrap_or(true)
}

/// The cause without the advice, which is meant for a member that has already lost its data.
fn first_clause(waiting: &Waiting) -> String {
    waiting.to_string().split("; ").next().unwrap_or_default().to_owned()
}

fn cause(waiting: &Waiting) -> String {
    match waiting {
        Waiting::Unreachable(_) | Waiting::NoVoters(_) | Waiting::UnlistedCluster => {
            "its --initial-cluster lists no other member of this cluster".to_owned()
        }
        Waiting::Failed { .. } => "its --initial-cluster leads to another cluster".to_owned(),
        _ => first_clause(waiting),
    }
}

fn obstacle(cause: &str, own: &Member, members: &[Member]) -> Obstacle {
    let wanted = other_voters(own.id, members).chain([own]);
    let items = wanted.flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)));
    let mut items = Vec::from_iter(items);
    items.sort();
    Obstacle::new(
        format!("--auto-join could not bring it back on an empty disk: {cause}"),
        format!(
            "give {} a --name of its own, --initial-advertise-peer-urls {} and --initial-cluster \
             {} with the cluster's --initial-cluster-token, and restart it on its data",
            own.name,
            own.peer_urls.join(","),
            items.join(",")
        ),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use node::start::{Status, TokenHash};

    use super::*;

    const CLUSTER: ClusterId = ClusterId(9);

    fn url(id: u64) -> String {
        format!("http://10.0.0.{id}:2380")
    }

    /// Members 1, 2 and so on, with these names.
    fn cluster(names: &[&str]) -> Vec<Member> {
        let member = |(id, name): (u64, &&str)| Member {
            id: MemberId(id),
            name: (*name).to_owned(),
            peer_urls: vec![url(id)],
            client_urls: Vec::from_iter((!name.is_empty()).then(|| format!("http://c{id}"))),
            is_learner: false,
        };
        (1..).zip(names).map(member).collect()
    }

    /// Rehearses for member 1, whose list has these names and addresses. All members answer.
    fn end(members: &[Member], listed: &[(&str, u64)], token: &str) -> End {
        let settings = Settings {
            name: listed[0].0.to_owned(),
            members: listed.iter().map(|(name, id)| ((*name).into(), vec![url(*id)])).collect(),
            token: token.to_owned(),
            election_timeout: Duration::from_secs(1),
            is_replica: false,
            mode: Mode::AutoJoin,
            nesting: None,
        };
        let answer = Answer::Reached {
            status: Status::HasData {
                founders: None,
                token: Some(TokenHash::of("t")),
                cluster: None,
            },
            membership: Some(Membership {
                cluster: CLUSTER,
                members: members.to_vec(),
                testimony: Testimony::default(),
            }),
        };
        let answering = listed.iter().filter(|(_, id)| *id <= members.len() as u64);
        let answers = answering.map(|(_, id)| (url(*id), answer.clone())).collect();
        walk(&settings, &Survey { answers, ..Survey::default() }, (CLUSTER, MemberId(1)), members)
    }

    #[test]
    fn the_real_steps_judge_the_list() {
        use End::{FindsNoCluster, IsRefused, Joins};
        let all = cluster(&["a", "b", "c"]);
        assert_eq!(end(&all, &[("a", 1), ("b", 2), ("gone", 7)], "t"), Joins);
        let found = end(&all, &[("a", 1), ("gone", 7)], "t");
        assert!(matches!(found, FindsNoCluster(Waiting::Unreachable(_))), "{found:?}");
        assert_eq!(end(&all, &[("a", 1)], "t"), FindsNoCluster(Waiting::UnlistedCluster));
        let found = end(&all, &[("a", 1), ("b", 2)], "other");
        assert!(matches!(found, FindsNoCluster(Waiting::OtherToken(..))), "{found:?}");
        let found = end(&all, &[("a", 3), ("b", 2)], "t");
        assert!(matches!(found, FindsNoCluster(Waiting::OwnUrlTaken(_))), "{found:?}");
        let found = end(&cluster(&["a", "b", "a"]), &[("a", 1), ("b", 2)], "t");
        assert!(matches!(found, IsRefused(Waiting::Conflict { .. })), "{found:?}");
    }

    #[test]
    fn only_started_voters_can_take_a_member_back() {
        let can = |names: &[&str]| has_quorum_without(MemberId(1), &cluster(names));
        assert!(can(&["a", "b", "c"]) && can(&["a", "b", "c", "d", ""]));
        assert!(!can(&["a"]) && !can(&["a", "b"]) && !can(&["a", "b", ""]));
    }
}
