//! Asks the members for their state, on behalf of `ctl`, `preflight` and `quorate console`.
//!
//! ```text
//!  lists ─► probe ─► records ─┬─► recheck, strangers ─► Summary    cluster status
//!                             │                          └─► hashes    doctor, preflight
//!                             └─► overview                              quorate console
//! ```
//!
//! *Invariants.* No request changes data, and every request has a deadline. A member that does not
//! answer changes only its own record. An answer counts for the member whose ID it has.
//!
//! *Absent.* Judgments, which `diagnosis` makes.

mod certificates;
pub(crate) mod hashes;
mod lists;
pub(crate) mod metrics;
mod overview;
pub(crate) mod peer_ports;
pub(crate) mod probe;
mod records;
mod strangers;
pub(crate) mod timeouts;

use std::collections::BTreeSet;

use cli::failure::{self, Outcome};
use diagnosis::{Inspection, Summary};
use futures_util::future::join_all;
use platform::clock::since_epoch;
use proto::Rejected;
use rpc::status::OUTDATED_TOKEN;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::global::Settings;

/// The reason for a measurement that has missed the deadline.
pub(crate) const TOO_SLOW: &str = "no result in time; raise --command-timeout";

/// The collector for tools other than `ctl`. Its futures need a [`tokio::task::LocalSet`].
pub struct Collector(pub(crate) Settings);

impl Collector {
    /// Tests all members and reads their hashes. Fails if no endpoint gives the member list, and
    /// does not wait for endpoints that reject the connection.
    pub async fn survey_with_hashes(&self) -> Outcome<Summary> {
        let settings = &self.0;
        let obstacles = settings.endpoints.iter().map(|it| timeouts::obstacle(settings, it));
        if let Some(all) = join_all(obstacles).await.into_iter().collect::<Option<Vec<_>>>() {
            return Err(failure::fail(all.join("; ")));
        }
        let Summary { mut members, inspection, .. } = survey(settings).await?;
        let deadline = Instant::now() + settings.command_timeout * 2;
        let contents = hashes::read(settings, &members, false, deadline).await;
        members.iter_mut().zip(contents).for_each(|(member, it)| member.contents = Some(it));
        Ok(Summary::of(members, inspection, since_epoch()))
    }

    /// Whether an error of a member's record says that the caller lacks a login or a permission.
    pub fn is_denial(error: &str) -> bool {
        let texts =
            [Rejected::UserEmpty.text(), "permission denied", "invalid user ID or password"];
        texts.iter().chain(&OUTDATED_TOKEN).any(|text| error.ends_with(text))
    }
}

/// Removes passwords from the URLs. They have no effect, but would be printed.
pub(crate) fn without_user_info(mut settings: Settings) -> Settings {
    for endpoint in settings.endpoints.iter_mut().chain(&mut settings.metrics_endpoints) {
        if let Some((scheme @ ("http" | "https"), rest)) = endpoint.split_once("://")
            && let Some((_, address)) = rest.rsplit_once('@')
        {
            *endpoint = format!("{scheme}://{address}");
        }
    }
    settings
}

/// Finds and probes all members. Fails if no endpoint gives the member list.
pub(crate) async fn survey(settings: &Settings) -> Outcome<Summary> {
    let mut lists = lists::read(settings).await?;
    let began = Instant::now();
    let mut probed = records::collect(settings, &lists).await;
    let mut endpoints = BTreeSet::from_iter(settings.endpoints.iter().cloned());
    // The first list is outdated if it came from a member that is cut off from the others.
    if let Some(current) = probed.iter().filter_map(|it| it.confirmed.clone()).max_by_key(Vec::len)
        && !probe::has_same_members(&current, &probed)
    {
        endpoints.extend(probed.iter().filter_map(|it| it.endpoint.clone()));
        lists.members = current;
        probed = records::collect(settings, &lists).await;
    }
    let deadline = records::deadline(settings, began);
    let (rechecks, found) = tokio::join!(
        records::recheck(settings, &probed, deadline),
        strangers::find(settings, &probed, endpoints, deadline),
    );
    probed.iter_mut().zip(rechecks).for_each(|(member, recheck)| member.recheck = recheck);
    let (certificates, changing_cas) =
        (certificates::own(&settings.tls), certificates::changing(&settings.tls));
    let inspection = Inspection { changing_cas, certificates, ..found };
    Ok(Summary::of(probed, inspection, since_epoch()))
}

/// Probes all members or, if their list is unknown, the given endpoints.
pub(crate) async fn survey_or_endpoints(settings: &Settings) -> Summary {
    // These start at once, because the request for the list may use up the time.
    let mut given = JoinSet::new();
    let Settings { endpoints, metrics_endpoints, .. } = settings;
    for endpoint in if metrics_endpoints.is_empty() { endpoints } else { metrics_endpoints } {
        given.spawn_local(probe::without_login(settings.clone(), endpoint.clone()));
    }
    let list_error = match survey(settings).await {
        Ok(summary) => return summary,
        Err(failure) => Some(failure.reason().to_owned()),
    };
    let mut members = given.join_all().await;
    let mut seen = BTreeSet::new();
    members.retain(|it| it.status.is_none() || seen.insert(it.id()));
    let certificates = certificates::own(&settings.tls);
    Summary::of(
        members,
        Inspection { list_error, certificates, ..Inspection::default() },
        since_epoch(),
    )
}
