//! Adds a learner that this member has refused, once the log shows that others have accepted it.
//!
//! Each member checks an entry that carries no limit against its own `--max-learners`. A member
//! can publish its name only after a leader has accepted it. So an unknown member that does so is a
//! learner that this member has refused.

use std::collections::VecDeque;

use base::MemberId;
use proto::raftpb::{ConfChange, ConfChangeType, Entry};

use crate::apply::ConfChanged;
use crate::membership::Member;
use crate::store::Store;

/// How many proposed learners are remembered. Above this number, the oldest is dropped.
const PROPOSED_LEARNERS_MAX: usize = 256;

/// The learners that the entries since this member's start have proposed, replayed ones included.
#[derive(Default)]
pub(crate) struct ProposedLearners(VecDeque<Member>);

impl ProposedLearners {
    /// Remembers the learner that a conf change proposes, if any.
    pub(crate) fn note(&mut self, entry: &Entry) {
        let Ok(change) = proto::decode::<ConfChange>(entry.data()) else { return };
        self.0.extend(Member::from_json(change.context()).ok().filter(|it| it.is_learner));
        if self.0.len() > PROPOSED_LEARNERS_MAX {
            self.0.pop_front();
        }
    }
}

impl Store {
    /// Adds `id` as a learner, unless it is or was a member. If its peer URLs are no longer known
    /// or are taken, it gets a placeholder URL that cannot be resolved, because etcd requires one.
    pub(crate) fn add_refused_learner(&mut self, id: MemberId) -> Option<ConfChanged> {
        let (mut membership, table) = (self.shared.membership.write(), &self.tables.active);
        if id == MemberId::NONE || membership.members().all(|member| member.is_learner) {
            return None;
        }
        let proposed = self.proposed_learners.0.iter().rfind(|member| member.id == id);
        let peer_urls = vec![format!("http://{id}.invalid:2380")];
        let placeholder = Member { id, peer_urls, is_learner: true, ..Member::default() };
        let mut changes = proposed.into_iter().chain([&placeholder]).map(|member| ConfChange {
            r#type: Some(ConfChangeType::ConfChangeAddLearnerNode.into()),
            node_id: Some(id.get()),
            context: Some(member.to_json().into()),
            id: None,
        });
        let change = changes.find(|it| membership.change(it, usize::MAX, table) == Ok(Ok(())))?;
        membership.store_conf_state(table);
        Some(ConfChanged {
            change,
            refused: None,
            members: membership.members().cloned().collect(),
        })
    }
}
