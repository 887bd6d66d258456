//! What a member proposes by itself: its name and addresses when it has started; as leader the
//! version of the cluster, the revocation of expired leases, and checkpoints of leases.
//!
//! *Invariants.*
//! 1. At most one proposal of the attributes and one of the version is under way, and at most
//!    [`REVOKES_MAX`] revocations; each is given up after the request timeout and may be proposed
//!    again, because proposing twice does no harm.
//! 2. At most one entry with lease checkpoints is under way: the next one may contradict it. It is
//!    never given up while this member leads, since its own log has it.
//!
//! *Absent.* Asking other members for their versions: they come as an input. Which checkpoints are
//! due: `store::lease`.
//!
//! *Contract.* `publishV3`, `monitorClusterVersions`, `monitorDowngrade`, `revokeExpiredLeases` of
//! `server/etcdserver/server.go`, etcd v3.7.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::{LeaseId, MemberId, Moment, RequestId, RequestIds, limits};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{InternalRaftRequest, LeaseRevokeRequest, RequestHeader};
use proto::membershippb::{
    Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest, DowngradeInfoSetRequest,
};
use store::auth::ROOT;
use store::{Operation, Version};

use crate::requests::{lease, versions};
use crate::state::State;

/// Revocations of expired leases under way at once.
const REVOKES_MAX: usize = 256;

/// Revocations that are proposed together.
const REVOKES_AT_ONCE_MAX: usize = 64;

/// One revocation in this time, on average: fourteen thousand a second, so that the writes of
/// others hardly notice. (etcd revokes a thousand.)
const REVOKE_PACE: Duration = Duration::from_micros(70);

/// How long revocations wait for a client's write, to share its sync: with one of their own, the
/// next write would wait for both.
const REVOKE_WAIT: Duration = Duration::from_millis(3);

/// How often leases are checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// The same while more are due than one look brings.
const EXPIRY_INTERVAL_BUSY: Duration = Duration::from_millis(1);

/// Leases in one entry of checkpoints: it is applied in less than a millisecond.
const CHECKPOINTS_MAX: usize = 1_000;

/// How often a leader decides whether the cluster's version changes. It needs the versions of all
/// members before.
pub const VERSIONS_INTERVAL: Duration = Duration::from_secs(4);

/// The parameters of a member's own proposals.
pub(crate) struct Own {
    pub(crate) member: MemberId,
    pub(crate) attributes: Attributes,
    /// Major and minor of the version that this server announces.
    pub(crate) server_version: (u64, u64),
    pub(crate) ids: Arc<RequestIds>,
    /// After this time a proposal is made again.
    pub(crate) timeout: Duration,
    /// What a new leader adds to every lease.
    pub(crate) extend: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Asked {
    operation: Operation,
    id: RequestId,
    until: Moment,
}

/// The member's role, as raft sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// A leader is known.
    pub(crate) has_leader: bool,
    /// This member leads, and has applied an entry of its term.
    pub(crate) leads: bool,
}

/// The proposals under way, and when to look again.
pub(crate) struct OwnProposals {
    own: Own,
    published: bool,
    publishing: Option<Asked>,
    version: Option<Asked>,
    /// The members' versions, until the next decision.
    member_versions: Option<BTreeMap<MemberId, Option<Version>>>,
    next_version: Moment,
    revokes: BTreeMap<RequestId, Moment>,
    expired: VecDeque<LeaseId>,
    /// Leases whose revocation was proposed; not taken yet.
    ended_leases: Vec<LeaseId>,
    next_expiry: Moment,
    /// When revocations were proposed last.
    revoked: Moment,
    /// The entry with lease checkpoints that is under way.
    checkpointing: Option<RequestId>,
    is_primary: bool,
    /// Own requests that are applied, and how long each took; not taken yet.
    done: Vec<(Operation, Duration)>,
}

/// Finished own requests that are remembered until they are taken.
const DONE_MAX: usize = 64;

impl OwnProposals {
    pub(crate) fn new(own: Own) -> Self {
        Self {
            own,
            published: false,
            publishing: None,
            version: None,
            member_versions: None,
            next_version: Moment::default(),
            revokes: BTreeMap::new(),
            expired: VecDeque::new(),
            ended_leases: Vec::new(),
            next_expiry: Moment::default(),
            revoked: Moment::default(),
            checkpointing: None,
            is_primary: false,
            done: Vec::new(),
        }
    }

