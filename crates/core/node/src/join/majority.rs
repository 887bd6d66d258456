//! Tells a member that has data which cluster most of the listed members belong to.
//!
//! *Absent.* Keeping clusters apart. The transport does that, by rejecting other cluster IDs.

use std::collections::BTreeMap;

use base::ClusterId;

use super::{Answer, Settings, Status, Survey};

/// The cluster of more than half of the listed members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Majority {
    /// This member's cluster, with at least one other member. It has not lost its quorum.
    Own,
    /// Another cluster, which expects one of its own members at this member's address.
    Other(ClusterId),
    /// No such cluster exists.
    Absent,
    /// The result depends on members that have not answered.
    Unknown,
}

impl Survey {
    /// Evaluates the answers for a member whose data belongs to the cluster `own`.
    pub fn majority(&self, settings: &Settings, own: ClusterId) -> Majority {
        let others = settings.members.iter().filter(|(name, _)| **name != settings.name);
        let needed = (others.clone().count().div_ceil(2) + 1).max(2);
        let (mut counts, mut unknown) = (BTreeMap::from([(own, 1)]), 0);
        for (_, urls) in others {
            let mut answers = urls.iter().filter_map(|url| self.answers.get(url));
            if let Some(id) = answers.clone().find_map(|it| it.cluster(settings, own)) {
                *counts.entry(id).or_default() += 1;
            } else if !answers.any(Answer::is_empty) {
                unknown += 1;
            }
        }
        match counts.into_iter().max_by_key(|(_, count)| *count) {
            Some((id, count)) if count >= needed && id == own => Majority::Own,
            Some((id, count)) if count >= needed => Majority::Other(id),
            Some((_, count)) if count + unknown >= needed => Majority::Unknown,
            _ => Majority::Absent,
        }
    }
}

impl Answer {
    fn is_empty(&self) -> bool {
        matches!(self, Self::Reached { status: Status::Empty { .. }, .. })
    }

    /// The cluster of the answering member. An unrelated cluster does not count, because an
    /// outdated list must not keep a member from starting.
    fn cluster(&self, settings: &Settings, own: ClusterId) -> Option<ClusterId> {
        let Self::Reached { status: Status::HasData { founders, cluster, .. }, membership } = self
        else {
            return None;
        };
        let id = cluster.map(ClusterId).or(membership.as_ref().map(|it| it.cluster))?;
        let is_related = id == own
            || founders.as_ref().is_some_and(|it| it.fingerprint == settings.fingerprint())
            || membership.iter().flat_map(|it| &it.members).any(|it| settings.has_own_url(it));
        is_related.then_some(id)
    }
}
