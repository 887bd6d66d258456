//! The flags that matter for the start of a member.

use std::collections::BTreeMap;
use std::time::Duration;

use base::MemberId;
use store::Member;
use store::identity::{cluster_id, member_id};
use thiserror::Error;

use super::{Fingerprint, Founders, Record, Refusal, TokenHash};

/// The configuration of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The name of this member.
    pub name: String,
    /// The peer URLs of all intended members by name, this member included.
    pub members: BTreeMap<String, Vec<String>>,
    /// The cluster token.
    pub token: String,
    /// The election timeout, from which all pauses are derived.
    pub election_timeout: Duration,
    /// Whether this member must stay a learner.
    pub is_replica: bool,
    /// What the member may do if its directory is empty.
    pub mode: Mode,
    /// The data directory of a stopped member, if this member's lies inside one.
    pub nesting: Option<Nesting>,
}

/// A data directory inside that of another member, whose data an empty cluster would hide.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "refusing to found a cluster in {path}, which is inside {outer}, the data directory of another \
     member: {}",
    Self::REMEDY
)]
pub struct Nesting {
    /// The path of this member's directory.
    pub path: String,
    /// The path of the other directory.
    pub outer: String,
}

impl Nesting {
    pub(super) const REMEDY: &str = "to run that member, give this process its --data-dir and \
        other settings, or its --config-file; for a new member, choose a --data-dir elsewhere, or \
        move the directory \"member\" aside if it is no longer used, and start again";
}

/// The flags that say what an empty member may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mode {
    /// `--initial-cluster-state=new`.
    New,
    /// `--initial-cluster-state=existing`.
    Existing,
    /// `--auto-join`.
    AutoJoin,
    /// `--restore-from`.
    Restore,
}

impl Settings {
    /// Fails if an empty member could only found a cluster, and must not do so in its directory.
    pub fn check_nesting(&self) -> Result<(), Refusal> {
        let founds = match self.mode {
            Mode::New => true,
            Mode::AutoJoin => self.members.len() == 1,
            Mode::Existing | Mode::Restore => false,
        };
        self.nesting.clone().filter(|_| founds).map_or(Ok(()), |it| Err(Refusal::Nested(it)))
    }

    /// The ID that etcd derives for a founder with these flags.
    pub fn listed_id(&self) -> MemberId {
        member_id(self.own_urls(), &self.token)
    }

    /// The fingerprint of the members and the token.
    pub fn fingerprint(&self) -> Fingerprint {
        let mut ids: Vec<_> = self.members.values().map(|it| member_id(it, &self.token)).collect();
        ids.sort();
        Fingerprint(cluster_id(&ids).get())
    }

    /// The peer URLs of all intended members. A survey asks each of them.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.members.values().flatten()
    }

    /// The peer URLs of this member.
    pub fn own_urls(&self) -> &[String] {
        self.members.get(&self.name).map_or(&[], Vec::as_slice)
    }

    /// The peer URLs of each other intended member.
    pub(super) fn others(&self) -> impl Iterator<Item = &Vec<String>> {
        self.members.iter().filter(|(name, _)| **name != self.name).map(|(_, urls)| urls)
    }

    /// Names the machine at a peer URL.
    pub(super) fn describe(&self, url: &String) -> String {
        match self.members.iter().find(|(_, urls)| urls.contains(url)) {
            Some((name, _)) => format!("member {name} at {url}"),
            None => format!("the member at {url}"),
        }
    }

    pub(crate) fn token_hash(&self) -> TokenHash {
        TokenHash::of(&self.token)
    }

    /// The text from which the founders' IDs derive. After a restore they are as unique as the
    /// cluster ID, so that no database is accepted beside the log of another history.
    pub fn founding_token(&self, founders: &Founders, record: &Record) -> String {
        match record.restore {
            Some(_) => founders.cluster_id().to_string(),
            None => self.token.clone(),
        }
    }

    /// The ID that the member with this record has among these founders.
    pub fn founder_id(&self, founders: &Founders, record: &Record) -> MemberId {
        member_id(self.own_urls(), &self.founding_token(founders, record))
    }

    pub(crate) fn has_own_url(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.own_urls().contains(url))
    }
}
