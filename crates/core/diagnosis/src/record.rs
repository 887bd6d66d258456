//! The record of each endpoint, and the comparison of records.
//!
//! *Invariants.* Lag is never a difference. Revisions only grow along the log, so a member differs
//! only if it has a lower revision at a later log position. Contents are compared at one revision.

use std::collections::BTreeMap;

use proto::etcdserverpb::Member;
use proto::quorate::v1::Trouble;
use serde_json::{Value, json};

use crate::check::{NotChecked, group};
use crate::metrics::Page;
use crate::settings::{self, CLIENT_URLS, PEER_URLS};
use crate::text::{names, safe};
use crate::{Observed, Silence, Summary, state};

const APPLIED: &str = "etcd_server_proposals_applied_total";
const COMMITTED: &str = "etcd_server_proposals_committed_total";
const AUTH_REVISION: &str = "etcd_debugging_auth_revision";

/// The metrics that depend only on the log position, with their meanings.
const REVISIONS: [(&str, &str); 3] = [
    ("etcd_debugging_mvcc_current_revision", "revision"),
    ("etcd_debugging_mvcc_compact_revision", "compaction revision"),
    (AUTH_REVISION, "revision of users and roles"),
];

/// Lists the members' values if they are not all equal. Unknown values are left out.
pub(crate) fn compare(
    cluster: &Summary,
    value: impl Fn(&Observed) -> Option<String>,
) -> Option<String> {
    let groups = group(cluster.members.iter().filter_map(|it| Some((value(it)?, it))));
    let describe = |(value, all): &(String, Vec<_>)| format!("{} on {}", safe(value), names(all));
    (groups.len() > 1).then(|| Vec::from_iter(groups.iter().map(describe)).join("; "))
}

/// A reading of `a` and one of `b`, such that `a` had applied at least the entries of `b`. Without
/// them, [`missed_changes`] finds nothing.
pub(crate) fn ordered_readings<'a>(
    a: &'a Observed,
    b: &'a Observed,
) -> Result<(Page<'a>, Page<'a>), NotChecked> {
    if let Some(recheck) = a.recheck.as_ref().filter(|it| !it.metrics.is_empty()) {
        return Ok((Page(&recheck.metrics), b.metrics()));
    }
    // A page is not read atomically, so the positions come from the readings around these two.
    match a.pages()?.0.number(APPLIED).zip(b.metrics().number(COMMITTED)) {
        Some((applied, committed)) if applied >= committed && committed > 0.0 => {
            Ok((a.metrics(), b.earlier()))
        }
        _ => Err("it was not read at the same log position as the other members".into()),
    }
}

/// A sentence for each revision in which `a` is behind `b` for another reason than lag.
pub(crate) fn missed_changes(a: &Observed, b: &Observed) -> Vec<String> {
    let Ok((later, earlier)) = ordered_readings(a, b) else { return Vec::new() };
    let describe = |(metric, what)| {
        let (own, other) = (later.number(metric)?.max(0.0), earlier.number(metric)?);
        (own < other).then(|| {
            let (a, b) = (a.name(), b.name());
            format!("{a} has applied the log of {b}, but its {what} is {own} instead of {other}.")
        })
    };
    REVISIONS.into_iter().filter_map(describe).collect()
}

/// Whether the data of two members is known to differ.
pub(crate) fn data_differs(a: &Observed, b: &Observed) -> bool {
    let contents_differ = a.contents().ok().zip(b.contents().ok()).is_some_and(|(a, b)| {
        a.revision != b.revision
            || a.compare(b) == base::Comparison::Different
            || a.keys.zip(b.keys).is_some_and(|(a, b)| a != b)
    });
    contents_differ || !missed_changes(a, b).is_empty() || !missed_changes(b, a).is_empty()
}

/// The member's list, if it was the same before and after all members were asked for theirs.
pub(crate) fn stable_list(member: &Observed) -> Result<&[Member], NotChecked> {
    member.answer()?;
    match member.confirmed.as_ref().zip(member.recheck.as_ref()) {
        Some((first, second)) if *first == second.members => Ok(first),
        Some(_) => Err("its member list has changed during the check".into()),
        None if member.is_tested => Err("it has not confirmed a quorum".into()),
        None => Err("run \"quorate ctl doctor\" with the role root".into()),
    }
}

/// A member list in a form in which equal lists are equal.
pub(crate) fn describe_list(list: &[Member]) -> String {
    let mut entries = Vec::from_iter(list.iter().map(|it| {
        let role = if it.is_learner { " learner" } else { "" };
        format!("{:x}={}{role}", it.id, sorted(it.peer_ur_ls.iter().map(String::as_str)))
    }));
    entries.sort();
    format!("[{}]", entries.join(" "))
}

