//! Asks the running cluster for its members, because the members' files may be outdated.
//!
//! *Invariants.* Only a server with a certificate of this CA is believed, so an endpoint of another
//! cluster gives no answer. The request changes nothing and needs no quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cli::command::Call;
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::{Flag, Kind};
use proto::etcdserverpb::{Member, MemberListRequest};
use rpc::{Pool, Target, TlsOptions};
use tokio::task::JoinSet;

use crate::directory::{CA_CERTIFICATE, Directory, MEMBER, USER};

pub(crate) const ENDPOINTS: Flag =
    Flag::new("endpoints", Kind::Words, "", "Ask only these client addresses for the members");
pub(crate) const OFFLINE: Flag =
    Flag::bool("offline", "Do not ask the cluster, and trust the members' files");

const TIMEOUT: Duration = Duration::from_secs(3);

/// The member list that one endpoint has sent.
pub(crate) struct Answer {
    pub(crate) endpoint: String,
    pub(crate) members: Vec<Member>,
}

/// Asks `--endpoints`, or else `ETCDCTL_ENDPOINTS` and the client URLs in the members' files.
/// Returns at least one answer, or the reason why there is none. `--endpoints` must answer.
pub(crate) async fn ask(
    call: &Call,
    directory: &Directory,
    in_files: &[String],
) -> Outcome<Result<Vec<Answer>, String>> {
    let given = call.values.words(ENDPOINTS.name);
    if call.values.bool(OFFLINE.name) {
        return match given {
            [] => Ok(Err("--offline is set".to_owned())),
            _ => Err(bad_args("both --offline and --endpoints are set; remove one")),
        };
    }
    let variable = std::env::var("ETCDCTL_ENDPOINTS").unwrap_or_default();
    let endpoints: BTreeSet<_> = match given {
        [] => variable.split(',').chain(in_files.iter().map(|it| &**it)).flat_map(https).collect(),
        _ => given.iter().flat_map(|it| https(it)).collect(),
    };
    let (tls, mut tasks) = (credentials(directory)?, JoinSet::new());
    for endpoint in endpoints {
        let tls = tls.clone();
        tasks.spawn_local(async move {
            match members(&tls, &endpoint).await {
                Ok(members) => Ok(Answer { endpoint, members }),
                Err(reason) => Err(format!("{endpoint}: {}", reason.escape_debug())),
            }
        });
    }
    let results = tasks.join_all().await;
    let cause = results.iter().filter_map(|result| result.as_ref().err()).min().cloned();
    let mut answers: Vec<_> = results.into_iter().flatten().collect();
    if !answers.is_empty() {
        answers.sort_by(|a, b| a.endpoint.cmp(&b.endpoint));
        return Ok(Ok(answers));
    }
    let cause = cause.unwrap_or_else(|| "no address uses https".to_owned());
    let reason = format!("no member has sent its list ({cause})");
    match given {
        [] => Ok(Err(reason)),
        _ => Err(fail(format!("{reason}; correct --endpoints, or use --offline instead"))),
    }
}

/// The endpoint as an https URL. `None` if it has another scheme.
fn https(endpoint: &str) -> Option<String> {
    let address = endpoint.trim();
    let address = address.strip_prefix("https://").unwrap_or(address).trim_end_matches('/');
    let is_address = !address.is_empty() && !address.contains('/') && !address.starts_with("unix:");
    is_address.then(|| format!("https://{address}"))
}

/// The certificate of root, or else that of a member. With authentication, the list needs a user.
fn credentials(directory: &Directory) -> Outcome<TlsOptions> {
    let mut holders = directory.holders(&[USER])?;
    holders.retain(|it| it.name == "root");
    holders.extend(directory.holders(&[MEMBER])?);
    let holder = holders.iter().find(|it| it.path.join(it.kind.key).exists());
    let files = holder.map(|it| [it.kind.certificate, it.kind.key].map(|name| it.path.join(name)));
    let [cert, key] = files.unwrap_or_default().map(|path| path.display().to_string());
    let cacert = directory.path.join(CA_CERTIFICATE).display().to_string();
    Ok(TlsOptions { cert, key, cacert, ..TlsOptions::default() })
}

async fn members(tls: &TlsOptions, endpoint: &str) -> Result<Vec<Member>, String> {
    let dialer = tls.dialer(&[endpoint.to_owned()]).map_err(|error| error.to_string())?;
    let target = Target::new(endpoint, dialer);
    let asked = async {
        // The pool would retry a closed port until the timeout, and hide the cause.
        drop(target.connect().await.map_err(|error| error.to_string())?);
        let pool = Pool::new(vec![target], &rpc::http2(None, TIMEOUT), TIMEOUT, |_, _| ());
        let (client, request) = (Arc::clone(&pool).client(), MemberListRequest::default());
        let list = client.unary(&rpc::cluster::MEMBER_LIST, &request).await;
        list.map_err(|status| status.message().to_owned())
    };
    let list = tokio::time::timeout(TIMEOUT, asked).await.map_err(|_| "no answer in time")??;
    // A gRPC proxy lists itself, without an ID.
    match list.members.iter().any(|it| it.id != 0) {
        true => Ok(list.members),
        false => Err("it lists no members".to_owned()),
    }
}
