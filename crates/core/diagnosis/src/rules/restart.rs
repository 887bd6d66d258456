//! Checks what works now, but would fail at the next restart of a member.

use crate::check::Severity::{Advice, Critical, Warning};
use crate::check::Verdict::Passed;
use crate::check::{NotChecked, Outcome, Problem, fail, pass_if_all};
use crate::record::compare;
use crate::remedy::{IN_THE_FILE, Remedy};
use crate::settings::{FORCE_NEW_CLUSTER, HAS_PEER_CLIENT_CERT, VERIFIES_PEERS};
use crate::text::{names, safe};
use crate::{Observed, PeerCertificate, Summary};

/// A running member does not miss the files that it has already opened or read.
pub(super) fn files(cluster: &Summary) -> Outcome {
    let obstacles = |member: &Observed| {
        member.answer()?;
        let missing = match member.is_quorate() {
            true => "it has not reported on its files",
            false => "etcd does not report on its files",
        };
        Ok(member.readings().next_start.as_ref().ok_or(missing)?.obstacles.join(" "))
    };
    let affected = cluster.select(&|it| obstacles(it).is_ok_and(|text| !text.is_empty()));
    if affected.is_empty() {
        return pass_if_all(cluster, obstacles);
    }
    let summary =
        format!("Files that {} would need to start again are unusable.", names(&affected));
    let describe = |it: &&Observed| Some(format!("{}: {}", it.name(), safe(&obstacles(it).ok()?)));
    let remedy = Remedy::new(
        "Stop no member yet: a running process may have the only copy. Put back certificates, keys \
         and permissions, but no data files.",
    );
    let remedy = remedy
        .save(cluster)
        .restore(
            "While the others form a quorum, replace a member with unusable data files (see \
         docs/tasks/membership.md). Otherwise stop the clients, save again, and restore that \
         snapshot.",
        )
        .done();
    fail(Critical, "next-start", summary, affected.iter().filter_map(describe), remedy)
}

/// Open connections outlast a change of certificates, names or firewalls. A Quorate member tries a
/// new connection when it is asked. etcd cannot be asked, so its certificate is examined instead.
pub(super) fn connections(cluster: &Summary) -> Outcome {
    let (mut evidence, mut targets) = (Vec::new(), Vec::new());
    for to in cluster.answering() {
        let known = evidence.len();
        for from in &cluster.members {
            let attempt = to.new_connections.get(&from.id());
            if let Some(failed) = attempt.filter(|it| !it.error.is_empty() && !it.has_timed_out) {
                let (from, to, error) = (from.name(), to.name(), safe(&failed.error));
                evidence.push(format!("{from} cannot connect to {to}: {error}"));
            }
        }
        let describe = |flaw| format!("The peer certificate of {} {flaw}.", to.name());
        evidence.extend(flaw(cluster, to).map(describe));
        targets.extend((evidence.len() > known).then_some(to));
    }
    let doubts = doubts(cluster);
    let (severity, summary) = match (&evidence[..], &doubts[..]) {
        ([], []) => return pass_if_all(cluster, |it| require_attempts(cluster, it)),
        ([], _) => (Advice, "The peer certificates need settings that etcd does not show."),
        _ => (Warning, "New peer connections fail, so a member that restarts may not rejoin."),
    };
    evidence.extend(doubts);
    let mut remedy = Remedy::new(
        "Before you restart a working member, check that each peer URL leads to its member, and \
         that no firewall drops new connections. A member with HTTP_PROXY or HTTPS_PROXY needs its \
         peers in NO_PROXY.",
    );
    if cluster.members.iter().any(Observed::uses_tls) {
        let step = "A peer certificate needs the purposes serverAuth and clientAuth, the host of \
                    its peer URL, the address that its member connects from, its own key, and a CA \
                    that all members trust. Members load a replaced certificate without a \
                    restart, but etcd loads CAs only when it starts.";
        remedy = remedy.everywhere(cluster, step, []);
    }
    Problem::new(severity, "peer-connection", summary, evidence, remedy).about(&targets).into()
}

