//! Checks the quorum, and each member's presence and progress.

use std::time::Duration;

use super::history::OTHER_HISTORY;
use super::network::is_connected;
use crate::check::Severity::{Advice, Critical, Warning};
use crate::check::Verdict::Passed;
use crate::check::{NotChecked, Outcome, Problem, fail, pass_if_all};
use crate::incident::GONE;
use crate::metrics::STARTED;
use crate::remedy::{IN_THE_FILE, JOIN_SETTINGS, Majority, Remedy};
use crate::text::{age, names, safe};
use crate::{Condition, Observed, Silence, Summary};

/// This many changes in this time are too many. `etcdHighNumberOfLeaderChanges` agrees.
const LEADER_CHANGES: f64 = 4.0;
const LEADER_CHANGES_SECONDS: f64 = 900.0;

const ASK_LOCALLY: &str = "If it runs Quorate and has no quorum, ask it on its own machine: \
    \"quorate ctl --endpoints unix:DATA-DIR/member/local.sock doctor\". \"endpoint status\" and \
    \"snapshot save --consistency s\" work there too.";

pub(super) fn quorum(cluster: &Summary) -> Outcome {
    let answering = cluster.select(&|it| it.status.is_some() && !it.is_learner()).len();
    let is_stranded = |it: &Observed| it.is_silent || (it.status.is_some() && !it.has_leader());
    let summary = match answering {
        _ if cluster.has_committed() => return Ok(Passed),
        _ if cluster.has_quorum => return Err("a leader is known, but no write was tested".into()),
        1.. => "The cluster has no quorum, so writes and linearizable reads fail.",
        0 if cluster.members.iter().any(is_stranded) => "The cluster probably has no quorum.",
        // Closed ports may only mean wrong endpoints.
        0 => return Err("no voter answers".into()),
    };
    let (quorum, voters) = (cluster.quorum(), cluster.voters);
    let mut evidence = Vec::new();
    if cluster.require_list().is_ok() {
        evidence.push(format!("Writes need {quorum} of {voters} voters. Answering: {answering}."));
    }
    for member in &cluster.members {
        let cause = member.silence().map(|it| format!(" ({})", it.name())).unwrap_or_default();
        evidence.push(format!("{}: {}{cause}", member.name(), cluster.condition(member).name()));
    }
    if cluster.require_list().is_ok() && answering == voters {
        let step = "All voters run, so keep their data. Check the peer network (addresses, \
                    certificates, lost packets, and the MTU, which affects only large packets), \
                    and then the disks.";
        return fail(Critical, "no-quorum", summary, evidence, Remedy::new(step));
    }
    let mut step = "Start or reconnect a majority of the voters.".to_owned();
    if cluster.require_list().is_err() || voters - answering >= quorum {
        step += " Check from another member's machine too: only this side may be cut off.";
    }
    let mut remedy = Remedy::new(&step);
    if cluster.members.iter().any(Observed::is_replica) {
        remedy = remedy.step(
            "If the replicas are a standby site and the voters' site is lost, stop here: follow \
             \"Fail over\" in the manual, which fences the old voters first.",
        );
    }
    let remedy = remedy
        .last_resort(
            "Continue only if a majority is lost for good. A login needs a quorum, but a Quorate \
             member also serves a snapshot on member/local.sock in its data directory.",
        )
        .save(cluster)
        .restore(
            "The directories may have later writes. Stop all members, and save those with \
             \"quorate utl rescue DIR... --snapshot-file FILE\". Use that file, unless a snapshot \
             or a backup is newer.",
        );
    fail(Critical, "no-quorum", summary, evidence, remedy.done())
}

