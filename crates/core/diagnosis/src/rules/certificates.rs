//! Checks when certificates expire.

use std::ops::Range;
use std::time::Duration;

use crate::check::Severity::{Critical, Warning};
use crate::check::{NotChecked, Outcome, Severity, fail, pass_if_all};
use crate::metrics::Sample;
use crate::remedy::Remedy;
use crate::text::{age, names, safe};
use crate::{Certificate, Observed, Summary};

const EXPIRY: &str = "quorate_certificate_expiry_timestamp_seconds";
const WARNING_TIME: &str = "quorate_certificate_expiry_warning_seconds";

/// The limits of the alerts on certificates.
const WARNING_SECONDS: i64 = 30 * 86_400;
const CRITICAL_SECONDS: i64 = 7 * 86_400;

pub(super) fn expired(cluster: &Summary) -> Outcome {
    let summary = "A certificate has expired, so new connections that need it fail.";
    let due = due(cluster, cluster.now, &(i64::MIN..0));
    conclude(cluster, (Critical, "certificate-expired"), summary, &due)
}

pub(super) fn expiring(cluster: &Summary) -> Outcome {
    let due = due(cluster, cluster.now, &(0..WARNING_SECONDS));
    let is_urgent = due.iter().any(|(left, _)| *left < CRITICAL_SECONDS);
    let severity = if is_urgent { Critical } else { Warning };
    conclude(cluster, (severity, "certificate-expiry"), "A certificate expires soon.", &due)
}

/// Fails unless all certificate files of the member are known.
fn files(member: &Observed) -> Result<(), NotChecked> {
    if !member.uses_tls() || !member.page()?.samples(EXPIRY).is_empty() {
        return Ok(());
    }
    let seen: Vec<_> = member.certificates.iter().map(|it| it.place.as_str()).collect();
    let seen = if seen.is_empty() { "none".to_owned() } else { seen.join(", ") };
    Err(NotChecked(format!(
        "its files are not in the metrics, so run \"quorate cert list\" there; seen in \
         handshakes: {seen}"
    )))
}

/// Only handshakes show who still uses an old CA, and they do not show the clients.
pub(super) fn old_authorities(cluster: &Summary) -> Outcome {
    let cas = cluster.inspection.changing_cas.split_last();
    let is_replaced = |authority: &str| {
        let name = authority.split(" (key ").next();
        cas.is_some_and(|(_, old)| old.iter().any(|it| Some(it.as_str()) == name))
    };
    // A certificate of the new CA would be rejected wherever only the old one is trusted.
    let distrusting = cluster.select(&|member| {
        let all = member.metrics().samples(EXPIRY);
        let trusted = || all.iter().filter(|it| it.label("kind") == "ca");
        let has_new = |file: &str| {
            trusted().any(|it| {
                it.label("file") == file && cas.is_some_and(|(new, _)| it.label("subject") == new)
            })
        };
        trusted().any(|it| is_replaced(it.label("subject")) && !has_new(it.label("file")))
    });
    if !distrusting.is_empty() {
        let who = names(&distrusting);
        let summary = format!("The CA is being replaced, but the new one is not trusted on {who}.");
        let evidence = format!("The CA files of {who} have only the old CA.");
        let step =
            format!("Copy ca.crt to {who} and to all clients, and check again. Renew nothing yet.");
        return fail(
            Warning,
            "old-ca",
            summary,
            [evidence],
            Remedy::default().everywhere(cluster, &step, []),
        );
    }
    let users = cluster.select(&|it| {
        let mut peer = it.peer_port.iter().flat_map(|port| &port.certificate);
        is_replaced(&it.authority) || peer.any(|certificate| is_replaced(&certificate.authority))
    });
    let mut evidence = Vec::from_iter(
        users.iter().map(|it| format!("{} presents a certificate of the old CA.", it.name())),
    );
    for member in &cluster.members {
        for old in loaded(member, cluster.now).0 {
            let left = old.expires_at.saturating_sub(cluster.now.as_secs().cast_signed());
            evidence.push(format!("{}: {} of {}.", when(left), safe(&old.place), member.name()));
        }
    }
    if evidence.is_empty() {
        return pass_if_all(cluster, files);
    }
    let summary = match names(&users).as_str() {
        "" => "An expired or expiring CA is still listed beside a newer one.".to_owned(),
        users => format!("The CA is being replaced, and the old one is still in use on {users}."),
    };
    let step = "Make sure that all members and clients trust the new CA; etcd and most clients \
                need a restart for that. Then run \"quorate cert renew\", and copy the files. \
                Only then remove the old CA, with \"quorate cert remove-old-ca\" or an editor.";
    fail(Warning, "old-ca", summary, evidence, Remedy::default().everywhere(cluster, step, []))
}

