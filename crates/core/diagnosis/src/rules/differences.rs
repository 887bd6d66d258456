//! Reports the fields of the members' records that differ, apart from the data.

use std::collections::{BTreeMap, BTreeSet};

use super::data::{CHOOSE, STOP_CLIENTS};
use super::network::is_cut;
use crate::action::Action;
use crate::check::Severity::{Advice, Critical, Warning};
use crate::check::Verdict::Passed;
use crate::check::{NotChecked, Outcome, Problem, fail, group, pass_if_all};
use crate::incident::OTHER_CAS;
use crate::record::{compare, describe_list, release, shared_settings, stable_list};
use crate::remedy::{IN_THE_FILE, Remedy};
use crate::settings::{CLIENT_CAS, EQUAL, Form, PEER_URLS, TOKEN_KEY, effect};
use crate::text::{names, safe};
use crate::{Observed, Summary};

/// The differing flags that a summary names.
const FLAGS_MAX: usize = 5;

pub(super) fn identity(cluster: &Summary) -> Outcome {
    let (splits, unidentified) = (cluster.splits(), &cluster.inspection.unidentified);
    if !splits.is_empty() {
        let summary = "The endpoints belong to different clusters, which do not share data.";
        let remedy =
            Remedy::new("If they are meant to be separate, correct --endpoints and stop here.");
        let remedy = remedy.step(STOP_CLIENTS).save(cluster).restore(CHOOSE).done();
        return fail(Critical, "several-clusters", summary, splits, remedy);
    }
    if !unidentified.is_empty() {
        return Err(NotChecked(safe(&unidentified.join("; "))));
    }
    pass_if_all(cluster, |it| {
        it.answer()?;
        Ok(it.cluster_id().ok_or("it has not reported its cluster ID")?)
    })
}

pub(super) fn member_lists(cluster: &Summary) -> Outcome {
    let Some(lists) = compare(cluster, |it| stable_list(it).ok().map(describe_list)) else {
        return pass_if_all(cluster, |it| match it.serves_clients() {
            true => stable_list(it),
            false => Err("a learner does not list members".into()),
        });
    };
    let summary = "The members disagree about who belongs to the cluster.";
    let remedy = Remedy::new(STOP_CLIENTS).save(cluster).restore("A restore gives all one list.");
    fail(Critical, "member-lists", summary, [format!("The list is {lists}.")], remedy.done())
}

pub(super) fn peer_urls(cluster: &Summary, member: &Observed) -> Outcome {
    cluster.require_list()?;
    member.setting(PEER_URLS)?;
    let Some(configured) = member.unregistered_peer_urls() else { return Ok(Passed) };
    let (registered, shown) = (safe(&member.member().peer_ur_ls.join(",")), safe(&configured));
    let summary = format!("The peer URL of {} differs from the registered one.", member.name());
    let evidence = [format!("The member list has {registered}, but --{PEER_URLS} is {shown}.")];
    // The flag has no effect after the first start, so it may be the outdated one of the two.
    let attempts = || member.new_connections.values();
    let has_moved = member.peer_port().is_ok_and(|it| it.has_moved)
        || attempts().any(|it| !it.error.is_empty())
        || cluster.members.iter().any(|it| is_cut(it, member));
    if !has_moved || attempts().any(|it| it.error.is_empty()) {
        let step = "Other members use the registered URL. If that is right, correct the flag. \
                    Otherwise register the new URL with \"member update\".";
        return fail(Advice, "peer-url", summary, evidence, Remedy::new(step));
    }
    if !cluster.has_quorum {
        let step = "\"member update\" needs a quorum, so first make a majority of the voters \
                    reachable at their registered URLs. If that is impossible, restore the \
                    cluster.";
        return fail(Critical, "peer-url", summary, evidence, Remedy::new(step));
    }
    let update = Action::UpdatePeerUrls(member.member(), &configured).anywhere(cluster);
    let remedy = Remedy::default().run("If the member has moved, register its new URL.", [update]);
    fail(Warning, "peer-url", summary, evidence, remedy)
}

pub(super) fn client_urls(cluster: &Summary) -> Outcome {
    cluster.require_list()?;
    let mut shared =
        group(cluster.members.iter().map(|it| (it.member().client_ur_ls.join(","), it)));
    shared.retain(|(urls, members)| !urls.is_empty() && members.len() > 1);
    if shared.is_empty() {
        return pass_if_all(cluster, require_advertised);
    }
    // Any other shared address may be a load balancer.
    let local = ["//localhost:", "//127.", "//0.0.0.0:", "//[::"];
    let is_local = shared.iter().any(|(urls, _)| local.iter().any(|it| urls.contains(it)));
    let summary = "Members advertise the same client URL, so clients cannot find each of them.";
    let evidence = shared.iter().map(|(urls, all)| format!("{}: {}", names(all), safe(urls)));
    let step = format!("Give each its own address in --advertise-client-urls. {IN_THE_FILE}");
    fail(
        if is_local { Warning } else { Advice },
        "client-url",
        summary,
        evidence,
        Remedy::new(&step),
    )
}

