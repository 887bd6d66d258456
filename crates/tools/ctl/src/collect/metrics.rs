//! Fetches a member's `/metrics`, which need neither a login nor a quorum.
//!
//! *Invariants.* Metrics count for the member whose ID they have, whichever URL has served them.

use std::io;
use std::time::Duration;

use diagnosis::Observed;
use diagnosis::state::{self, answering_id};
use futures_util::future::select_ok;
use net::http1::{self, Connection, FullResponse};
use platform::clock::since_epoch;
use proto::quorate::v1::{MemberState, OverviewRequest, Readings, Setting};
use rpc::{Target, TlsOptions};
use tokio::time::timeout;

use super::certificates;
use crate::client::Client;
use crate::global::Settings;

/// The size limit of the response.
const PAGE_BYTES_MAX: u64 = 64 << 20;

/// The state of the member whose metrics the endpoint serves within `time_max`.
pub(super) async fn fetch(
    tls: &TlsOptions,
    endpoint: &str,
    time_max: Duration,
) -> Option<MemberState> {
    let all = timeout(time_max, fetch_all(tls, endpoint)).await.ok()?.ok()?;
    Some(state::of(all)).filter(|it| it.status.is_some())
}

/// The state of member `id`, from the metrics at its `endpoint` or one of `--metrics-endpoints`.
pub(super) async fn find(
    settings: &Settings,
    endpoint: &str,
    id: u64,
    time_max: Duration,
) -> Option<MemberState> {
    let urls = settings.metrics_endpoints.iter().map(String::as_str).chain([endpoint]);
    let own = async |url| {
        fetch(&settings.tls, url, time_max)
            .await
            .filter(|it| answering_id(it) == Some(id))
            .ok_or(())
    };
    Some(select_ok(urls.map(|url| Box::pin(own(url)))).await.ok()?.0)
}

/// The states that a Quorate member serves over gRPC, after a login: its own, and what it has
/// learned on the peer ports of the others.
pub(super) async fn overview(client: &Client) -> Option<(MemberState, Vec<MemberState>)> {
    let overview = client.send(&rpc::explorer::OVERVIEW, &OverviewRequest {}).await.ok()?;
    let (id, mut all) = (overview.header?.member_id, overview.members);
    let mut own = all.swap_remove(all.iter().position(|it| answering_id(it) == Some(id))?);
    // The overview has no offset from this machine's clock.
    own.readings.as_mut()?.clock = None;
    Some((own, all))
}

/// The member's own state in its [`overview`], if that arrives within `time_max`.
pub(super) async fn from_overview(client: &Client, time_max: Duration) -> Option<MemberState> {
    Some(timeout(time_max, overview(client)).await.ok()??.0)
}

/// Whether the member at `endpoint` knows a leader. `None` if it serves no metrics in time.
pub(super) async fn has_leader(
    tls: &TlsOptions,
    endpoint: &str,
    time_max: Duration,
) -> Option<bool> {
    let state = fetch(tls, endpoint, time_max).await?;
    Some(Observed { state, ..Observed::default() }.has_leader())
}

/// The target for HTTP/1.1 requests to an endpoint.
pub(super) fn target(tls: &TlsOptions, endpoint: &str) -> Option<Target> {
    let dialer = match tls.dialer(&[endpoint.to_owned()]).ok()? {
        Some(_) => Some(tls.http1_dialer().ok()?),
        None => None,
    };
    Some(Target::new(endpoint, dialer))
}

/// Returns the response, and when the server's certificate expires.
async fn get(
    tls: &TlsOptions,
    endpoint: &str,
    path: &'static str,
) -> io::Result<(FullResponse, i64)> {
    let invalid = || io::Error::from(io::ErrorKind::InvalidInput);
    let target = target(tls, endpoint).ok_or_else(invalid)?;
    let stream = target.connect().await?;
    let expires_at = certificates::expiry(&stream);
    let (dialled, url) =
        (net::Dialled { stream, forwarder: None }, target.url().ok_or_else(invalid)?);
    let mut connection = Connection::open(dialled, url).await.map_err(io::Error::other)?;
    let response = connection.request(http1::get(path), PAGE_BYTES_MAX).await;
    Ok((response.map_err(io::Error::other)?, expires_at))
}

/// Fetches all metrics. The caller sets the timeout.
pub(crate) async fn fetch_all(tls: &TlsOptions, endpoint: &str) -> io::Result<Readings> {
    let sent = since_epoch();
    let (response, certificate_expires_at) = get(tls, endpoint, "/metrics").await?;
    Ok(Readings {
        clock: state::clock_offset(response.header("date"), sent, since_epoch()),
        metrics: response.text(),
        certificate_expires_at,
        endpoint: endpoint.to_owned(),
        ..Readings::default()
    })
}

/// The settings on the command line of the etcd member `id`. The caller sets the timeout.
pub(super) async fn etcd_settings(
    tls: &TlsOptions,
    endpoint: &str,
    id: u64,
) -> Option<Vec<Setting>> {
    let (response, _) = get(tls, endpoint, "/debug/vars").await.ok()?;
    let vars: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
    (vars["raft.status"]["id"] == format!("{id:x}"))
        .then(|| diagnosis::settings::of_debug_vars(&vars))
}
