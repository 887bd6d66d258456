//! The state that the single writer shares with readers.
//!
//! *Invariants.*
//! 1. A reader blocks the writer only for as long as it takes to copy a small value.
//! 2. Installing a snapshot may replace all of this state at any time. A reader that needs two
//!    consistent values must read both from one view.

use std::sync::Arc;

use base::{HashKv, MemberId, Revision};
use proto::etcdserverpb::{AlarmMember, AlarmType};

use crate::alarm::Alarms;
use crate::auth::{AuthState, Tokens};
use crate::lease::Lessor;
use crate::membership::{Downgrade, Member, Membership};
use crate::mvcc::{IndexSize, View};
use crate::quota;
use crate::schema::{self, ConfStateRow};
use crate::sync::{AtomicBool, AtomicU64, Ordering, RwLock};
use crate::v2::V2;
use crate::version::Version;
use crate::watch::{Hub, Pin};

/// The value of `quota_bytes` when the quota is disabled.
pub(crate) const NO_QUOTA: u64 = u64::MAX;

/// The handle through which readers access a store's state.
pub struct Shared {
    pub(crate) view: RwLock<Arc<View>>,
    pub(crate) lessor: Lessor,
    pub(crate) hub: Hub,
    pub(crate) membership: RwLock<Membership>,
    pub(crate) alarms: RwLock<Alarms>,
    pub(crate) auth: AuthState,
    pub(crate) tokens: Tokens,
    pub(crate) storage_version: RwLock<Option<Version>>,
    pub(crate) v2: Arc<V2>,
    /// The minimum TTL of the leases that this member proposes, in seconds.
    pub(crate) min_lease_ttl: i64,
    /// The limit on learners for the changes that this member proposes.
    pub(crate) max_learners: usize,
    /// The space quota, or [`NO_QUOTA`] if it is disabled.
    pub(crate) quota_bytes: AtomicU64,
    /// See [`Self::set_has_hashing_peer`].
    pub(crate) has_hashing_peer: AtomicBool,
}

