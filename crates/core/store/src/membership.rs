//! The cluster's members and version, and the conf changes that modify them.
//!
//! *Invariants.*
//! 1. The ID of a removed member is never reused.
//! 2. A peer URL belongs to only one member.
//! 3. A conf change that fails validation changes neither this state nor raft's configuration.
//!
//! *Contract.* `server/etcdserver/api/membership` and `applyConfChange` of
//! `server/etcdserver/server.go` of etcd v3.7.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::RangeInclusive;

use base::go::json_string;
use base::{MemberId, mutant};
use bytes::Bytes;
pub use proto::Member;
use proto::or_default;
use proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use serde::Deserialize;

use crate::backend::{Memtable, Tables};
use crate::error::{ConfChangeError, Damage};
use crate::legacy;
use crate::schema::{self, ConfStateRow};
use crate::version::Version;

/// The releases of etcd that allow exactly one learner, and store lease checkpoints only if a flag
/// says so. All members of a cluster of such a version must do the same.
const OLD_ETCD: RangeInclusive<(u64, u64)> = (3, 4)..=(3, 5);

/// The JSON context of a conf change: a member, and whether the change promotes it.
#[derive(Debug, Default, Deserialize)]
struct Context {
    #[serde(flatten)]
    member: Member,
    #[serde(rename = "isPromote", default, deserialize_with = "or_default")]
    is_promote: bool,
    /// The proposer's limit on learners. etcd writes none.
    #[serde(rename = "maxLearners")]
    max_learners: Option<usize>,
}

/// The state of a cluster downgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Downgrade {
    /// The version to downgrade to. Empty if no downgrade is in progress.
    #[serde(rename = "target-version", default)]
    pub target_version: String,
    /// Whether a downgrade is in progress.
    #[serde(default)]
    pub enabled: bool,
}

/// The members of the cluster, and its version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
    version: Option<Version>,
    downgrade: Option<Downgrade>,
}

/// An attribute update or conf change that no member can apply. The process must stop.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidEntry(pub(crate) String);

impl Membership {
    /// Loads the `members`, `members_removed` and `cluster` buckets.
    pub(crate) fn load(tables: &Tables) -> Result<Self, Damage> {
        let mut membership = Self::default();
        for (key, row) in tables.bucket_rows(schema::MEMBERS)? {
            let id = read_key(schema::MEMBERS, &key)?;
            let member = Member::from_json(&row)
                .map_err(|error| Damage::row(schema::MEMBERS, &key, error.to_string()))?;
            membership.members.insert(id, member);
        }
        for key in tables.bucket_rows(schema::MEMBERS_REMOVED)?.into_keys() {
            membership.removed.insert(read_key(schema::MEMBERS_REMOVED, &key)?);
        }
        membership.version = read_version(tables, schema::CLUSTER, schema::CLUSTER_VERSION)?;
        if let Some(row) = tables.get(schema::CLUSTER, schema::DOWNGRADE)? {
            let downgrade = serde_json::from_slice(&row).map_err(|error| {
                Damage::row(schema::CLUSTER, schema::DOWNGRADE, error.to_string())
            })?;
            membership.downgrade = Some(downgrade);
        }
        Ok(membership)
    }

    /// Builds a membership from a source other than the database, such as a v2 store.
    pub(crate) fn from_parts(
        members: BTreeMap<MemberId, Member>,
        removed: impl IntoIterator<Item = MemberId>,
        version: Option<Version>,
    ) -> Self {
        Self { members, removed: removed.into_iter().collect(), version, downgrade: None }
    }

    /// Writes the rows of all current and removed members.
    pub(crate) fn store(&self, table: &Memtable) {
        self.members.values().for_each(|member| save(member, table));
        for id in &self.removed {
            let row = schema::name(schema::REMOVED);
            table.put(schema::MEMBERS_REMOVED, schema::member(*id), row);
        }
    }

