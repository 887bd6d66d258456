//! The proposals that a member makes on its own. Every member publishes its name and client URLs
//! after it starts. The leader also sets the cluster version, revokes expired leases, and
//! checkpoints leases.
//!
//! *Invariants.*
//! 1. At most one version proposal and [`REVOKES_MAX`] revocations are in flight. A version may be
//!    proposed again after the request timeout, because a duplicate is harmless.
//! 2. At most one entry with lease checkpoints is in flight, because the next one may contradict
//!    it. It never times out while this member leads, since it is in the leader's own log.
//! 3. An expiry or a checkpoint is appended in the term in which it was decided, and only if the
//!    log has no unapplied revocation of that lease. So it never hits a later lease with that ID.
//!
//! *Absent.* Fetching the members' versions, which come as an input. Deciding which checkpoints are
//! due, which `store::lease` does.
//!
//! *Contract.* `publishV3`, `monitorClusterVersions`, `monitorDowngrade`, `revokeExpiredLeases` of
//! `server/etcdserver/server.go`, etcd v3.7.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LeaseId, MemberId, Moment, RequestId, RequestIds, limits};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{InternalRaftRequest, LeaseRevokeRequest, RequestHeader};
use proto::membershippb::{
    Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest, DowngradeInfoSetRequest,
};
use raft::Raft;
use store::auth::ROOT;
use store::{Operation, Version};

use crate::leases::Leases;
use crate::publication::Publication;
use crate::requests::{lease, versions};
use crate::state::State;

/// The maximum number of lease revocations in flight. It is below the number of unapplied entries
/// at which clients are rejected.
pub(crate) const REVOKES_MAX: usize = 4096;
const _: () = assert!((REVOKES_MAX as u64) < limits::APPLY_BACKLOG_MAX);

/// While revocations are less than a second late: how many may be in flight, how many are proposed
/// in one batch, and the average time between two of them. About 14,000 a second barely affect
/// client writes. (etcd revokes 1,000 a second.)
const REVOKES_IN_FLIGHT: usize = 256;
const REVOKES_AT_ONCE: usize = 64;
const REVOKE_PACE: Duration = Duration::from_micros(70);

/// That share doubles with each second of delay, this many times. It then exceeds the rate at which
/// a member can grant leases.
const DOUBLINGS_MAX: u64 = 6;

/// How long revocations wait for a client write whose sync they can share. If they had their own
/// sync, the next client write would have to wait for two syncs.
const REVOKE_WAIT: Duration = Duration::from_millis(3);

/// How often leases are checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// How often leases are checked while more have expired than one check returns.
const EXPIRY_INTERVAL_BUSY: Duration = Duration::from_millis(1);

/// The maximum number of leases in one checkpoint entry, so that applying it takes under 1 ms.
const CHECKPOINTS_MAX: usize = 1_000;

/// How often the leader decides whether the cluster version changes. Each decision needs the
/// versions of all members.
pub const VERSIONS_INTERVAL: Duration = Duration::from_secs(4);

/// The parameters of a member's own proposals.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct OwnConfig {
    pub(crate) member: MemberId,
    pub(crate) attributes: Attributes,
    /// The major and minor version that this server announces.
    pub(crate) server_version: (u64, u64),
    pub(crate) ids: Arc<RequestIds>,
    /// The time after which an unapplied proposal is repeated.
    pub(crate) timeout: Duration,
}

#[derive(Debug, Clone, Copy)]
#[cfg_attr(feature = "search", derive(Hash))]
struct Inflight {
    operation: Operation,
    id: RequestId,
    until: Moment,
}

/// The member's own proposals in flight, and the timers for the next ones.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct OwnProposals {
    own: OwnConfig,
    publishing: Publication,
    version: Option<Inflight>,
    /// The members' versions, kept until the next decision on the cluster version.
    member_versions: Option<BTreeMap<MemberId, Option<Version>>>,
    next_version: Moment,
    pub(crate) revokes: BTreeMap<RequestId, Moment>,
    expired: VecDeque<LeaseId>,
    /// Expired leases whose revocation was proposed, until the caller takes them.
    ended_leases: Vec<LeaseId>,
    next_expiry: Moment,
    /// When revocations were proposed last.
    revoked: Moment,
    /// The factor by which revocations are sped up, because they are late.
    speedup: usize,
    /// The ID of the lease checkpoint request in flight.
    pub(crate) checkpointing: Option<RequestId>,
    pub(crate) is_primary: bool,
    /// The member's own applied requests and their durations, until the caller takes them.
    done: Vec<(Operation, Duration)>,
}

/// The maximum number of finished requests that are kept for the caller to take.
const DONE_MAX: usize = 64;