/// The certificates that a Quorate member reports: the expired or expiring CAs whose file also has
/// a lasting one, and all others. A short-lived certificate counts only once it is overdue.
fn loaded(member: &Observed, now: Duration) -> (Vec<Certificate>, Vec<Certificate>) {
    let all = member.metrics().samples(EXPIRY);
    let is_ca = |it: &Sample<'_>| it.label("kind") == "ca";
    let lasts = |it: &Sample<'_>| it.value - now.as_secs_f64() >= WARNING_SECONDS as f64;
    let (mut old, mut others) = (Vec::new(), Vec::new());
    let warning_times = member.metrics().samples(WARNING_TIME);
    let is_on_schedule = |sample: &Sample<'_>| {
        let short = warning_times.iter().filter(|it| it.value < WARNING_SECONDS as f64);
        let mut own = short.filter(|it| it.labels == sample.labels);
        own.any(|it| sample.value - now.as_secs_f64() >= it.value)
    };
    for sample in all.iter().filter(|it| !is_on_schedule(it)) {
        let file = sample.label("file");
        let has_successor = all.iter().any(|it| is_ca(it) && lasts(it) && it.label("file") == file);
        let is_old = is_ca(sample) && !lasts(sample) && has_successor;
        let list = if is_old { &mut old } else { &mut others };
        let place = format!("{file} ({})", sample.label("subject"));
        list.push(Certificate { place, expires_at: sample.value as i64, is_ca: is_ca(sample) });
    }
    (old, others)
}

fn when(seconds_left: i64) -> String {
    let time = age(Duration::from_secs(seconds_left.unsigned_abs()));
    if seconds_left < 0 { format!("Expired {time} ago") } else { format!("Expires in {time}") }
}

/// The certificates whose remaining seconds are in `range`, with these seconds, the least first.
fn due(cluster: &Summary, now: Duration, range: &Range<i64>) -> Vec<(i64, Certificate)> {
    let mut all = cluster.inspection.certificates.clone();
    for member in &cluster.members {
        let (_, mut own) = loaded(member, now);
        let mut presented = member.certificates.clone();
        presented.retain(|it| own.iter().all(|known| known.expires_at != it.expires_at));
        own.extend(presented);
        let named = |it: Certificate| Certificate {
            place: format!("{} of {}", it.place, member.name()),
            ..it
        };
        all.extend(own.into_iter().map(named));
    }
    all.sort_by_key(|it| it.expires_at);
    let left = |it: Certificate| (it.expires_at.saturating_sub(now.as_secs().cast_signed()), it);
    all.into_iter().map(left).filter(|(left, _)| range.contains(left)).collect()
}

fn conclude(
    cluster: &Summary,
    (severity, kind): (Severity, &'static str),
    summary: &str,
    due: &[(i64, Certificate)],
) -> Outcome {
    if due.is_empty() {
        return pass_if_all(cluster, files);
    }
    let mut remedy = Remedy::default();
    if due.iter().any(|(_, it)| !it.is_ca) {
        remedy = remedy.step(
            "Renew it where the CA's key is, with \"quorate cert renew\" or the tool that issued \
             it, and replace the file. Members load it within seconds, without a restart.",
        );
    }
    if due.iter().any(|(_, it)| it.is_ca) {
        let step = "Replace the CA with \"quorate cert add-ca\", \"quorate cert renew\" \
                    and \"quorate cert remove-old-ca\". After each, copy the changed files to \
                    members and clients, and restart any etcd members.";
        remedy = remedy.everywhere(cluster, step, []);
    }
    let evidence = due.iter().map(|(left, it)| format!("{}: {}.", when(*left), safe(&it.place)));
    fail(severity, kind, summary, evidence, remedy)
}