/// URLs in order, separated by commas.
pub(crate) fn sorted<'a>(urls: impl Iterator<Item = &'a str>) -> String {
    let mut urls = Vec::from_iter(urls.map(str::trim));
    urls.sort_unstable();
    urls.join(",")
}

/// The known settings that should be equal, by name.
pub(crate) fn shared_settings(member: &Observed) -> BTreeMap<&str, String> {
    let reported =
        member.readings().settings.iter().filter(|it| !settings::OWN.contains(&&*it.name));
    let mut all = BTreeMap::from_iter(reported.map(|it| (&*it.name, it.value.clone())));
    all.extend(member.quota().map(|quota| (settings::QUOTA, quota.to_string())));
    let gates = member.metrics().series("etcd_server_feature_enabled", "name");
    let gate = gates.iter().find(|(name, _)| *name == "LeaseCheckpoint");
    all.extend(gate.map(|(_, value)| (settings::CHECKPOINTS, (*value > 0.0).to_string())));
    all
}

/// The product, and the version of etcd that the member reports.
pub(crate) fn release(member: &Observed) -> Option<String> {
    let product = match member.quorate_version.as_str() {
        _ if !member.is_quorate() => "etcd".to_owned(),
        state::UNKNOWN_RELEASE => "Quorate, as etcd".to_owned(),
        own => format!("Quorate {own}, as etcd"),
    };
    Some(format!("{product} {}", member.status.as_ref()?.version))
}

pub(crate) fn key_count(member: &Observed) -> Option<i64> {
    let gauge = || Some(member.metrics().number("etcd_debugging_mvcc_keys_total")? as i64);
    member.contents().ok().and_then(|it| it.keys).or_else(gauge)
}

/// A sentence about the data of a member that has answered.
pub(crate) fn holdings(member: &Observed) -> String {
    let keys = key_count(member).map_or("unknown".to_owned(), |count| count.to_string());
    format!("{} holds revision {} (keys: {keys}).", member.name(), member.revision())
}

/// The differences that need no action by themselves.
pub(crate) fn harmless_differences(cluster: &Summary) -> Vec<String> {
    let priority = compare(cluster, |it| it.priority().map(str::to_owned));
    let role =
        |it: &Observed| Some(if it.is_learner() { cluster.role(it) } else { "voter" }.into());
    let reported =
        |it: &Observed| release(it).filter(|_| it.quorate_version != state::UNKNOWN_RELEASE);
    let all = [
        ("Release", compare(cluster, reported)),
        ("Role", compare(cluster, role)),
        ("--leader-priority", priority),
    ];
    all.into_iter().filter_map(|(name, values)| Some(format!("{name}: {}", values?))).collect()
}

/// A member's record of recent trouble, with every line.
fn trouble(trouble: &Trouble) -> Value {
    let seconds = |millis: i64| millis as f64 / 1e3;
    let lines = trouble.lines.iter().map(|it| {
        json!({
            "message": it.message,
            "level": if it.is_error { "error" } else { "warn" },
            "count": it.count,
            "firstSecondsAgo": seconds(it.first_age_ms),
            "lastSecondsAgo": seconds(it.last_age_ms),
            "fields": Value::from_iter(it.fields.iter().map(|it| (&*it.name, &*it.value))),
        })
    });
    let syncs = trouble.syncs.iter().map(|it| {
        json!({
            "file": if it.is_database { "database" } else { "wal" },
            "seconds": seconds(it.duration_ms),
            "secondsAgo": seconds(it.age_ms),
            "count": it.count,
        })
    });
    json!({ "lines": Value::from_iter(lines), "slowSyncs": Value::from_iter(syncs) })
}

/// The records of all endpoints. Unknown values are `null`.
pub fn json(cluster: &Summary) -> Value {
    let hex = |id: u64| (id != 0).then(|| format!("{id:x}"));
    let record = |it: &Observed| {
        let urls = |name| it.setting(name).ok().map(|urls| Vec::from_iter(urls.split(',')));
        let listed = it.member();
        json!({
            "endpoint": it.endpoint,
            "name": listed.name,
            "id": hex(it.id()),
            "clusterId": it.cluster_id().and_then(hex),
            "memberList": it.confirmed.as_deref().map(describe_list),
            "peerUrls": { "registered": listed.peer_ur_ls, "configured": urls(PEER_URLS) },
            "clientUrls": { "registered": listed.client_ur_ls, "configured": urls(CLIENT_URLS) },
            "release": release(it),
            "revision": it.status.as_ref().map(|_| it.revision()),
            "compactRevision": it.compact_revision(),
            "authRevision": it.metrics().number(AUTH_REVISION).map(|it| it as u64),
            "keys": key_count(it),
            "settings": shared_settings(it),
            "silence": it.silence().map(Silence::name),
            "trouble": state::trouble(it).map(trouble),
        })
    };
    cluster.members.iter().chain(&cluster.inspection.strangers).map(record).collect()
}