impl OwnProposals {
    pub(crate) fn new(own: OwnConfig) -> Self {
        Self {
            own,
            publishing: Publication::default(),
            version: None,
            member_versions: None,
            next_version: Moment::default(),
            revokes: BTreeMap::new(),
            expired: VecDeque::new(),
            ended_leases: Vec::new(),
            next_expiry: Moment::default(),
            revoked: Moment::default(),
            speedup: 1,
            checkpointing: None,
            is_primary: false,
            done: Vec::new(),
        }
    }

    /// Takes the member's own finished requests, each with its duration.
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
        } else if self.room_for_revokes() > 0 {
            self.revoked + REVOKE_WAIT
        } else {
            // The limit is reached, so the next revocation waits for a receipt, not for a timer.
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

    /// Records that a request was applied. Returns true if it published this member's attributes.
    pub(crate) fn finished(&mut self, id: RequestId, now: Moment) -> bool {
        if let Some(until) = self.revokes.remove(&id) {
            self.note(Operation::LeaseRevoke, until, now);
        }
        self.checkpointing.take_if(|checkpointing| *checkpointing == id);
        if let Some(version) = self.version.take_if(|asked| asked.id == id) {
            self.note(version.operation, version.until, now);
        }
        let Some(until) = self.publishing.finish(id) else { return false };
        self.note(Operation::ClusterMemberAttrSet, until, now);
        true
    }

    /// Records that a message to the leader has failed.
    pub(crate) fn note_leader_unreachable(&mut self) {
        self.publishing.retry_soon();
    }

    /// Records that a proposal was dropped before it reached the log.
    pub(crate) fn dropped(&mut self, id: RequestId) {
        self.checkpointing.take_if(|checkpointing| *checkpointing == id);
    }

    /// Adds the proposals that are due to `proposals`. `has_client_proposals` says that client
    /// proposals are going to the log now, so that their sync can be shared.
    pub(crate) fn due(
        &mut self,
        now: Moment,
        raft: &Raft,
        has_client_proposals: bool,
        leases: &mut Leases,
        state: &dyn State,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        let members = || raft.tracker().members().map(|(id, _)| id).collect::<Vec<_>>();
        if raft.status().leader != MemberId::NONE && self.publishing.is_due(now) {
            let (id, data) = self.publication();
            self.publishing.note_proposal(id, now, now + self.own.timeout);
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
            && can_propose(self.version, now)
        {
            self.decide_version(now, &members(), member_versions, state, proposals);
        }
        let mut is_revoked = |id| leases.is_revoked(raft, id) && !is_on(Mutant::ExpireReusedId);
        self.collect_expired(now, state);
        if has_client_proposals || now >= self.revoked + REVOKE_WAIT {
            self.revoke_expired(now, state, &mut is_revoked, proposals);
        }
        if self.checkpointing.is_none() && state.has_lease_checkpoints(now) {
            self.checkpoint_leases(now, state, &mut is_revoked, proposals);
        }
    }

    /// Starts or stops the expiry and renewal of leases. A new leader adds `grace` to each lease.
    pub(crate) fn follow_leadership(
        &mut self,
        now: Moment,
        leads: bool,
        grace: Duration,
        state: &dyn State,
    ) {
        if leads == self.is_primary {
            return;
        }
        self.is_primary = leads;
        self.expired.clear();
        self.revokes.clear();
        (self.version, self.checkpointing) = (None, None);
        if leads {
            // Any member versions stored so far were requested before this member became leader.
            state.promote(now, grace);
            (self.next_version, self.next_expiry) = (now, now + EXPIRY_INTERVAL);
        } else {
            self.member_versions = None;
            state.demote();
        }
    }

    /// Proposes the lowest member version as the cluster version, or ends a downgrade that all
    /// members have completed.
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
            // Leave a cluster version that cannot be parsed unchanged.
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
            // If the downgrade target is invalid, the operator has to cancel the downgrade.
            let Ok(Some(version)) = versions::decide(current.as_ref(), lowest, &downgrade) else {
                return;
            };
            let ver = version.to_string();
            let request = self.request(|request| {
                request.cluster_version_set = Some(ClusterVersionSetRequest { ver });
            });
            (Operation::ClusterVersionSet, request)
        };
        self.version = Some(Inflight { operation, id, until: now + self.own.timeout });
        proposals.push((id, data));
    }

    fn room_for_revokes(&self) -> usize {
        REVOKES_MAX.min(REVOKES_IN_FLIGHT * self.speedup).saturating_sub(self.revokes.len())
    }

    fn collect_expired(&mut self, now: Moment, state: &dyn State) {
        if now < self.next_expiry || !self.expired.is_empty() {
            return;
        }
        self.speedup = 1 << state.lessor().backlog(now).as_secs().min(DOUBLINGS_MAX);
        let expired = state.expired_leases(now, limits::LEASE_EXPIRE_BATCH_MAX * self.speedup);
        self.expired.extend(expired.leases);
        let interval = if expired.has_more { EXPIRY_INTERVAL_BUSY } else { EXPIRY_INTERVAL };
        self.next_expiry = now + interval;
    }

    /// Proposes as many revocations as the rate limit allows since the last batch.
    fn revoke_expired(
        &mut self,
        now: Moment,
        state: &dyn State,
        is_revoked: &mut dyn FnMut(LeaseId) -> bool,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        self.revokes.retain(|_, until| *until > now);
        let due = (now - self.revoked).as_micros() * self.speedup as u128 / REVOKE_PACE.as_micros();
        let room = self.room_for_revokes().min(REVOKES_AT_ONCE * self.speedup);
        let count = usize::try_from(due).unwrap_or(room).min(room).min(self.expired.len());
        if count > 0 {
            self.revoked = now;
        }
        for lease in self.expired.drain(..count).collect::<Vec<_>>() {
            if is_revoked(lease) || !state.has_expired(lease, now) {
                continue;
            }
            let (id, data) = self.request(|request| {
                request.lease_revoke = Some(LeaseRevokeRequest { id: lease.0 });
                // Propose as root: an expired lease must be revoked regardless of who may write its
                // keys.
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
        is_revoked: &mut dyn FnMut(LeaseId) -> bool,
        proposals: &mut Vec<(RequestId, Bytes)>,
    ) {
        let mut due = state.lease_checkpoints(now, CHECKPOINTS_MAX);
        due.retain(|(lease, _)| !is_revoked(*lease));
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

fn can_propose(asked: Option<Inflight>, now: Moment) -> bool {
    asked.is_none_or(|asked| now >= asked.until)
}

#[cfg(test)]
mod tests {
    use storage::bolt::{Database, Options};
    use storage::disk::SimDisk;
    use store::{Store, StoreOptions};

    use super::*;

    fn leader(now: Moment) -> (OwnProposals, Arc<store::Shared>) {
        let database =
            Database::open(&SimDisk::new(1), "/db".as_ref(), Options::default()).unwrap();
        let state = Store::open(database.view(), StoreOptions::default(), now).unwrap().handle();
        let mut own = OwnProposals::new(OwnConfig {
            member: MemberId(1),
            attributes: Attributes::default(),
            server_version: (3, 7),
            ids: Arc::new(RequestIds::new(MemberId(1), 0)),
            timeout: Duration::from_secs(7),
        });
        own.follow_leadership(now, true, Duration::ZERO, &state);
        (own, state)
    }

    /// Each round trip takes 100 ms, so the initial share revokes only 2,560 leases a second.
    #[test]
    fn revocations_keep_up_with_grants() {
        let mut now = Moment::default();
        let (mut own, state) = leader(now);
        let (lessor, mut proposals, mut worst) = (state.lessor(), Vec::new(), Duration::ZERO);
        for millis in 1..20_000 {
            now = now + Duration::from_millis(1);
            for number in (0..6).filter(|_| millis < 10_000) {
                lessor.grant(LeaseId(millis * 6 + number), 2, now).unwrap();
            }
            own.collect_expired(now, &state);
            own.revoke_expired(now, &state, &mut |_| false, &mut proposals);
            worst = worst.max(lessor.backlog(now));
            if millis % 100 == 0 {
                for ((id, _), lease) in proposals.drain(..).zip(own.take_ended_leases()) {
                    assert!(lessor.remove(lease));
                    own.finished(id, now);
                }
            }
        }
        assert_eq!((worst.as_secs(), lessor.len(), lessor.backlog(now)), (2, 0, Duration::ZERO));
    }

    #[test]
    fn very_late_revocations_stay_within_their_bounds() {
        let at = |seconds| Moment::default() + Duration::from_secs(seconds);
        let (mut own, state) = leader(at(0));
        for id in 1..=7_000 {
            state.lessor().grant(LeaseId(id), 2, at(0)).unwrap();
        }
        for (second, expected) in [(100, REVOKES_MAX), (101, 7_000 - REVOKES_MAX)] {
            let mut proposals = Vec::new();
            for now in (0..10).map(|scan| at(second) + EXPIRY_INTERVAL_BUSY * scan) {
                own.collect_expired(now, &state);
                own.revoke_expired(now, &state, &mut |_| false, &mut proposals);
            }
            assert_eq!(own.speedup, 1 << DOUBLINGS_MAX);
            assert_eq!(proposals.len(), expected);
            for (id, _) in proposals {
                own.finished(id, at(second + 1));
            }
            assert_eq!(own.take_done().len(), DONE_MAX);
        }
    }
}