    /// Applies an entry's effect on the members and the cluster version, without a database. A
    /// rejected or invalid entry has no effect.
    pub fn replay(&mut self, entry: &Entry, max_learners: usize) {
        let data = entry.data.clone().unwrap_or_default();
        if entry.r#type() == EntryType::EntryConfChange {
            if let Ok(change) = proto::decode::<ConfChange>(data) {
                drop(self.change(&change, max_learners, &Memtable::default()));
            }
            return;
        }
        let Some(request) = legacy::cluster_request(&data) else { return };
        if let Some(set) = request.cluster_version_set {
            self.version = Version::parse(&set.ver);
        }
        if let Some(set) = request.cluster_member_attr_set
            && let Some(member) = self.members.get_mut(&MemberId(set.member_id))
        {
            let attributes = set.member_attributes.unwrap_or_default();
            (member.name, member.client_urls) = (attributes.name, attributes.client_urls);
        }
    }

    /// Replaces the members with those of `actual`, updates the rows, and returns whether any
    /// differ.
    pub(crate) fn correct(&mut self, actual: &Self, table: &Memtable) -> bool {
        let mut members = actual.members.clone();
        for member in members.values_mut().filter(|member| member.client_urls.is_empty()) {
            // A v2 snapshot lacks the name of an initial member that has not published it yet.
            if let Some(known) = self.members.get(&member.id) {
                member.name.clone_from(&known.name);
                member.client_urls.clone_from(&known.client_urls);
            }
        }
        if members == self.members && actual.removed == self.removed {
            return false;
        }
        for id in self.members.keys().filter(|id| !members.contains_key(id)) {
            table.delete(schema::MEMBERS, schema::member(*id));
        }
        for id in self.removed.difference(&actual.removed) {
            table.delete(schema::MEMBERS_REMOVED, schema::member(*id));
        }
        (self.members, self.removed) = (members, actual.removed.clone());
        self.store(table);
        true
    }

    /// Clears the client URLs of all members, and updates the rows if any had some.
    pub(crate) fn forget_client_urls(&mut self, table: &Memtable) {
        if self.members().any(|member| !member.client_urls.is_empty()) {
            self.members.values_mut().for_each(|member| member.client_urls.clear());
            self.store(table);
        }
    }

    /// All members, ordered by ID.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The member with the given ID.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The IDs of removed members, which must never be reused.
    pub fn removed(&self) -> impl Iterator<Item = MemberId> {
        self.removed.iter().copied()
    }

    /// Whether `id` belongs to a removed member.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// The cluster version (the lowest version of all members), once it has been decided.
    pub fn version(&self) -> Option<&Version> {
        self.version.as_ref()
    }

    /// Whether the cluster version is one of [`OLD_ETCD`].
    pub(crate) fn has_old_etcd(&self) -> bool {
        self.version().is_some_and(|version| OLD_ETCD.contains(&version.pair()))
    }

    /// The downgrade state. Disabled if the cluster was never downgraded.
    pub fn downgrade(&self) -> Downgrade {
        self.downgrade.clone().unwrap_or_default()
    }

    /// The IDs of the voters and of the learners.
    pub fn conf_state(&self) -> ConfStateRow {
        let ids = |learner: bool| {
            let members = self.members.values().filter(move |member| member.is_learner == learner);
            members.map(|member| member.id.0).collect()
        };
        ConfStateRow { voters: ids(false), learners: ids(true), auto_leave: false }
    }

    /// Writes the `confState` row for the current voters and learners.
    pub(crate) fn store_conf_state(&self, table: &Memtable) {
        let row = serde_json::to_vec(&self.conf_state()).expect("member IDs are valid JSON");
        table.put(schema::META, schema::name(schema::CONF_STATE), row.into());
    }

    pub(crate) fn set_version(&mut self, version: Version, table: &Memtable) {
        let row = Bytes::from(version.to_string());
        table.put(schema::CLUSTER, schema::name(schema::CLUSTER_VERSION), row);
        self.version = Some(version);
    }

    pub(crate) fn set_downgrade(&mut self, downgrade: Downgrade, table: &Memtable) {
        let mut row = String::from(r#"{"target-version":"#);
        json_string(&mut row, &downgrade.target_version);
        let _ = write!(row, r#","enabled":{}}}"#, downgrade.enabled);
        table.put(schema::CLUSTER, schema::name(schema::DOWNGRADE), Bytes::from(row));
        self.downgrade = Some(downgrade);
    }

    pub(crate) fn set_attributes(
        &mut self,
        id: MemberId,
        name: String,
        client_urls: Vec<String>,
        table: &Memtable,
    ) -> Result<(), InvalidEntry> {
        match self.members.get_mut(&id) {
            Some(member) => {
                member.name = name;
                member.client_urls = client_urls;
                save(member, table);
                Ok(())
            }
            None if self.removed.contains(&id) => Ok(()),
            None => Err(InvalidEntry(format!("cannot set the attributes of unknown member {id}"))),
        }
    }

    /// Returns the same membership without a cluster version.
    pub fn without_version(self) -> Self {
        Self { version: None, ..self }
    }

    /// Validates a conf change and applies it. `max_learners` counts if the change has no limit.
    pub(crate) fn change(
        &mut self,
        change: &ConfChange,
        max_learners: usize,
        table: &Memtable,
    ) -> Result<Result<(), ConfChangeError>, InvalidEntry> {
        let id = MemberId(change.node_id());
        // A missing type defaults to the first enum value, but an unknown type is an error.
        let number = change.r#type.unwrap_or_default();
        let Ok(kind) = ConfChangeType::try_from(number) else {
            return Err(InvalidEntry(format!("conf change of unknown type {number}")));
        };
        if self.removed.contains(&id) {
            return Ok(Err(ConfChangeError::IdRemoved));
        }
        match kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                let context: Context = read_context(change)?;
                let learner = kind == ConfChangeType::ConfChangeAddLearnerNode;
                if let Err(error) = self.check_add(id, &context, learner, max_learners) {
                    return Ok(Err(error));
                }
                same_id(id, context.member.id)?;
                if context.is_promote {
                    if let Some(member) = self.members.get_mut(&id) {
                        member.is_learner = false;
                        save(member, table);
                    }
                } else {
                    save(&context.member, table);
                    self.members.insert(id, context.member);
                }
            }
            ConfChangeType::ConfChangeRemoveNode => {
                if !self.members.contains_key(&id) {
                    return Ok(Err(ConfChangeError::IdNotFound));
                }
                // etcd crashes when the last voter is removed. This is proposed only if the strict
                // reconfiguration check is off, or if two removals race.
                if self.members.values().all(|member| member.is_learner || member.id == id) {
                    return Ok(Err(ConfChangeError::LastVoter));
                }
                self.members.remove(&id);
                self.removed.insert(id);
                table.delete(schema::MEMBERS, schema::member(id));
                let row = schema::name(schema::REMOVED);
                table.put(schema::MEMBERS_REMOVED, schema::member(id), row);
            }
            ConfChangeType::ConfChangeUpdateNode => {
                if !self.members.contains_key(&id) {
                    return Ok(Err(ConfChangeError::IdNotFound));
                }
                let update: Member = read_context(change)?;
                if self.has_url_of(&update.peer_urls, Some(id)) {
                    return Ok(Err(ConfChangeError::PeerUrlExists));
                }
                same_id(id, update.id)?;
                if let Some(member) = self.members.get_mut(&id) {
                    member.peer_urls = update.peer_urls;
                    save(member, table);
                }
            }
        }
        Ok(Ok(()))
    }

    fn check_add(
        &self,
        id: MemberId,
        context: &Context,
        learner: bool,
        max_learners: usize,
    ) -> Result<(), ConfChangeError> {
        let member = self.members.get(&id);
        if context.is_promote {
            let member = member.ok_or(ConfChangeError::IdNotFound)?;
            return if member.is_learner { Ok(()) } else { Err(ConfChangeError::NotLearner) };
        }
        if member.is_some() {
            return Err(ConfChangeError::IdExists);
        }
        if self.has_url_of(&context.member.peer_urls, None) {
            return Err(ConfChangeError::PeerUrlExists);
        }
        let carried = context.max_learners;
        mutant!(OwnLearnerLimit, let carried = None);
        let max_learners = if self.has_old_etcd() { 1 } else { carried.unwrap_or(max_learners) };
        let learners = self.members.values().filter(|member| member.is_learner).count();
        if learner && context.member.is_learner && learners + 1 > max_learners {
            return Err(ConfChangeError::TooManyLearners);
        }
        Ok(())
    }

    fn has_url_of(&self, urls: &[String], except: Option<MemberId>) -> bool {
        let others = self.members.values().filter(|member| Some(member.id) != except);
        others.flat_map(|member| &member.peer_urls).any(|url| urls.contains(url))
    }
}