/// What is right or wrong depending on files and variables that etcd does not show.
fn doubts(cluster: &Summary) -> Vec<String> {
    fn certificate(member: &Observed) -> Option<&PeerCertificate> {
        member.peer_port.as_ref()?.certificate.as_ref()
    }
    let only_serving = cluster.select(&|it| {
        certificate(it).is_some_and(|it| !it.is_for_clients)
            && it.setting(VERIFIES_PEERS).is_ok()
            && it.setting(HAS_PEER_CLIENT_CERT).is_err()
    });
    let purposes = only_serving.iter().map(|it| {
        format!(
            "The peer certificate of {} lacks the purpose clientAuth. It cannot open connections \
             unless ETCD_PEER_CLIENT_CERT_FILE is set.",
            it.name()
        )
    });
    let authorities = compare(cluster, |it| Some(certificate(it)?.authority.clone()));
    purposes
        .chain(authorities.map(|all| format!("All members must trust each CA: {all}.")))
        .collect()
}

/// Why the certificate that a peer port presents cannot work.
fn flaw(cluster: &Summary, member: &Observed) -> Option<&'static str> {
    let port = member.peer_port.as_ref()?;
    // etcd reads its files in each handshake, and sends this alert if that fails.
    let error = port.error.as_deref().unwrap_or("").to_lowercase().replace(' ', "");
    if error.contains("internalerror") {
        return Some("cannot be loaded: a file is missing, or the key does not match");
    }
    let certificate = port.certificate.as_ref()?;
    let flaws = [
        (!certificate.is_for_servers, "lacks the purpose serverAuth"),
        (certificate.names_host == Some(false), "does not name the host of its peer URL"),
        (certificate.not_before > cluster.now.as_secs().cast_signed(), "is not valid yet"),
    ];
    flaws.into_iter().find(|(applies, _)| *applies).map(|(_, flaw)| flaw)
}

/// Fails unless `from` has opened a new connection to every running member.
fn require_attempts(cluster: &Summary, from: &Observed) -> Result<(), NotChecked> {
    from.answer()?;
    if !from.is_quorate() {
        let port = from.peer_port()?;
        let seen = match (&port.error, &port.certificate) {
            (Some(error), _) => format!(", and its peer URL fails from here: {}", safe(error)),
            (_, Some(it)) if !it.is_for_clients => format!(
                ", and needs --{HAS_PEER_CLIENT_CERT} because its certificate lacks clientAuth"
            ),
            _ => String::new(),
        };
        return Err(NotChecked(format!("etcd cannot be asked to open one{seen}")));
    }
    for to in cluster.answering().iter().filter(|it| it.id() != from.id()) {
        let attempt = to.new_connections.get(&from.id());
        if attempt.ok_or("it has reported no attempt")?.has_timed_out {
            return Err(NotChecked(format!("its attempt to reach {} has timed out", to.name())));
        }
    }
    Ok(())
}

pub(super) fn force_flag(_: &Summary, member: &Observed) -> Outcome {
    if member.setting(FORCE_NEW_CLUSTER)? != "true" {
        return Ok(Passed);
    }
    let summary = format!("{} still runs with --{FORCE_NEW_CLUSTER}.", member.name());
    let risk = "Quorate 2.0 ignores it at the next start, but etcd and older releases drop all \
                other members.";
    let remedy = Remedy::new(&format!("Remove the flag, and then restart it. {IN_THE_FILE}"));
    fail(Warning, "force-flag", summary, [risk.to_owned()], remedy)
}

pub(super) fn restore_flag(cluster: &Summary) -> Outcome {
    let members = cluster.select(&|it| it.metrics().number("quorate_restore_flag_set") > Some(0.0));
    if members.is_empty() {
        return pass_if_all(cluster, Observed::page);
    }
    let summary = format!("--restore-from is still set on {}.", names(&members));
    let risk = "With it, a member that loses its disk cannot rejoin, and the old data returns if \
                all disks are lost.";
    let step = "Once all members are healthy, remove the restore settings and restart one member \
                at a time. In the Helm chart, clear restore.from and keep restore.id.";
    let remedy = Remedy::default().everywhere(cluster, step, []);
    fail(Warning, "restore-flag", summary, [risk.to_owned()], remedy)
}
