//! Decides whether an empty member without `--auto-join` may found the cluster of its flags.
//!
//! *Absent.* Waiting for a member that has never answered. As in etcd, it does not prevent a
//! founding. [`super::stamps`] keeps the new cluster apart from the one that it may belong to.

use base::{ClusterId, mutant};
use store::Member;

use super::{Membership, Refusal, Settings, Status, Survey, Waiting};

/// Fails if a listed member has seen this one start.
pub(crate) fn check_unstarted(settings: &Settings, survey: &Survey) -> Result<(), Refusal> {
    let id = settings.listed_id();
    let has_started = |it: &Member| it.id == id && !it.client_urls.is_empty();
    match survey.memberships().find(|(_, found)| found.members.iter().any(has_started)) {
        Some((url, _)) => Err(Refusal::StartedBefore { id, peer: survey.describe(settings, url) }),
        None => Ok(()),
    }
}

/// Why the answer from `url` forbids a founding, if it does.
pub(crate) fn obstacle(settings: &Settings, survey: &Survey, url: &String) -> Option<Waiting> {
    if let Status::Empty { restore: Some(content), .. } = *survey.status(url)? {
        return Some(Waiting::BesideRestoring(url.clone(), content));
    }
    let found = survey.membership(url)?;
    let origin = found.testimony.history.origin;
    // Until a member has started, a cluster has no data to protect, unless it was restored.
    let has_data = origin.is_some() || found.members.iter().any(|it| !it.client_urls.is_empty());
    let is_second = match found.cluster == ClusterId(settings.fingerprint().0) {
        true => origin.is_some() || !found.lists(settings.listed_id()),
        false => is_meant(settings, survey, found),
    };
    mutant!(FoundBesideCluster, return None);
    if !has_data || !is_second {
        return None;
    }
    let restored = origin.map(|it| format!(", which began with a restore of {it}"));
    Some(Waiting::BesideCluster(survey.describe(settings, url) + &restored.unwrap_or_default()))
}

/// Whether this member is meant for `found`, which has another cluster ID than its flags give. As
/// in etcd, a new token lets a new cluster take the addresses of an old one.
fn is_meant(settings: &Settings, survey: &Survey, found: &Membership) -> bool {
    // A member that `member add` has added has no name until it starts.
    found.members.iter().any(|it| it.name.is_empty() && settings.has_own_url(it))
        || found.testimony.token == Some(settings.token_hash())
        || survey.has_token(settings, found)
}
