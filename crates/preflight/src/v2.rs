//! Checks the v2 API of a cluster before 3.6. A single v2 write to an etcd member stops all Quorate
//! members, so no member may serve that API while the two share a cluster.

use std::io;

use base::MemberId;
use ctl::Connection;
use net::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::certificates::http_dialer;
use crate::procedure::{FIRST_WITHOUT_V2, Observed, Procedure};
use crate::report::{Report, Topic};
use crate::settings::Settings;

const TURN_OFF: &str = "Restart each etcd member with --enable-v2=false before you replace the \
                        first one. To keep the v2 API, see \"v2 keys\" in the migration guide.";

/// Reports the members that serve the v2 API. `is_assumed_off` is `--assume-v2-off`.
pub(crate) async fn check(
    observed: &Observed,
    settings: Option<&Settings>,
    connection: &Connection,
    is_assumed_off: bool,
    report: &mut Report,
) {
    if observed.version().is_none_or(|version| version >= FIRST_WITHOUT_V2) {
        return;
    }
    if observed.own.is_none() {
        let message = "the cluster may have v2 keys, which only a data directory shows";
        report.unchecked(Topic::V2, message, "Run this command on a member, with its directory.");
    }
    let leaves_others = settings.is_some_and(|it| it.config.force_new_cluster);
    if report.procedure != Some(Procedure::InPlace) || observed.members.len() < 2 || leaves_others {
        return;
    }
    let danger = "a v2 write to an etcd member stops all Quorate members";
    if settings.is_some_and(|it| it.config.enable_v2) {
        report.blocked(Topic::V2, format!("--enable-v2 is set; {danger}"), TURN_OFF);
    }
    let may_serve = |id: &MemberId| match observed.running.get(id) {
        Some(release) => *release < FIRST_WITHOUT_V2,
        None => Some(*id) != observed.own,
    };
    for id in observed.members.iter().copied().filter(may_serve) {
        let urls = observed.client_urls.get(&id).map_or(&[][..], Vec::as_slice);
        match serves_v2(urls, connection).await {
            Ok(false) => {}
            Ok(true) => {
                let message = format!("member {id} serves the v2 API; {danger}");
                report.blocked(Topic::V2, message, TURN_OFF);
            }
            Err(_) if is_assumed_off => {
                report.info(Topic::V2, format!("member {id} is assumed not to serve the v2 API"));
            }
            Err(why) => {
                let remedy = "Add --endpoints, --cacert, --cert and --key. Or make sure that no \
                              etcd member has --enable-v2, and add --assume-v2-off.";
                let message = format!("member {id} may serve the v2 API: {why}");
                report.unchecked(Topic::V2, message, remedy);
            }
        }
    }
}

/// The answer of the first of a member's client URLs that gives one.
async fn serves_v2(urls: &[Url], connection: &Connection) -> Result<bool, String> {
    let mut failure = "it has no client URL of its own".to_owned();
    for url in urls {
        let asked = tokio::time::timeout(connection.command_timeout, status(url, connection));
        failure = match asked.await {
            Ok(Ok(code)) => match code.as_str() {
                "404" => return Ok(false),
                // The v2 API has its own users, and may refuse a guest.
                "200" | "401" => return Ok(true),
                _ => format!("{url}: unexpected HTTP status {code}"),
            },
            Ok(Err(error)) => format!("{url}: {error}"),
            Err(_) => format!("{url}: the request timed out"),
        };
    }
    Err(failure)
}

/// The status code of `GET /v2/keys`, which a member answers without its log.
async fn status(url: &Url, connection: &Connection) -> io::Result<String> {
    let tls = &connection.tls;
    let dialer = url.scheme().is_tls().then(|| http_dialer(tls)).transpose();
    let dialer = dialer.map_err(io::Error::other)?;
    let name = Some(tls.server_name.as_str()).filter(|name| !name.is_empty());
    let mut stream = net::connect(dialer.as_ref(), url, name).await?;
    let host = if url.scheme().is_unix() { "localhost" } else { url.authority() };
    let request = format!("GET /v2/keys HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await?;
    let code = start.strip_prefix(b"HTTP/1.1 ").or_else(|| start.strip_prefix(b"HTTP/1.0 "));
    let code = code.ok_or_else(|| io::Error::other("the response is not HTTP/1"))?;
    Ok(code.escape_ascii().to_string())
}
