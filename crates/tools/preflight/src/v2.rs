//! Checks the v2 API of a cluster before 3.6. A single v2 write to an etcd member stops all Quorate
//! members, so no member may serve that API while the two share a cluster. Its old keys and log
//! entries restrict the procedure too. In later clusters, a leftover setting must not turn it on.

use std::io;

use base::MemberId;
use ctl::Connection;
use net::{Dialled, Url, http1};

use crate::directory::Member;
use crate::procedure::Observed;
use crate::release::FIRST_WITHOUT_V2;
use crate::report::{Procedure, Report, Topic};
use crate::settings::Settings;

const TURN_OFF: &str = "Restart each etcd member with --enable-v2=false before you replace the \
                        first one. To keep the v2 API, see \"v2 keys\" in the migration guide.";

/// Reports a variable or file key that turns the v2 API on in Quorate, but not in this etcd.
pub(crate) async fn check_leftover_setting(
    settings: &Settings,
    observed: &Observed,
    connection: &Connection,
    report: &mut Report,
) {
    if !settings.config.enable_v2 || settings.has_v2_flag || observed.is_own_quorate {
        return;
    }
    let urls = observed.own.and_then(|own| observed.client_urls.get(&own));
    if serves_v2(urls.map_or(&[][..], Vec::as_slice), connection).await == Ok(true) {
        return;
    }
    let message = "etcd 3.6 and later ignore ETCD_ENABLE_V2 and the file key enable-v2, but \
                   Quorate would serve the v2 API, which by default lets everybody write";
    let remedy = "Remove it, and restart etcd. To get the v2 API, set it after the migration.";
    match observed.version() {
        Some(version) if version < FIRST_WITHOUT_V2 => {}
        Some(_) => report.blocked(Topic::V2, message, remedy),
        None => report.warning(Topic::V2, message, remedy),
    }
}

/// Reports what the v2 keys and the old v2 writes of `member` mean for the procedure.
pub(crate) fn check_data(
    member: &Member,
    observed: &Observed,
    settings: Option<&Settings>,
    report: &mut Report,
) {
    if observed.version().is_none_or(|version| version >= FIRST_WITHOUT_V2) {
        return;
    }
    if member.drops_v2_keys && !settings.is_some_and(|it| it.config.force_new_cluster) {
        check_dropped_keys(member.id, observed, report);
    }
    if member.has_v2_writes && report.procedure == Some(Procedure::InPlace) {
        let message = "the log has an old v2 write, on which a new Quorate member would exit";
        let remedy = "Migrate in place, not by replacement. Add members only once all members run \
                      Quorate.";
        report.warning(Topic::V2, message, remedy);
    }
}

/// The other members still have the keys that `own` drops, and send them with every snapshot.
fn check_dropped_keys(own: MemberId, observed: &Observed, report: &mut Report) {
    for id in observed.members.iter().filter(|id| **id != own) {
        let release = observed.running.get(id);
        if release.is_some_and(|release| *release >= FIRST_WITHOUT_V2) {
            continue;
        }
        if report.procedure == Some(Procedure::InPlace) {
            report.procedure = Some(Procedure::AllStopped);
        }
        if release.is_some() || observed.not_asked.contains(id) {
            let message = "other members may run etcd 3.5 or older with the v2 keys, and Quorate \
                           refuses their snapshots even with --v2-deprecation";
            let remedy = "Delete the keys through the v2 API. Or stop all members, and check again \
                          without --endpoints and with ETCDCTL_ENDPOINTS unset.";
            report.blocked(Topic::V2, message, remedy);
        } else {
            let message = format!("member {id} must not return as etcd with the v2 keys");
            report.warning(Topic::V2, message, "Start Quorate in the same way on all members.");
        }
    }
}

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
                let mut remedy = "Make sure that no etcd member has --enable-v2, and add \
                                  --assume-v2-off."
                    .to_owned();
                if connection.endpoints.is_empty() {
                    remedy.push_str(" Or add --endpoints, --cacert, --cert and --key.");
                }
                let message = format!("member {id} may serve the v2 API: {why}");
                report.unchecked(Topic::V2, message, &remedy);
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
            Ok(Ok(code)) => match code {
                404 => return Ok(false),
                // The v2 API has its own users, and may refuse a guest.
                200 | 401 => return Ok(true),
                _ => format!("{url}: unexpected HTTP status {code}"),
            },
            Ok(Err(error)) => format!("{url}: {error}"),
            Err(_) => format!("{url}: the request timed out"),
        };
    }
    Err(failure)
}

/// The status code of `GET /v2/keys`, which a member answers without its log.
async fn status(url: &Url, connection: &Connection) -> io::Result<u16> {
    let dialer = url.scheme().is_tls().then(|| connection.tls.http1_dialer()).transpose();
    let stream = net::connect(dialer.map_err(io::Error::other)?.as_ref(), url, None).await?;
    let opened = http1::Connection::open(Dialled { stream, forwarder: None }, url).await;
    let response = opened.map_err(io::Error::other)?.send(http1::get("/v2/keys")).await;
    Ok(response.map_err(|error| io::Error::other(http1::reason(&error)))?.status().as_u16())
}