pub(super) fn absent(cluster: &Summary, member: &Observed) -> Outcome {
    match cluster.condition(member) {
        Condition::Unstarted | Condition::Unreachable | Condition::Unknown
            if is_refused(cluster, member) =>
        {
            return refused(member);
        }
        Condition::Unstarted => return unstarted(cluster, member),
        Condition::Unreachable | Condition::Unknown => {}
        _ => return Ok(Passed),
    }
    let (name, silence) = (member.name(), member.silence());
    let is_down = matches!(silence, Some(Silence::Refused | Silence::NoRoute | Silence::NoAddress));
    // A connection that has broken may still count as open for some seconds.
    let has_failed = |peer: &Observed| {
        member.new_connections.get(&peer.id()).is_some_and(|it| !it.error.is_empty())
    };
    let hearing = cluster.select(&|it| is_connected(it.metrics(), member) && !has_failed(it));
    if is_down && !hearing.is_empty() {
        return out_of_reach(member, &hearing);
    }
    let problem = match silence {
        _ if member.is_reachable => "does not report its state",
        Some(Silence::Waiting) if !cluster.has_quorum => "is probably waiting for a quorum",
        Some(Silence::Tls) => "is unreachable because of a TLS error",
        _ => "is unreachable",
    };
    let is_peer_port = member.has_failed_on_peer_port();
    let (meaning, step) = silence.map(|it| it.explain(is_peer_port)).unzip();
    let mut evidence = vec![safe(member.error().unwrap_or("It did not answer."))];
    evidence.extend(meaning.map(str::to_owned));
    let url = evidence[0].split_once(": ").map(|it| it.0).filter(|it| !it.contains(' '));
    // Any other error says more than its meaning does.
    let cause = match (url, meaning) {
        (Some(url), Some(meaning)) if is_down => format!("{url}: {meaning}"),
        (None, Some(meaning)) if is_down => meaning.to_owned(),
        (_, Some(meaning)) => format!("{meaning} The error: {}", evidence[0]),
        (_, None) => evidence[0].clone(),
    };
    let connected = cluster.select(&|it| is_connected(it.metrics(), member));
    if !connected.is_empty() {
        evidence.push(format!("It still has a peer connection to {}.", names(&connected)));
    }
    let port = if is_peer_port { "peer" } else { "client" };
    let unknown =
        format!("Start it. If it runs, check the route to its {port} URL, and the TLS flags.");
    let mut remedy = Remedy::new(step.unwrap_or(&unknown));
    if member.is_silent {
        remedy = remedy.step(ASK_LOCALLY);
    }
    // A member that runs, or is out of reach only from here, has not lost its data.
    let is_gone = is_down && connected.is_empty() && !member.is_reachable;
    if is_gone && let Some(majority) = Majority::without(cluster, member, Observed::has_metrics) {
        let saved = remedy.last_resort("Continue only if its data is lost.").save(cluster);
        remedy = saved.replace(&majority, false);
    }
    let found =
        Problem::new(Warning, "unreachable", format!("{name} {problem}."), evidence, remedy);
    Problem { cause, topic: if is_down { GONE } else { found.topic }, ..found }.into()
}

fn out_of_reach(member: &Observed, hearing: &[&Observed]) -> Outcome {
    let summary = format!("{} is unreachable from here, but its peers hear it.", member.name());
    let evidence =
        format!("{}. It has a peer connection to {}.", safe(&member.error), names(hearing));
    let step = match member.has_failed_on_peer_port() {
        true => "Check the route and the firewall between this member and its peer URL.",
        false => {
            "Add an address that leads to it to --endpoints, or check from another machine. If \
             clients fail too, correct its --advertise-client-urls or --listen-client-urls."
        }
    };
    // Trouble between the members is not its cause.
    let found = Problem::new(Warning, "unreachable", summary, [evidence], Remedy::new(step));
    Problem { topic: "out-of-reach", ..found }.into()
}

/// Whether another member reports another history at a peer URL of `member`.
fn is_refused(cluster: &Summary, member: &Observed) -> bool {
    let reports =
        cluster.members.iter().flat_map(|it| &it.readings().reports).filter(|it| !it.is_advice);
    let mut urls = reports.flat_map(|it| it.subject.split(','));
    urls.any(|url| member.member().peer_ur_ls.iter().any(|own| own == url))
}

