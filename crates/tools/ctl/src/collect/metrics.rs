//! Fetches a member's `/metrics`, which need neither a login nor a quorum.
//!
//! *Invariants.* Metrics count for the member whose ID they have, whichever URL has served them.

use std::io;
use std::time::Duration;

use diagnosis::metrics::{self, Page};
use net::http1::{self, Connection, FullResponse};
use platform::clock::since_epoch;
use proto::quorate::v1::{MemberState, OverviewRequest, Readings, Setting};
use rpc::{Target, TlsOptions};
use tokio::task::JoinSet;

use super::certificates;
use crate::client::Client;
use crate::global::Settings;

/// The size limit of the response.
const PAGE_BYTES_MAX: u64 = 64 << 20;

/// What one request for the metrics has shown of a member.
#[derive(Debug)]
pub(super) struct MemberMetrics {
    /// The ID of the member that has answered.
    pub(super) id: u64,
    /// The selected metrics, the member's clock and its certificate.
    pub(super) readings: Readings,
}

impl MemberMetrics {
    /// `None` if the endpoint does not serve a member's metrics within `time_max`.
    pub(super) async fn fetch(
        tls: &TlsOptions,
        endpoint: &str,
        time_max: Duration,
    ) -> Option<Self> {
        let all = tokio::time::timeout(time_max, fetch_all(tls, endpoint)).await.ok()?.ok()?;
        let page = metrics::select(&all.metrics);
        Some(Self { id: metrics::member_id(&page)?, readings: Readings { metrics: page.0, ..all } })
    }

    /// The metrics of member `id`, from its `endpoint` or from one of `--metrics-endpoints`.
    pub(super) async fn find(
        settings: &Settings,
        endpoint: &str,
        id: u64,
        time_max: Duration,
    ) -> Option<Self> {
        let mut tasks = JoinSet::new();
        for url in settings.metrics_endpoints.iter().cloned().chain([endpoint.to_owned()]) {
            let tls = settings.tls.clone();
            tasks.spawn_local(async move { Self::fetch(&tls, &url, time_max).await });
        }
        while let Some(result) = tasks.join_next().await {
            if let Some(found) = result.ok().flatten().filter(|it| it.id == id) {
                return Some(found);
            }
        }
        None
    }

    /// The readings that a Quorate member also serves over gRPC, after a login.
    pub(super) async fn from_overview(client: &Client, time_max: Duration) -> Option<Self> {
        let overview = client.send(&rpc::explorer::OVERVIEW, &OverviewRequest {});
        let overview = tokio::time::timeout(time_max, overview).await.ok()?.ok()?;
        let id = overview.header?.member_id;
        let own = overview.members.into_iter().find(|it| is_state_of(it, id))?;
        // The overview has no offset from this machine's clock.
        Some(Self { id, readings: Readings { clock: None, ..own.readings? } })
    }

    /// The selected metrics.
    pub(super) fn page(&self) -> Page {
        Page(self.readings.metrics.clone())
    }

    /// Whether the member knows a leader.
    pub(super) fn has_leader(&self) -> bool {
        self.page().number("etcd_server_has_leader") > Some(0.0)
    }
}

/// Goes by the status, because a member that has not joined yet is in no member list.
pub(super) fn is_state_of(state: &MemberState, id: u64) -> bool {
    state.status.as_ref().and_then(|it| it.header).is_some_and(|it| it.member_id == id)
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
        clock: diagnosis::clock_offset(response.header("date"), sent, since_epoch()),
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
