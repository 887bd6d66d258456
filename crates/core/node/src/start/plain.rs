//! Decides whether an empty member without `--auto-join` may found the cluster of its flags.
//!
//! *Absent.* Waiting. As in etcd, a silent member does not prevent a founding. [`super::stamps`]
//! keeps the new cluster apart from the one that such a member may belong to.

use base::ClusterId;
use base::mutant::{self, Mutant};
use store::identity::member_id;

use super::{Membership, Record, Refusal, Settings, Status, Survey};

pub(super) fn check(record: &Record, settings: &Settings, survey: &Survey) -> Result<(), Refusal> {
    if let Some(nesting) = &settings.nesting {
        return Err(Refusal::Nested(nesting.clone()));
    }
    for (url, status) in survey.statuses() {
        if let Status::Empty { restore: Some(content), .. } = *status {
            return Err(Refusal::BesideRestoring { url: url.clone(), content });
        }
    }
    let id = member_id(settings.own_urls(), &settings.token);
    let has_met = |found: &Membership| {
        let founding = found.testimony.history.founding.as_ref();
        found.members.iter().any(|it| it.id == id && !it.client_urls.is_empty())
            || founding.is_some_and(|it| it.has_met(id) && found.lists(id))
    };
    if let Some((url, _)) = survey.memberships().find(|(_, found)| has_met(found)) {
        return Err(Refusal::StartedBefore { id, peer: survey.describe(settings, url) });
    }
    let own = ClusterId(settings.fingerprint().0);
    for (url, found) in survey.memberships() {
        let peer = || survey.describe(settings, url);
        if let Some(origin) = found.testimony.history.origin {
            return Err(Refusal::BesideRestored { peer: peer(), origin });
        }
        let mut unstarted = found.members.iter().filter(|it| it.client_urls.is_empty());
        let is_second = if found.cluster == own {
            // A founder that is applying its first entries may not list all founders yet.
            !found.lists(id) && unstarted.count() < found.members.len()
        } else {
            // As in etcd, a new token lets a new cluster take the addresses of started members.
            unstarted.any(|it| settings.has_own_url(it))
                || found.testimony.token == Some(settings.token_hash())
                || survey.has_token(settings, found)
        };
        if is_second && !mutant::is_on(Mutant::FoundBesideCluster) {
            return Err(Refusal::BesideCluster { peer: peer() });
        }
    }
    record.removal(settings).map_or(Ok(()), |it| Err(Refusal::Removed(it.clone())))
}