fn refused(member: &Observed) -> Outcome {
    let (name, urls) = (member.name(), safe(&member.member().peer_ur_ls.join(", ")));
    let summary = format!("{name} is missing, because a member of another history has its place.");
    let evidence = vec![format!("That member runs at {urls}, and the others refuse it.")];
    let remedy = Remedy::new(
        "Keep its data directory, which may have data that the other members lack. Replace it \
         only after you have decided which side has the right data.",
    );
    fail(Warning, OTHER_HISTORY, summary, evidence, remedy)
}

fn unstarted(cluster: &Summary, member: &Observed) -> Outcome {
    let (name, urls) = (member.name(), safe(&member.member().peer_ur_ls.join(", ")));
    let (summary, step) = match member.member().name.is_empty() {
        true => (
            "was added but has never started",
            format!(
                "Start it. {JOIN_SETTINGS} It cannot join with the data directory of a removed \
                 member: move such a directory aside first, and keep it."
            ),
        ),
        false => (
            "is in --initial-cluster, but has never joined",
            "Start it. If it runs, read its log: its peer certificate, its cluster token, its \
             --initial-cluster or its restored data may differ. Keep its data directory, which \
             may have data that the other members lack."
                .to_owned(),
        ),
    };
    let mut remedy = Remedy::new(&step);
    if let Some(majority) = Majority::without(cluster, member, |_| true) {
        remedy = remedy.cancel_addition(cluster, &majority);
    }
    let mut evidence = vec![format!("It has the peer URL {urls}, and no client URL.")];
    let errors = member.new_connections.values().map(|it| &it.error);
    let mut errors = errors.chain(member.peer_port.iter().flat_map(|it| &it.error));
    evidence.extend(errors.find(|it| !it.is_empty()).map(|it| safe(it)));
    evidence.extend(why_unstarted(cluster, member).map(str::to_owned));
    fail(Warning, "unstarted", format!("Member {name} {summary}."), evidence, remedy)
}

fn why_unstarted(cluster: &Summary, member: &Observed) -> Option<&'static str> {
    let port = |url: &String| url.rsplit_once(':')?.1.parse::<u16>().ok();
    let clients = cluster.members.iter().flat_map(|it| &it.member().client_ur_ls);
    let clients = Vec::from_iter(clients.filter_map(port));
    if member.member().peer_ur_ls.iter().filter_map(port).any(|it| clients.contains(&it)) {
        return Some(
            "Other members use that port as their client port. If it is not its peer port, \
             correct the URL with \"member update\".",
        );
    }
    let answers = member.new_connections.values().any(|it| it.error.is_empty())
        || member.peer_port().is_ok_and(|it| it.error.is_none());
    answers.then_some(
        "Its peer port answers. Unless it is just joining, it runs as another cluster, as after a \
         start with --initial-cluster-state new or on an old data directory. Or the URL leads to \
         another member.",
    )
}

/// The clients probably have the same endpoints as the caller.
pub(super) fn unlisted(cluster: &Summary) -> Outcome {
    let all = &cluster.inspection.unidentified;
    let silent = Vec::from_iter(all.iter().filter(|it| Silence::of_error(it).is_some()));
    if silent.is_empty() {
        return Err(NotChecked(safe(&all.join("; "))));
    }
    let summary = "A given endpoint does not answer, and is not in the member list.";
    let remedy = Remedy::new(
        "If its member was removed, it cannot start on its old data: add it as a new member (see \
         docs/tasks/membership.md). Otherwise correct the endpoints, also those of your clients.",
    );
    fail(Warning, "unlisted-endpoint", summary, silent.into_iter().map(|it| safe(it)), remedy)
}

/// etcd's JSON gateway connects to its own member, with the server's certificate.
pub(super) fn gateway(_: &Summary, member: &Observed) -> Outcome {
    if member.is_quorate()
        || member.has_client_purpose.ok_or("it has presented no certificate")?
        || member.setting("client-cert-auth")? != "true"
    {
        return Ok(Passed);
    }
    let summary = format!("The JSON gateway of {} may reject all requests.", member.name());
    let cause = "Its server certificate lacks the purpose clientAuth. gRPC is not affected.";
    let remedy = Remedy::new("Add that purpose, unless the member has a --client-cert-file.");
    fail(Advice, "json-gateway", summary, [cause.to_owned()], remedy)
}