impl Shared {
    /// The newest view, which includes every applied entry.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read())
    }

    /// The newest view, and the pin for references to its changes.
    pub fn view_with_pin(&self) -> (Arc<View>, Arc<Pin>) {
        let view = self.view.read();
        (Arc::clone(&view), self.hub.pin())
    }

    /// Replaces the newest view and informs the hub in one step. Otherwise a watcher could read a
    /// revision from the view, and then get a progress notification for an earlier one.
    ///
    /// The view's lock is taken before the hub's locks. The hub never takes it.
    pub(crate) fn set_view(&self, view: &Arc<View>, inform: impl FnOnce(&Hub)) {
        let mut newest = self.view.write();
        *newest = Arc::clone(view);
        inform(&self.hub);
    }

    /// The lessor, which manages all leases.
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// The hub, which distributes events to watchers.
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// A copy of the membership, on which entries can be replayed.
    pub fn membership(&self) -> Membership {
        self.membership.read().clone()
    }

    /// All members, ordered by ID.
    pub fn members(&self) -> Vec<Member> {
        self.membership.read().members().cloned().collect()
    }

    /// The number of members.
    pub fn member_count(&self) -> usize {
        self.membership.read().members().count()
    }

    /// The member with the given ID.
    pub fn member(&self, id: MemberId) -> Option<Member> {
        self.membership.read().member(id).cloned()
    }

    /// The ids of members that were removed.
    pub fn removed_members(&self) -> Vec<MemberId> {
        self.membership.read().removed().collect()
    }

    /// Whether a member was removed.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.membership.read().is_removed(id)
    }

    /// The IDs of the voters and of the learners.
    pub fn conf_state(&self) -> ConfStateRow {
        self.membership.read().conf_state()
    }

    /// Every active alarm.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.alarms.read().list(AlarmType::None as i32)
    }

    /// Whether any member has raised `alarm`.
    pub fn is_raised(&self, alarm: AlarmType) -> bool {
        self.alarms.read().is_raised(alarm)
    }

    /// Users, roles, and their permissions.
    pub fn auth(&self) -> &AuthState {
        &self.auth
    }

    /// The simple tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// The cluster version, once it has been decided.
    pub fn cluster_version(&self) -> Option<String> {
        self.membership.read().version().map(Version::to_string)
    }

    /// The version of the database's storage format, once it has been decided.
    pub fn storage_version(&self) -> Option<String> {
        self.storage_version.read().as_ref().map(Version::to_string)
    }

    /// The store of the v2 API.
    pub fn v2(&self) -> &Arc<V2> {
        &self.v2
    }

    /// Makes v2 reads report the index from which the first v2 write will continue.
    pub fn preview_v2_index(&self) {
        let members = self.membership.read().members().count();
        self.v2.preview_index(members);
    }

    /// Whether the committed database is marked as native, so that etcd refuses to open it.
    pub fn is_native(&self) -> bool {
        let stored = self.view().database().get(schema::META, schema::STORAGE_VERSION);
        let stored = stored.ok().flatten();
        let stored = stored.as_deref().and_then(|row| std::str::from_utf8(row).ok());
        stored.and_then(Version::parse).is_some_and(|version| version.is_native())
    }

    /// The state of the cluster's downgrade.
    pub fn downgrade(&self) -> Downgrade {
        self.membership.read().downgrade()
    }

    /// The space quota; `None` when it is off.
    pub fn quota(&self) -> Option<u64> {
        Some(self.quota_bytes.load(Ordering::Relaxed)).filter(|&bytes| bytes != NO_QUOTA)
    }

    /// Sets the space quota; `None` turns it off.
    pub fn set_quota(&self, bytes: Option<u64>) {
        self.quota_bytes.store(bytes.unwrap_or(NO_QUOTA), Ordering::Relaxed);
    }

    /// Whether a request of this cost (see [`crate::quota`]) fits the quota.
    pub fn fits_quota(&self, cost: u64) -> bool {
        let stored_bytes = self.view.read().used_bytes();
        self.fits(stored_bytes, cost)
    }

    pub(crate) fn fits(&self, stored_bytes: u64, cost: u64) -> bool {
        // Try the cheap check first, so that most writes do not need the v2 store's lock.
        quota::fits(self.quota(), stored_bytes, cost)
            || quota::fits(self.quota(), self.without_v2_history(stored_bytes), cost)
    }

    /// Whether `member` has a `NOSPACE` alarm, raised either by its quota or by a client.
    pub fn has_space_alarm(&self, member: MemberId) -> bool {
        self.alarms.read().has(member, AlarmType::Nospace)
    }

    /// The revision at which the quota of `member` raised its `NOSPACE` alarm. `None` if there is
    /// no alarm, or if its entry names no revision, as those of clients and of etcd do not.
    pub fn quota_alarm(&self, member: MemberId) -> Option<Revision> {
        self.alarms.read().raised_by_quota(member)
    }

    /// A removed member whose quota has raised a `NOSPACE` alarm that is still active.
    pub fn removed_with_quota_alarm(&self) -> Option<MemberId> {
        let alarmed = self.alarms.read().list(AlarmType::Nospace as i32);
        let mut alarmed = alarmed.iter().map(|alarm| MemberId(alarm.member_id));
        alarmed.find(|id| self.is_removed(*id) && self.quota_alarm(*id).is_some())
    }

    /// The space that counts against the quota: [`Self::db_size_in_use`] plus uncommitted rows,
    /// without the deletes at the revision of the last compaction.
    pub fn used_bytes(&self) -> u64 {
        let stored_bytes = self.view.read().used_bytes();
        self.without_v2_history(stored_bytes)
    }

    /// Subtracts the v2 event history, which is exempt because no request can free its space.
    fn without_v2_history(&self, stored_bytes: u64) -> u64 {
        stored_bytes.saturating_sub(self.v2.history_bytes())
    }

    /// The length of the database file as of its last commit.
    pub fn db_size(&self) -> u64 {
        self.view.read().database().size_bytes()
    }

    /// The bytes of the database file that hold data.
    pub fn db_size_in_use(&self) -> u64 {
        self.view.read().database().in_use_bytes()
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.view.read().revision()
    }

    /// The hashes of the newest compactions, oldest first.
    pub fn compaction_hashes(&self) -> Vec<HashKv> {
        self.view.read().core().hashes.all()
    }

    /// Tells whether another member hashes every compaction, as etcd does. This
    /// member then does so too at any size, so that both answer `HashKV` alike.
    pub fn set_has_hashing_peer(&self, has_hashing_peer: bool) {
        self.has_hashing_peer.store(has_hashing_peer, Ordering::Relaxed);
    }

    /// The size of the key index.
    pub fn index_size(&self) -> IndexSize {
        self.view.read().core().index.read().size()
    }

    /// An estimate of the memory that the key index and the leases take.
    pub fn index_bytes(&self) -> usize {
        self.index_size().bytes() + self.lessor.bytes()
    }
}
