//! Asks the witnesses of a member that has data, and acts on what `node::start` makes of them.
//!
//! *Invariants.* Nothing here changes the health of a member that serves, or stops it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, InitialCluster};
use discovery::survey::{self, ask_all};
use net::Url;
use node::start::{Data, Report, SILENCE_TIMEOUTS, Settings, Survey};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::features::overview_state::reports::Reports;
use crate::requests::api::Api;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::StartError;

/// How long a member waits for a silent witness, and how often a running member asks the listed
/// ones, in election timeouts.
pub(super) const ROUND_TIMEOUTS: u32 = 5;

/// How often a running member looks at its callers and its backup.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of a member. As in etcd, one with data starts with any list.
pub(super) fn settings(config: &Config) -> Settings {
    let listed = InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
    let mut settings = survey::settings(config, &listed);
    let advertised = config.initial_advertise_peer_urls.iter().map(Url::to_string);
    settings.members.entry(config.name.clone()).or_insert_with(|| advertised.collect());
    settings
}

/// Makes the checks between a member's first quorum and its first client.
pub(super) async fn before_serving(api: &Api, config: &Config) -> Result<(), StartError> {
    let settings = settings(config);
    if api.member.was_superseded() {
        // A supervisor would otherwise make it serve for a moment after each restart.
        logging::info("waiting for a call from the cluster that has superseded this member").emit();
        sleep(settings.election_timeout * SILENCE_TIMEOUTS).await;
        api.member.end_supersession();
    }
    let data = data(api);
    if data.is_voter_as_replica(&settings) {
        let survey = ask(api, config, &settings).await;
        data.check_replica(&settings, &survey).map_err(Refusal::Witness)?;
    }
    Ok(())
}

/// Reports other histories for as long as the member runs, because one may appear at any time.
pub(super) async fn follow(api: Arc<Api>, config: Config) {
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
            let backup = api.backup.as_ref().and_then(|backup| backup.archive());
            let (callers, is_backup_compared) = (api.member.callers(), backup.is_some());
            let survey = Survey { callers, backup, ..answers.borrow_and_update().clone() };
            let found = data(&api).reports(&settings, &survey);
            publish(&api, Reports { found, is_backup_compared });
        }
    };
    tokio::select! {
        () = asking => {}
        () = reviewing => {}
    }
}

fn data(api: &Api) -> Data {
    let (members, removed) = (api.store.members(), api.store.removed_members());
    Data { member: api.member.id(), history: api.member.history(), members, removed }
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