pub(super) fn behind(cluster: &Summary, member: &Observed) -> Outcome {
    member.answer()?;
    let (kind, problem) = match (cluster.condition(member), member.error()) {
        _ if !cluster.has_quorum => return Err("there is no quorum".into()),
        (Condition::NoLeader, _) => ("no-leader", "has no leader"),
        (Condition::NotServing, Some(_)) if cluster.lag(member) == Some(0) => {
            ("lag", "has not completed a test request")
        }
        (Condition::NotServing, _) => ("lag", "does not keep up with the leader"),
        (_, Some(error)) => return Err(NotChecked(safe(error))),
        _ if member.is_tested => return Ok(Passed),
        _ => return member.pages().map(|_| Passed),
    };
    let lag = cluster.lag(member).unwrap_or(0);
    let mut evidence = vec![format!("Committed entries that it has not applied: {lag}.")];
    evidence.extend(member.error().map(safe));
    if member.metrics().number("etcd_disk_defrag_inflight") > Some(0.0) {
        evidence.push("It is defragmenting its database.".to_owned());
    }
    let remedy = Remedy::new(
        "If it has just started, let it catch up. Otherwise give it more network bandwidth, disk \
         speed or CPU time, and read its log. A slow login needs a longer --command-timeout.",
    );
    fail(Warning, kind, format!("{} {problem}.", member.name()), evidence, remedy)
}

pub(super) fn leader_changes(cluster: &Summary) -> Outcome {
    const SEEN: &str = "etcd_server_leader_changes_seen_total";
    // The counter has no times, so only its mean rate and its latest increase are known.
    let frequent = |member: &Observed| {
        let changes = member.number(SEEN)? - 1.0;
        let uptime = cluster.now.as_secs_f64() - member.number(STARTED)?;
        let is_frequent = changes * LEADER_CHANGES_SECONDS >= LEADER_CHANGES * uptime;
        let is_recent = member.increase(SEEN).is_ok_and(|it| it > 0.0);
        let latest = if is_recent { ", the latest just now" } else { "" };
        let uptime = age(Duration::try_from_secs_f64(uptime).map_err(|_| "its clock is ahead")?);
        Ok((changes >= LEADER_CHANGES && (is_frequent || is_recent))
            .then(|| format!("{} has seen {changes} changes in {uptime}{latest}.", member.name())))
    };
    let evidence: Vec<_> = cluster.members.iter().flat_map(frequent).flatten().collect();
    // A member with a bad link also counts each time that it finds the same leader again.
    if evidence.len() <= cluster.select(&Observed::has_metrics).len() / 2 {
        return pass_if_all(cluster, frequent);
    }
    let step = format!(
        "Unless planned restarts or transfers were the cause, look for slow disks, lost packets \
         and a lack of CPU time. If you cannot remove the cause, restart one member at a time \
         with a higher --election-timeout. {IN_THE_FILE}"
    );
    let remedy = Remedy::default().everywhere(cluster, &step, []);
    fail(Warning, "leader-changes", "The leader changes often.", evidence, remedy)
}

pub(super) fn count(cluster: &Summary) -> Outcome {
    cluster.require_list()?;
    let (voters, quorum) = (cluster.voters, cluster.quorum());
    let summary = match voters {
        1 => "The cluster has one voter only, so it stops when that member does.".to_owned(),
        2.. if voters.is_multiple_of(2) => {
            format!("{voters} voters tolerate no more failures than {}.", voters - 1)
        }
        _ => return Ok(Passed),
    };
    let mut evidence = vec![format!("The quorum is {quorum} of {voters}.")];
    let mut remedy = Remedy::new("For production, run three or five voters on separate machines.");
    for learner in cluster.select(&|it| !it.serves_clients()) {
        let (name, id) = (learner.name(), learner.id());
        evidence.push(format!("{name} is a learner, and has not been promoted."));
        remedy =
            remedy.step(&format!("If {name} is meant to vote, use \"member promote {id:x}\"."));
    }
    fail(Advice, "voters", summary, evidence, remedy)
}
