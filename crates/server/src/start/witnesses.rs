//! Asks the witnesses of a member that has data, and acts on what `node::start` makes of them.
//!
//! *Invariants.* Nothing here writes to the data directory, or changes the member's health. A
//! member exits only after it has counted every change of members that its log has committed.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base::MemberId;
use config::{Config, InitialCluster};
use discovery::survey::{self, ask_all};
use net::Url;
use node::start::{
    Answer, Data, Decision, Directory, History, Phase, Report, Settings, Stamps, Survey, decide,
};
use storage::disk::{Disk, Real};
use store::Member;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use worker::bootstrap::{read_identity, read_members, replay_members};

use crate::features::overview_state::reports::Reports;
use crate::requests::api::Api;
use crate::settings::data_dir;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::StartError;
use crate::start::startup;

/// How long a member waits for the listed members before it opens its directory, and how often it
/// asks them afterwards, in election timeouts.
const ROUND_TIMEOUTS: u32 = 5;

/// The number of surveys per election timeout during that wait.
const SURVEYS_PER_TIMEOUT: u32 = 5;

/// How often a running member looks at its callers and its backup.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of a member with data. As in etcd, it starts with any list.
pub(super) fn settings(config: &Config) -> Settings {
    let listed = InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
    let mut settings = survey::settings(config, &listed);
    let advertised = config.initial_advertise_peer_urls.iter().map(Url::to_string);
    settings.members.entry(config.name.clone()).or_insert_with(|| advertised.collect());
    settings
}

/// Decides before the directory is opened, so that a refusal leaves it unchanged. Returns whether
/// most listed members are in its cluster.
pub(super) async fn before_opening(
    config: &Config,
    client: &peer::Client,
) -> Result<bool, StartError> {
    let (directory, settings) = (data_dir::of(config), settings(config));
    let Some(identity) = read_identity(&Real, &directory) else { return Ok(false) };
    // Opening the directory reports a damaged file.
    let stamps = worker::stamps::read(&Real, &directory).ok();
    let stamps = stamps.map(|record| Stamps::resume(identity.member, record));
    let data_with = |members: Vec<Member>| Data {
        path: config.data_dir.clone(),
        member: identity.member,
        history: History {
            founding: stamps.as_ref().map(|stamps| stamps.founding(&members)),
            ..History::of_cluster(identity.cluster)
        },
        members,
        phase: Phase::Asking,
    };
    let (disk, files): (Arc<dyn Disk>, _) = (Arc::new(Real), startup::files(config));
    let stored = data_with(read_members(&Real, &directory, &files));
    // The log is read only to confirm a refusal. If the member runs, `follow` decides again.
    let replayed = LazyLock::new(|| data_with(replay_members(&disk, &directory, &files)));
    let judge = |survey: &Survey| match decide(Directory::Data(&stored), &settings, survey) {
        Decision::Refuse(_) => decide(Directory::Data(&replayed), &settings, survey),
        decision => decision,
    };
    let is_known = |survey: &Survey| !matches!(judge(survey), Decision::Wait(_));
    let asking = async {
        loop {
            let urls = settings.urls().cloned().collect();
            match judge(&ask_all(client, urls, config.peer_dial_timeout(), is_known).await) {
                Decision::Wait(_) => sleep(settings.election_timeout / SURVEYS_PER_TIMEOUT).await,
                decision => return decision,
            }
        }
    };
    // The list may be outdated, so the member starts even if nobody answers.
    match timeout(settings.election_timeout * ROUND_TIMEOUTS, asking).await {
        Ok(Decision::Refuse(refusal)) => Err(Refusal::Witness(refusal).into()),
        decision => Ok(matches!(decision, Ok(Decision::Run { has_majority: true, .. }))),
    }
}

/// Decides for a voter with `--replica`, before it serves the first client.
pub(super) async fn before_serving(api: &Api, config: &Config) -> Result<(), StartError> {
    if !config.replica || api.member.is_learner() {
        return Ok(());
    }
    let settings = settings(config);
    review(api, config, &settings, ask(api, config, &settings).await).map(drop)
}