fn save(member: &Member, table: &Memtable) {
    table.put(schema::MEMBERS, schema::member(member.id), Bytes::from(member.to_json()));
}

fn read_context<T: for<'de> Deserialize<'de>>(change: &ConfChange) -> Result<T, InvalidEntry> {
    serde_json::from_slice(change.context())
        .map_err(|error| InvalidEntry(format!("invalid context in a conf change: {error}")))
}

fn same_id(entry: MemberId, context: MemberId) -> Result<(), InvalidEntry> {
    if entry == context {
        return Ok(());
    }
    Err(InvalidEntry(format!("the conf change for member {entry} describes member {context}")))
}

fn read_key(bucket: &[u8], key: &[u8]) -> Result<MemberId, Damage> {
    schema::read_member(key).ok_or_else(|| Damage::row(bucket, key, "not a member id"))
}

/// Reads a row that holds a version.
pub(crate) fn read_version(
    tables: &Tables,
    bucket: &'static [u8],
    name: &'static [u8],
) -> Result<Option<Version>, Damage> {
    let Some(row) = tables.get(bucket, name)? else { return Ok(None) };
    let version = std::str::from_utf8(&row).ok().and_then(Version::parse);
    version.map(Some).ok_or_else(|| Damage::row(bucket, name, "not a version"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(kind: ConfChangeType, id: u64, context: &str) -> ConfChange {
        ConfChange {
            id: Some(1),
            r#type: Some(kind as i32),
            node_id: Some(id),
            context: Some(Bytes::copy_from_slice(context.as_bytes())),
        }
    }

    #[test]
    fn member_json_is_etcds() {
        let member = Member {
            id: MemberId(16_011_558_987_759_319_972),
            peer_urls: vec!["http://127.0.0.1:34880?a&b".into()],
            is_learner: true,
            name: "m<1>".into(),
            client_urls: vec!["http://a".into(), "http://b".into()],
        };
        let json = "{\"id\":16011558987759319972,\"peerURLs\":[\"http://127.0.0.1:34880?a\\u0026b\"],\
                    \"isLearner\":true,\"name\":\"m\\u003c1\\u003e\",\
                    \"clientURLs\":[\"http://a\",\"http://b\"]}";
        assert_eq!(member.to_json(), json);
        assert_eq!(Member::from_json(json.as_bytes()).expect("its own form"), member);
        let bare = Member::from_json(br#"{"id":7,"peerURLs":null}"#).expect("etcd writes null");
        assert_eq!(bare.to_json(), r#"{"id":7,"peerURLs":null}"#);
    }

    #[test]
    fn a_cluster_with_etcd_3_5_allows_exactly_one_learner() {
        for (minor, second) in [(5, Err(ConfChangeError::TooManyLearners)), (6, Ok(()))] {
            let table = Memtable::default();
            let mut cluster = Membership::default();
            cluster.set_version(Version::new(3, minor), &table);
            let mut add = |id: u64| {
                let context = format!(r#"{{"id":{id},"peerURLs":["{id}"],"isLearner":true}}"#);
                let change = change(ConfChangeType::ConfChangeAddLearnerNode, id, &context);
                cluster.change(&change, 2, &table)
            };
            assert_eq!((add(1), add(2)), (Ok(Ok(())), Ok(second)), "3.{minor}");
        }
    }

    #[test]
    fn conf_changes_are_validated_as_etcd_does() {
        use ConfChangeType::*;
        let table = Memtable::default();
        let mut cluster = Membership::default();
        let mut apply =
            |kind, id, context: &str| cluster.change(&change(kind, id, context), 1, &table);
        let add = ConfChangeAddNode;
        assert_eq!(apply(add, 1, r#"{"id":1,"peerURLs":["a"],"name":"one"}"#), Ok(Ok(())));
        assert_eq!(
            apply(add, 1, r#"{"id":1,"peerURLs":["b"]}"#),
            Ok(Err(ConfChangeError::IdExists))
        );
        assert_eq!(
            apply(add, 2, r#"{"id":2,"peerURLs":["b","a"]}"#),
            Ok(Err(ConfChangeError::PeerUrlExists))
        );
        let learner = ConfChangeAddLearnerNode;
        assert_eq!(apply(learner, 2, r#"{"id":2,"peerURLs":["b"],"isLearner":true}"#), Ok(Ok(())));
        assert_eq!(
            apply(learner, 3, r#"{"id":3,"peerURLs":["c"],"isLearner":true}"#),
            Ok(Err(ConfChangeError::TooManyLearners))
        );
        let promote = r#"{"id":2,"peerURLs":null,"isPromote":true}"#;
        assert_eq!(apply(add, 2, promote), Ok(Ok(())));
        assert_eq!(apply(add, 2, promote), Ok(Err(ConfChangeError::NotLearner)));
        assert_eq!(
            apply(add, 9, r#"{"id":9,"isPromote":true}"#),
            Ok(Err(ConfChangeError::IdNotFound))
        );
        let update = ConfChangeUpdateNode;
        assert_eq!(
            apply(update, 2, r#"{"id":2,"peerURLs":["a"]}"#),
            Ok(Err(ConfChangeError::PeerUrlExists))
        );
        assert_eq!(apply(update, 2, r#"{"id":2,"peerURLs":["b","d"]}"#), Ok(Ok(())));
        assert_eq!(apply(ConfChangeRemoveNode, 2, ""), Ok(Ok(())));
        assert_eq!(
            apply(add, 2, r#"{"id":2,"peerURLs":["e"]}"#),
            Ok(Err(ConfChangeError::IdRemoved))
        );
        assert_eq!(apply(ConfChangeRemoveNode, 8, ""), Ok(Err(ConfChangeError::IdNotFound)));
        assert!(apply(add, 4, "{").is_err());
        assert!(apply(add, 4, r#"{"id":5,"peerURLs":["x"]}"#).is_err());
        assert_eq!(apply(ConfChangeRemoveNode, 1, ""), Ok(Err(ConfChangeError::LastVoter)));
        assert_eq!(cluster.conf_state().voters, [1]);
        let unknown = ConfChange { r#type: Some(77), ..ConfChange::default() };
        assert!(cluster.change(&unknown, 1, &table).is_err());
    }
}
