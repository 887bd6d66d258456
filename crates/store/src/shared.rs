//! The state that readers share with the one writer.
//!
//! *Invariants.*
//! 1. Nothing here blocks the writer for longer than a copy of something small.
//! 2. All of it may be replaced by another state (an installed snapshot): a reader that needs two
//!    consistent values takes one view.

use std::sync::Arc;

use base::{MemberId, Revision};
use proto::etcdserverpb::{AlarmMember, AlarmType};

use crate::alarm::Alarms;
use crate::auth::{AuthState, Tokens};
use crate::lease::Lessor;
use crate::membership::{Downgrade, Member, Membership};
use crate::mvcc::{HashKv, IndexSize, View};
use crate::quota;
use crate::schema::{self, ConfStateRow};
use crate::sync::{AtomicBool, AtomicU64, Ordering, RwLock};
use crate::v2::V2;
use crate::version::Version;
use crate::watch::Hub;

/// The value for a quota that is off.
pub(crate) const NO_QUOTA: u64 = u64::MAX;

/// The state of a store, for readers.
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
    /// [`NO_QUOTA`] when it is off.
    pub(crate) quota_bytes: AtomicU64,
    /// Whether something did not fit the quota, or the state was loaded with a `NOSPACE` alarm.
    pub(crate) ran_short: AtomicBool,
    /// The revision at which this member's quota raised its alarm, while that is active.
    pub(crate) quota_alarm: RwLock<Option<Revision>>,
}

impl Shared {
    /// The newest view: every entry that has been applied is in it.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read())
    }

    /// Leases.
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// The hub of the watchers.
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// The members, by id.
    pub fn members(&self) -> Vec<Member> {
        self.membership.read().members().cloned().collect()
    }

    /// One member.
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

    /// Voters and learners.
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

    /// The version of the cluster, once decided.
    pub fn cluster_version(&self) -> Option<String> {
        self.membership.read().version().map(Version::to_string)
    }

    /// The version whose layout the database has, once decided.
    pub fn storage_version(&self) -> Option<String> {
        self.storage_version.read().as_ref().map(Version::to_string)
    }

    /// The keys of the v2 API.
    pub fn v2(&self) -> &Arc<V2> {
        &self.v2
    }

    /// Lets reads of the v2 API see the index that its first write will continue from.
    pub fn preview_v2_index(&self) {
        let members = self.membership.read().members().count();
        self.v2.preview_index(members);
    }

    /// Whether no etcd would open this member's directory, as it is on disk now.
    pub fn is_native(&self) -> bool {
        let stored = self.view().database().get(schema::META, schema::STORAGE_VERSION);
        let stored = stored.ok().flatten();
        let stored = stored.as_deref().and_then(|row| std::str::from_utf8(row).ok());
        stored.and_then(Version::parse).is_some_and(|version| version.is_native())
    }

    /// The downgrade under way.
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

    /// Whether something of this cost (see [`crate::quota`]) fits the quota.
    pub fn fits_quota(&self, cost: u64) -> bool {
        let stored_bytes = self.view.read().used_bytes();
        self.fits(stored_bytes, cost)
    }

    pub(crate) fn fits(&self, stored_bytes: u64, cost: u64) -> bool {
        // The first check spares most writes the lock of the v2 tree.
        let fits = quota::fits(self.quota(), stored_bytes, cost)
            || quota::fits(self.quota(), self.without_v2_history(stored_bytes), cost);
        if !fits {
            self.ran_short.store(true, Ordering::Relaxed);
        }
        fits
    }

    /// Whether `member` has a `NOSPACE` alarm, whoever raised it.
    pub fn has_space_alarm(&self, member: MemberId) -> bool {
        self.alarms.read().has(member, AlarmType::Nospace)
    }

    /// The revision at which this member's quota raised its `NOSPACE` alarm. `None` if there is no
    /// alarm, if a client raised it, or if it is older than this process.
    pub fn quota_alarm(&self) -> Option<Revision> {
        *self.quota_alarm.read()
    }

    /// What counts against the quota: [`Self::db_size_in_use`], and what is on its way there.
    pub fn used_bytes(&self) -> u64 {
        let stored_bytes = self.view.read().used_bytes();
        self.without_v2_history(stored_bytes)
    }

    /// The v2 history does not count: no request can remove it, and only new writes replace it.
    fn without_v2_history(&self, stored_bytes: u64) -> u64 {
        stored_bytes.saturating_sub(self.v2.history_bytes())
    }

    /// The length of the database file as of its last commit.
    pub fn db_size(&self) -> u64 {
        self.view.read().database().size_bytes()
    }

    /// The bytes of it that hold data.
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

    /// How much the index holds.
    pub fn index_size(&self) -> IndexSize {
        self.view.read().core().index.read().size()
    }
}
