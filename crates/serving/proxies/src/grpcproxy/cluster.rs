//! Serves the member list, which lists proxies instead of members, and refreshes the endpoints.
//!
//! ```text
//!  --resolver-prefix: register (a key with a lease) ─► read and watched by all ─► MemberList
//!  --endpoints-auto-sync-interval: the cluster's own list ─► upstream
//! ```
//!
//! *Contract.* `cluster.go` and `register.go` of `server/proxy/grpcproxy` of etcd v3.7; keys and
//! values of `client/v3/naming/endpoints`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::key::prefix_end;
use bytes::Bytes;
use grpc::method::Method;
use grpc::{Status, wire};
use http::Response;
use proto::etcdserverpb as pb;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::body::Body;
use super::forward::{self, Call};
use super::namespace::{NamespacedRequest as _, NamespacedResponse as _};
use super::settings::Settings;
use super::watch::follow;
use super::{Proxy, upstream};

/// The pause before retrying to register this proxy or to read the registered proxies.
const PAUSE: Duration = Duration::from_secs(1);

/// How many times the registration lease is renewed within one TTL.
const RENEWALS: u32 = 3;

/// The timeout for fetching the cluster's member list, the same as in etcd's client.
const SYNC_MAX: Duration = Duration::from_secs(5);

/// The maximum number of registered proxies that the member list reports.
const PROXIES_MAX: usize = 10_000;

/// The JSON value of a proxy's registration key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Update {
    op: u8,
    addr: String,
    /// A JSON document with the proxy's host name, encoded as a string.
    #[serde(default)]
    metadata: String,
}

impl Update {
    fn of(name: String, addr: &str) -> Self {
        // Strings can always be serialized.
        let metadata = serde_json::to_string(&Meta { name }).unwrap_or_default();
        Self { op: 0, addr: addr.to_owned(), metadata }
    }

    fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Meta {
    name: String,
}

/// The registered proxies, indexed by their registration keys.
pub(super) type Registered = BTreeMap<Bytes, pb::Member>;

/// Serves `MemberList`. With an advertised address, it lists the proxies instead of the members.
pub(super) async fn list(proxy: &Proxy, call: Call) -> Result<Response<Body>, Status> {
    if proxy.advertised.is_empty() {
        return forward::passthrough(proxy, call).await;
    }
    let (_, message) = call.only_message().await?;
    let _any: pb::MemberListRequest = wire::decode(&message)?;
    let mut members: Vec<_> = proxy.registered.lock().values().cloned().collect();
    if members.is_empty() {
        members = vec![member(&platform::host_name(), &proxy.advertised)];
    }
    let response = pb::MemberListResponse { members, ..pb::MemberListResponse::default() };
    Ok(forward::unary_response(wire::frame(&response)))
}

fn member(name: &str, address: &str) -> pb::Member {
    let client_ur_ls = vec![address.to_owned()];
    pb::Member { name: name.to_owned(), client_ur_ls, ..pb::Member::default() }
}

/// Starts the background tasks for `--resolver-prefix` and `--endpoints-auto-sync-interval`.
pub(super) fn start(proxy: &Arc<Proxy>, settings: &Settings) {
    if !settings.resolver_prefix.is_empty() {
        let (prefix, ttl) = (settings.resolver_prefix.clone(), settings.resolver_ttl);
        net::spawn(stay_registered(Arc::clone(proxy), prefix.clone(), ttl));
        net::spawn(follow_registered(Arc::clone(proxy), prefix));
    }
    if !settings.endpoints_auto_sync_interval.is_zero() {
        let interval = settings.endpoints_auto_sync_interval;
        net::spawn(follow_cluster(Arc::clone(proxy), interval));
    }
}

async fn stay_registered(proxy: Arc<Proxy>, prefix: String, ttl: i64) {
    loop {
        match register(&proxy, &prefix, ttl).await {
            Ok(lease) => {
                logging::info("registered session with lease")
                    .field("addr", &proxy.advertised)
                    .field("lease-ttl", &ttl)
                    .emit();
                renew(&proxy, lease, ttl).await;
                logging::warn("session expired; possible network partition or server restart")
                    .emit();
                logging::warn("creating a new session to rejoin").emit();
            }
            Err(status) => {
                logging::warn("failed to create a session").field("error", &*status.message).emit();
            }
        }
        sleep(PAUSE).await;
    }
}

/// Writes this proxy's registration key, and returns the ID of the key's lease.
async fn register(proxy: &Proxy, prefix: &str, ttl: i64) -> Result<i64, Status> {
    let (upstream, headers) = (&proxy.upstream, upstream::headers());
    let grant = pb::LeaseGrantRequest { ttl, id: 0 };
    let granted: pb::LeaseGrantResponse =
        upstream.ask(Method::LeaseGrant, &headers, &grant).await?;
    let update = Update::of(platform::host_name(), &proxy.advertised);
    let mut put = pb::PutRequest {
        key: format!("{prefix}/{}", proxy.advertised).into(),
        value: update.text().into(),
        lease: granted.id,
        ..pb::PutRequest::default()
    };
    put.enter(&proxy.namespace)?;
    upstream.ask::<pb::PutResponse>(Method::Put, &headers, &put).await?;
    Ok(granted.id)
}

/// Keeps renewing a lease. Returns when it has expired, or renewals have failed for a whole TTL.
async fn renew(proxy: &Proxy, lease: i64, ttl: i64) {
    let lifetime = Duration::from_secs(u64::try_from(ttl).unwrap_or_default());
    let (headers, request) = (upstream::headers(), pb::LeaseKeepAliveRequest { id: lease });
    let mut renewed = Instant::now();
    while renewed.elapsed() < lifetime {
        sleep(lifetime / RENEWALS).await;
        let asked = Instant::now();
        // `LeaseKeepAlive` is a streaming method, but one request gets exactly one response.
        let response = proxy.upstream.ask(Method::LeaseKeepAlive, &headers, &request);
        match timeout(lifetime, response).await {
            Ok(Ok(pb::LeaseKeepAliveResponse { ttl: 1.., .. })) => renewed = asked,
            Ok(Ok(_)) => return,
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

/// Watches the registration keys and keeps `Proxy::registered` up to date.
async fn follow_registered(proxy: Arc<Proxy>, prefix: String) {
    loop {
        if let Err(status) = read_registered(&proxy, &prefix).await {
            logging::warn("failed to establish endpoint watch")
                .field("prefix", &prefix)
                .field("error", &*status.message)
                .emit();
        }
        sleep(PAUSE).await;
    }
}

async fn read_registered(proxy: &Arc<Proxy>, prefix: &str) -> Result<(), Status> {
    let prefix = format!("{prefix}/");
    let (key, range_end) = (Bytes::from(prefix.clone()), prefix_end(prefix.as_bytes()).into());
    let limit = i64::try_from(PROXIES_MAX).unwrap_or(i64::MAX);
    let mut read = pb::RangeRequest { key, range_end, limit, ..pb::RangeRequest::default() };
    read.enter(&proxy.namespace)?;
    let headers = upstream::headers();
    let mut found: pb::RangeResponse = proxy.upstream.ask(Method::Range, &headers, &read).await?;
    found.leave(&proxy.namespace);
    *proxy.registered.lock() = found.kvs.iter().filter_map(entry).collect();
    let next = found.header.unwrap_or_default().revision + 1;
    let mut watch = follow(proxy, read.key, read.range_end, next);
    while let Some(events) = watch.next().await? {
        let mut registered = proxy.registered.lock();
        for Event { r#type, kv, .. } in events {
            let Some(row) = kv else { continue };
            if r#type == EventType::Delete as i32 {
                registered.remove(&row.key);
            } else if registered.len() < PROXIES_MAX {
                registered.extend(entry(&row));
            }
        }
    }
    Ok(())
}

/// Parses a registration key into an entry of the member list.
fn entry(row: &KeyValue) -> Option<(Bytes, pb::Member)> {
    let update: Update = serde_json::from_slice(&row.value).ok()?;
    let name =
        serde_json::from_str::<Meta>(&update.metadata).map_or(String::new(), |meta| meta.name);
    Some((row.key.clone(), member(&name, &update.addr)))
}

/// Reads the member list of the cluster periodically.
async fn follow_cluster(proxy: Arc<Proxy>, interval: Duration) {
    loop {
        sleep(interval).await;
        let synced = timeout(SYNC_MAX, sync_endpoints(&proxy)).await;
        if let Err(reason) = synced.unwrap_or_else(|_| Err("context deadline exceeded".into())) {
            logging::warn("Auto sync endpoints failed.").field("error", &reason).emit();
        }
    }
}

/// Replaces the endpoints by the client URLs of the voting members, and logs what has changed.
async fn sync_endpoints(proxy: &Proxy) -> Result<(), String> {
    let (headers, request) = (upstream::headers(), pb::MemberListRequest::default());
    let response = proxy.upstream.ask(Method::MemberList, &headers, &request).await;
    let response: pb::MemberListResponse = response.map_err(|status| status.message)?;
    let members = response.members.into_iter();
    let voters = members.filter(|member| !member.name.is_empty() && !member.is_learner);
    let urls: Vec<_> = voters.flat_map(|member| member.client_ur_ls).collect();
    // Keep the current endpoints until some member has published its client URLs.
    if urls.is_empty() {
        return Ok(());
    }
    let changes = proxy.upstream.set_endpoints(&urls).map_err(|error| error.to_string())?;
    for endpoint in &changes.added {
        logging::info("auto-sync added an endpoint").field("endpoint", endpoint).emit();
    }
    for endpoint in &changes.removed {
        logging::info("auto-sync removed an endpoint").field("endpoint", endpoint).emit();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_of_a_proxy_is_etcds() {
        let row = |value: &'static str| KeyValue {
            key: "p/a:1".into(),
            value: value.into(),
            ..KeyValue::default()
        };
        let written = r#"{"Op":0,"Addr":"a:1","Metadata":"{\"name\":\"vm\"}"}"#;
        assert_eq!(entry(&row(written)), Some(("p/a:1".into(), member("vm", "a:1"))));
        assert_eq!(Update::of("vm".to_owned(), "a:1").text(), written);
        assert_eq!(entry(&row("nonsense")), None);
    }
}
