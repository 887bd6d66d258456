//! Checks the identities that data directories take when members start with `--auto-join`.
//!
//! *Invariants checked.* All directories that hold data belong to one cluster. No two directories
//! take the same member ID, because the second would not know the votes of the first. An ID is free
//! again only when no directory holds any data, so that nobody remembers those votes.
//!
//! *Absent.* Two groups that share a cluster ID: [`super::raft`] finds their differing logs.

use std::collections::{BTreeMap, BTreeSet};

use base::{ClusterId, MemberId};
use worker::bootstrap::Identity;

use super::Violation;

pub(crate) const NAME: &str = "identities";

/// The identities of all data directories.
#[derive(Debug, Default)]
pub struct Identities {
    /// The identity in the directory of each machine that holds data.
    held: BTreeMap<usize, Identity>,
    /// The IDs that were taken since the last instant at which no machine held data.
    taken: BTreeSet<MemberId>,
}

impl Identities {
    /// Records that the empty directory of `machine` has taken an identity.
    pub fn takes(&mut self, machine: usize, identity: Identity) -> Result<(), Violation> {
        let Identity { member, cluster } = identity;
        let wrong = |what: String| Err(Violation::new(NAME, format!("m{machine} {what}")));
        if let Some((other, held)) = self.held.iter().find(|(_, held)| held.cluster != cluster) {
            return wrong(format!("is in cluster {cluster}, but m{other} in {}", held.cluster));
        }
        if !self.taken.insert(member) {
            return wrong(format!("takes the ID {member}, which a lost directory has used"));
        }
        self.held.insert(machine, identity);
        Ok(())
    }

    /// Checks a volume of an earlier founding. Members accept all messages with their cluster ID.
    pub fn returns(&self, machine: usize, cluster: ClusterId) -> Result<(), Violation> {
        if self.held.values().all(|held| held.cluster != cluster) {
            return Ok(());
        }
        let what = format!("m{machine} enters cluster {cluster} with an earlier founding's data");
        Err(Violation::new(NAME, what))
    }

    /// Records that `machine` has lost its directory.
    pub fn loses(&mut self, machine: usize) {
        self.held.remove(&machine);
        if self.held.is_empty() {
            self.taken.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(member: u64, cluster: u64) -> Identity {
        Identity { member: MemberId(member), cluster: ClusterId(cluster) }
    }

    #[test]
    fn an_id_is_free_again_only_when_all_data_is_gone() {
        let mut all = Identities::default();
        assert_eq!(all.takes(0, identity(1, 9)), Ok(()));
        assert!(all.takes(1, identity(2, 8)).is_err());
        assert_eq!(all.takes(1, identity(2, 9)), Ok(()));
        all.loses(1);
        assert!(all.takes(1, identity(2, 9)).is_err());
        all.loses(0);
        assert_eq!(all.takes(1, identity(2, 9)), Ok(()));
    }
}