    /// Takes the own requests that are done, and how long each took.
    pub(crate) fn take_done(&mut self) -> Vec<(Operation, Duration)> {
        std::mem::take(&mut self.done)
    }

    /// Takes the expired leases whose revocation was proposed.
    pub(crate) fn take_ended_leases(&mut self) -> Vec<LeaseId> {
        std::mem::take(&mut self.ended_leases)
    }

    fn note(&mut self, operation: Operation, until: Moment, now: Moment) {
        if self.done.len() < DONE_MAX {
            self.done.push((operation, self.own.timeout.saturating_sub(until - now)));
        }
    }

    /// When the next proposal may be due.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        let next_lease = if self.expired.is_empty() {
            self.next_expiry
        } else if self.revokes.len() < REVOKES_MAX {
            self.revoked + REVOKE_WAIT
        } else {
            // The next one follows the end of another.
            self.next_version
        };
        self.is_primary.then(|| next_lease.min(self.next_version))
    }

    /// Notes the members' versions, for the next decision if this member leads.
    pub(crate) fn note_versions(&mut self, versions: Vec<(MemberId, Option<String>)>) {
        let parse = |version: Option<String>| version.as_deref().and_then(Version::parse);
        self.member_versions =
            Some(versions.into_iter().map(|(id, version)| (id, parse(version))).collect());
    }

    /// A request of ours is applied. True when it made this member known to the cluster.
    pub(crate) fn finished(&mut self, id: RequestId, now: Moment) -> bool {
        if let Some(until) = self.revokes.remove(&id) {
            self.note(Operation::LeaseRevoke, until, now);
        }
        self.checkpointing.take_if(|checkpointing| *checkpointing == id);
        if let Some(version) = self.version.take_if(|asked| asked.id == id) {
            self.note(version.operation, version.until, now);
        }
        let Some(published) = self.publishing.take_if(|asked| asked.id == id) else {
            return false;
        };
        self.note(published.operation, published.until, now);
        self.published = true;
        true
    }

    /// A proposal did not get into the log.
    pub(crate) fn dropped(&mut self, id: RequestId) {
        self.checkpointing.take_if(|checkpointing| *checkpointing == id);
    }

    /// Appends what is to be proposed now. `beside_others`: clients' proposals go to the log at the
    /// same time.
    pub(crate) fn due(
        &mut self,
        now: Moment,
        leadership: Leadership,
        beside_others: bool,
        members: &dyn Fn() -> Vec<MemberId>,
        state: &dyn State,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        self.follow_leadership(now, leadership.leads, state);
        if leadership.has_leader && !self.published && is_over(self.publishing, now) {
            let (id, data) = self.publication();
            let until = now + self.own.timeout;
            self.publishing = Some(Asked { operation: Operation::ClusterMemberAttrSet, id, until });
            proposals.push((id, data));
        }
        if !self.is_primary {
            return;
        }
        if now >= self.next_version {
            self.next_version = now + VERSIONS_INTERVAL;
            if members() == [self.own.member] {
                self.member_versions = Some(BTreeMap::new());
            }
        }
        if let Some(member_versions) = self.member_versions.take()
            && is_over(self.version, now)
        {
            self.decide_version(now, &members(), member_versions, state, proposals);
        }
        self.look_for_expired(now, state);
        if beside_others || now >= self.revoked + REVOKE_WAIT {
            self.revoke_expired(now, state, proposals);
        }
        if self.checkpointing.is_none() && state.has_lease_checkpoints(now) {
            self.checkpoint_leases(now, state, proposals);
        }
    }

    fn follow_leadership(&mut self, now: Moment, leads: bool, state: &dyn State) {
        if leads == self.is_primary {
            return;
        }
        self.is_primary = leads;
        self.expired.clear();
        self.revokes.clear();
        (self.version, self.checkpointing) = (None, None);
        if leads {
            // Earlier versions were requested before this member led.
            state.promote(now, self.own.extend);
            (self.next_version, self.next_expiry) = (now, now + EXPIRY_INTERVAL);
        } else {
            self.member_versions = None;
            state.demote();
        }
    }

    /// Sets the cluster's version to the lowest of its members, or ends a downgrade that all of
    /// them have made.
    fn decide_version(
        &mut self,
        now: Moment,
        members: &[MemberId],
        mut member_versions: BTreeMap<MemberId, Option<Version>>,
        state: &dyn State,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        let (major, minor) = self.own.server_version;
        member_versions.insert(self.own.member, Some(Version::new(major, minor)));
        let of = |id: &MemberId| member_versions.get(id).and_then(Option::as_ref);
        let all: Option<Vec<&Version>> = members.iter().map(of).collect();
        let lowest = all.and_then(|all| all.into_iter().min_by_key(|version| version.pair()));
        let (current, downgrade) = (state.cluster_version(), state.downgrade());
        let current = match current.as_deref().map(Version::parse) {
            // It cannot be read: then it is not ours to change.
            Some(None) => return,
            current => current.flatten(),
        };
        let target = Version::parse(&downgrade.target_version).filter(|_| downgrade.enabled);
        let is_down =
            target.is_some_and(|target| versions::is_downgraded(&target, members.iter().map(of)));
        let (operation, (id, data)) = if is_down {
            let request = self.request(|request| {
                request.downgrade_info_set = Some(DowngradeInfoSetRequest::default());
            });
            (Operation::DowngradeInfoSet, request)
        } else {
            // A target that no member can reach is for the operator to cancel.
            let Ok(Some(version)) = versions::decide(current.as_ref(), lowest, &downgrade) else {
                return;
            };
            let ver = version.to_string();
            let request = self.request(|request| {
                request.cluster_version_set = Some(ClusterVersionSetRequest { ver });
            });
            (Operation::ClusterVersionSet, request)
        };
        self.version = Some(Asked { operation, id, until: now + self.own.timeout });
        proposals.push((id, data));
    }

    fn look_for_expired(&mut self, now: Moment, state: &dyn State) {
        if now < self.next_expiry || !self.expired.is_empty() {
            return;
        }
        let expired = state.expired_leases(now, limits::LEASE_EXPIRE_BATCH_MAX);
        self.expired.extend(expired.leases);
        let interval = if expired.has_more { EXPIRY_INTERVAL_BUSY } else { EXPIRY_INTERVAL };
        self.next_expiry = now + interval;
    }

    /// Proposes as many revocations as are due since the last ones.
    fn revoke_expired(
        &mut self,
        now: Moment,
        state: &dyn State,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        self.revokes.retain(|_, until| *until > now);
        let due = (now - self.revoked).as_micros() / REVOKE_PACE.as_micros();
        let room = REVOKES_AT_ONCE_MAX.min(REVOKES_MAX - self.revokes.len());
        let count = usize::try_from(due).unwrap_or(room).min(room).min(self.expired.len());
        if count > 0 {
            self.revoked = now;
        }
        for lease in self.expired.drain(..count).collect::<Vec<_>>() {
            let (id, data) = self.request(|request| {
                request.lease_revoke = Some(LeaseRevokeRequest { id: lease.0 });
                // The revocation is the cluster's own, whoever may write the attached keys: root
                // proposes it.
                if let (Some(header), Some(revision)) = (&mut request.header, state.auth_revision())
                {
                    (header.username, header.auth_revision) = (ROOT.to_owned(), revision);
                }
            });
            self.revokes.insert(id, now + self.own.timeout);
            if self.ended_leases.len() < REVOKES_MAX {
                self.ended_leases.push(lease);
            }
            proposals.push((id, data));
        }
    }

    fn checkpoint_leases(
        &mut self,
        now: Moment,
        state: &dyn State,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        let due = state.lease_checkpoints(now, CHECKPOINTS_MAX);
        if !due.is_empty() {
            let (id, data) = self.request(|request| {
                request.lease_checkpoint = Some(lease::checkpoints(due));
            });
            self.checkpointing = Some(id);
            proposals.push((id, data));
        }
    }

    fn publication(&self) -> (RequestId, Bytes) {
        self.request(|request| {
            request.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest {
                member_id: self.own.member.0,
                member_attributes: Some(self.own.attributes.clone()),
            });
        })
    }

    fn request(&self, fill: impl FnOnce(&mut InternalRaftRequest)) -> (RequestId, Bytes) {
        let id = self.own.ids.next();
        let header = Some(RequestHeader { id: id.0, ..RequestHeader::default() });
        let mut request = InternalRaftRequest { header, ..InternalRaftRequest::default() };
        fill(&mut request);
        (id, request.encode_to_vec().into())
    }
}

fn is_over(asked: Option<Asked>, now: Moment) -> bool {
    asked.is_none_or(|asked| now >= asked.until)
}
