//! Log entries in a compact form, and the membership that a log describes. The checks compute that
//! membership by themselves, without the code that they check.

use std::fmt;

use base::MemberId;
use proto::raftpb::{ConfChange, ConfChangeType, ConfState, Entry, EntryType};

/// A member, from 1 to [`MEMBERS_MAX`].
pub(super) type Id = u8;

pub(super) const MEMBERS_MAX: usize = 5;

/// Narrows a term, an index or an ID, all of which are small in a search.
pub(super) fn small(number: u64) -> u8 {
    u8::try_from(number).unwrap_or_else(|_| panic!("{number} is beyond the bounds of any search"))
}

/// A set of members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Set(u8);

impl Set {
    /// All sets of the members from 1 to `count`, except the empty one.
    pub(super) fn all(count: Id) -> impl Iterator<Item = Self> {
        (1..1 << count).map(|bits: u8| Self(bits << 1))
    }

    pub(super) fn has(self, id: Id) -> bool {
        self.0 >> id & 1 == 1
    }

    pub(super) fn ids(self) -> impl Iterator<Item = Id> {
        (1..=MEMBERS_MAX as Id).filter(move |id| self.has(*id))
    }

    pub(super) fn is_quorum_of(self, voters: Self) -> bool {
        2 * (self.0 & voters.0).count_ones() > voters.0.count_ones()
    }

    fn set(&mut self, id: Id, is_in: bool) {
        self.0 = self.0 & !(1 << id) | u8::from(is_in) << id;
    }
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ids()).finish()
    }
}

/// A change of members. Adding a learner as a voter promotes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Change {
    AddVoter(Id),
    AddLearner(Id),
    Remove(Id),
}

impl Change {
    pub(super) fn encode(self) -> ConfChange {
        let (kind, id) = match self {
            Self::AddVoter(id) => (ConfChangeType::ConfChangeAddNode, id),
            Self::AddLearner(id) => (ConfChangeType::ConfChangeAddLearnerNode, id),
            Self::Remove(id) => (ConfChangeType::ConfChangeRemoveNode, id),
        };
        ConfChange { r#type: Some(kind.into()), node_id: Some(id.into()), ..ConfChange::default() }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddVoter(id) => write!(f, "add voter {id}"),
            Self::AddLearner(id) => write!(f, "add learner {id}"),
            Self::Remove(id) => write!(f, "remove {id}"),
        }
    }
}

/// A log entry without its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Item {
    pub(super) term: u8,
    pub(super) content: Content,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Content {
    Empty,
    /// A put, with a number that no other put has.
    Put(u8),
    Change(Change),
}

impl Item {
    pub(super) fn of(entry: &Entry) -> Self {
        let content = if entry.r#type() == EntryType::EntryNormal {
            entry.data().first().map_or(Content::Empty, |number| Content::Put(*number))
        } else {
            let Ok(change) = proto::decode::<ConfChange>(entry.data()) else {
                panic!("the change at index {} cannot be decoded", entry.index());
            };
            let id = small(change.node_id());
            Content::Change(match change.r#type() {
                ConfChangeType::ConfChangeAddLearnerNode => Change::AddLearner(id),
                ConfChangeType::ConfChangeRemoveNode => Change::Remove(id),
                _ => Change::AddVoter(id),
            })
        };
        Self { term: small(entry.term()), content }
    }

    pub(super) fn change(&self) -> Option<Change> {
        match self.content {
            Content::Change(change) => Some(change),
            _ => None,
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.content {
            Content::Empty => write!(f, "the empty entry"),
            Content::Put(number) => write!(f, "put {number}"),
            Content::Change(change) => write!(f, "`{change}`"),
        }?;
        write!(f, " of term {}", self.term)
    }
}

/// The members after some entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Membership {
    pub(super) voters: Set,
    pub(super) learners: Set,
    pub(super) removed: Set,
}

impl Membership {
    pub(super) fn after(log: &[Item]) -> Self {
        let mut members = Self::default();
        for change in log.iter().filter_map(Item::change) {
            let (Change::AddVoter(id) | Change::AddLearner(id) | Change::Remove(id)) = change;
            members.voters.set(id, change == Change::AddVoter(id));
            members.learners.set(id, change == Change::AddLearner(id));
            members.removed.set(id, change == Change::Remove(id));
        }
        members
    }

    pub(super) fn voter_ids(&self) -> impl Iterator<Item = MemberId> {
        self.voters.ids().map(|id| MemberId(id.into()))
    }

    pub(super) fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.voters.ids().map(u64::from).collect(),
            learners: self.learners.ids().map(u64::from).collect(),
            auto_leave: Some(false),
            ..ConfState::default()
        }
    }
}