/// Repeats the decision for as long as the member runs, because a witness may appear at any time.
pub(super) async fn follow(api: Arc<Api>, config: Config, failed: mpsc::Sender<String>) {
    let settings = settings(&config);
    let (answered, mut answers) = watch::channel(Survey::default());
    let asking = async {
        loop {
            answered.send_replace(ask(&api, &config, &settings).await);
            sleep(settings.election_timeout * ROUND_TIMEOUTS).await;
        }
    };
    let reviewing = async {
        loop {
            let _unchanged = timeout(REVIEW_INTERVAL, answers.changed()).await;
            let survey = answers.borrow_and_update().clone();
            let status = api.member.status();
            let is_replaying = status.applied < status.committed && !status.is_damaged;
            match review(&api, &config, &settings, survey) {
                Ok(reports) => publish(&api, reports),
                Err(_) if is_replaying && !api.member.is_published() => {}
                Err(refusal) => return drop(failed.try_send(refusal.to_string())),
            }
        }
    };
    tokio::select! {
        () = asking => {}
        () = reviewing => {}
    }
}

/// Asks the listed peers and the other members. Once the member serves, it skips those to which it
/// has a raft connection, because that has passed the same comparison.
async fn ask(api: &Api, config: &Config, settings: &Settings) -> Survey {
    let (member, members) = (&api.member, api.store.members());
    let Some(transport) = member.transport() else { return Survey::default() };
    let all = settings.urls().chain(members.iter().flat_map(|it| &it.peer_urls));
    let mut urls = BTreeSet::from_iter(all.filter(|url| !settings.own_urls().contains(url)));
    for known in &members {
        let is_connected = member.is_published() && transport.is_streaming(known.id);
        if is_connected || known.id == member.id() {
            urls.retain(|url| !known.peer_urls.contains(url));
        }
    }
    let urls = urls.into_iter().cloned().collect();
    ask_all(&transport.client(), urls, config.peer_dial_timeout(), |_| false).await
}

fn review(
    api: &Api,
    config: &Config,
    settings: &Settings,
    answers: Survey,
) -> Result<Reports, StartError> {
    let member = &api.member;
    let data = Data {
        path: config.data_dir.clone(),
        member: member.id(),
        history: member.history(),
        members: api.store.members(),
        phase: if member.is_published() { Phase::Serving } else { Phase::Starting },
    };
    let backup = api.backup.as_ref().and_then(|backup| backup.archive());
    let is_backup_compared = backup.is_some();
    let mut survey = Survey { callers: member.callers(), backup, ..answers };
    survey.answers.retain(|_, answer| !is_about_to_exit(api, &data.history, answer));
    match decide(Directory::Data(&data), settings, &survey) {
        Decision::Refuse(refusal) => Err(Refusal::Witness(refusal).into()),
        Decision::Run { reports, .. } => Ok(Reports { found: reports, is_backup_compared }),
        _ => Ok(Reports::default()),
    }
}

/// Whether the answer is from a member that was removed before a fork, and has yet to be told.
fn is_about_to_exit(api: &Api, own: &History, answer: &Answer) -> bool {
    let Answer::Reached { membership: Some(found), .. } = answer else { return false };
    let shown = &found.testimony.history;
    shown.founding.as_ref().is_some_and(|it| api.store.is_removed(MemberId(it.member)))
        && own.has_forked_after(shown)
}

/// Logs the reports that are new or have ended, and keeps the present ones for `doctor`.
fn publish(api: &Api, latest: Reports) {
    let reports = latest.found.clone();
    let before = std::mem::replace(&mut *api.reports.lock(), latest).found;
    let lacks = |all: &[Report], one: &Report| {
        !all.iter().any(|it| (it.witness, &it.subject) == (one.witness, &one.subject))
    };
    for report in reports.iter().filter(|it| lacks(&before, it)) {
        logging::warn("a witness knows another history than this member's")
            .field("witness", report.witness.name())
            .field("finding", &report.finding)
            .field("remedy", &report.remedy)
            .emit();
    }
    for report in before.iter().filter(|it| lacks(&reports, it)) {
        logging::info("a witness no longer shows another history")
            .field("witness", report.witness.name())
            .field("subject", &report.subject)
            .emit();
    }
}