/// A URL that fails from here may still work for the clients, so this is no finding.
fn require_advertised(member: &Observed) -> Result<(), NotChecked> {
    member.answer()?;
    let urls = &member.member().client_ur_ls;
    match &member.endpoint {
        Some(endpoint) if urls.iter().any(|url| url.ends_with(endpoint)) => Ok(()),
        Some(_) if member.is_tested => Err(NotChecked(format!(
            "it answers, but from here not at its --advertise-client-urls {}",
            safe(&urls.join(","))
        ))),
        _ => Err("it was not asked at its advertised URL".into()),
    }
}

pub(super) fn settings(cluster: &Summary) -> Outcome {
    let values =
        BTreeMap::from_iter(cluster.members.iter().map(|it| (it.id(), shared_settings(it))));
    let all = BTreeSet::from_iter(values.values().flat_map(BTreeMap::keys));
    let differences = all.iter().filter_map(|name| {
        let shown =
            |value: &String| if value.is_empty() { "unset".to_owned() } else { value.clone() };
        let found = compare(cluster, |it| values[&it.id()].get(*name).map(shown))?;
        Some((effect(name), format!("--{}", safe(name)), found))
    });
    let mut differences = Vec::from_iter(differences);
    differences.sort_by_key(|(effect, ..)| effect.is_none());
    let Some((worst, ..)) = differences.first() else {
        return pass_if_all(cluster, |it| {
            require_settings(it)?;
            match all.iter().find(|name| it.is_quorate() && !values[&it.id()].contains_key(**name))
            {
                Some(name) => Err(NotChecked(format!("it does not report --{}", safe(name)))),
                None => Ok(()),
            }
        });
    };
    let flags =
        Vec::from_iter(differences.iter().take(FLAGS_MAX).map(|(_, flag, _)| &**flag)).join(", ");
    let more = if differences.len() > FLAGS_MAX { " and others" } else { "" };
    let summary = format!("The settings of the members differ: {flags}{more}.");
    let evidence = differences.iter().map(|(effect, flag, values)| {
        format!("{flag}: {values}. {}", effect.unwrap_or("That may be intended."))
    });
    let step = format!("Set the same values, and restart one member at a time. {IN_THE_FILE}");
    let severity = if worst.is_some() { Warning } else { Advice };
    let remedy = Remedy::default().everywhere(cluster, &step, []);
    let found = Problem::new(severity, "settings", summary, evidence, remedy);
    let has_only_cas = differences.iter().all(|(_, flag, _)| flag.ends_with(CLIENT_CAS));
    Problem { topic: if has_only_cas { OTHER_CAS } else { found.topic }, ..found }.into()
}

fn require_settings(member: &Observed) -> Result<(), NotChecked> {
    for (name, ..) in EQUAL.iter().filter(|(_, form, _)| !matches!(form, Form::File | Form::Absent))
    {
        member.setting(name)?;
    }
    if member.setting("auth-token")?.starts_with("jwt") && member.setting(TOKEN_KEY).is_err() {
        return Err("its token key is not reported; compare the files".into());
    }
    if member.uses_tls() && !member.is_quorate() {
        return Err("etcd does not report its CAs; compare the files".into());
    }
    Ok(())
}

pub(super) fn versions(cluster: &Summary) -> Outcome {
    let statuses = || cluster.members.iter().flat_map(|it| &it.status);
    let minor = |it: &Observed| {
        Some(Vec::from_iter(it.status.as_ref()?.version.split('.').take(2)).join("."))
    };
    let finish = "Finish the upgrade or the downgrade: restart the remaining members, one at a \
                  time, with the intended version.";
    let (summary, step) =
        if statuses().any(|it| ["3.5.0", "3.5.1", "3.5.2"].contains(&&*it.version)) {
            (
                "etcd 3.5.0 to 3.5.2 can lose committed changes in a crash.",
                "Restart one member at a time with the latest release of etcd 3.5.",
            )
        } else if compare(cluster, minor).is_some() {
            ("The members run different minor versions.", finish)
        } else if statuses().flat_map(|it| &it.downgrade_info).any(|it| it.enabled) {
            ("A downgrade was enabled, and has been neither finished nor canceled.", finish)
        } else {
            return pass_if_all(cluster, Observed::answer);
        };
    let describe = |it: &Observed| Some(format!("{} runs {}.", it.name(), safe(&release(it)?)));
    let evidence = cluster.members.iter().filter_map(describe);
    fail(Warning, "versions", summary, evidence, Remedy::default().everywhere(cluster, step, []))
}
