//! Applies committed log entries to the store.
//!
//! ```text
//!  entry ─► new? ─► root only? ─► CORRUPT? ─► NOSPACE? ─► permitted? ─► apply the request
//! ```
//!
//! A request that exceeds this member's quota is applied, gets its result, and raises the alarm.
//!
//! *Invariants.*
//! 1. Entries arrive without gaps. An entry at or below the consistent index changes nothing.
//! 2. The applied index advances with every entry, even if its request is rejected.
//! 3. An alarm takes effect with the entry after the entry that raised it.
//!
//! *Absent.* Executing reads found in the log, because no client waits for them. Permission checks,
//! which are in [`crate::auth`].
//!
//! *Contract.* `server/etcdserver/apply` and `apply` of `server/etcdserver/server.go` of etcd
//! v3.7.

use std::convert::identity;
use std::sync::Arc;

use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{LeaseId, LogIndex, MemberId, Moment, RequestId, RequestIds, Revision, Term};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, CompactionRequest, CompactionResponse,
    DeleteRangeResponse, InternalRaftRequest, LeaseCheckpointRequest, LeaseGrantRequest,
    LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutResponse, RangeResponse,
    ResponseHeader, TxnResponse,
};
use proto::membershippb::{
    ClusterMemberAttrSetRequest, ClusterVersionSetRequest, DowngradeInfoSetRequest,
};
use proto::raftpb::{ConfChange, Entry, EntryType};

use crate::auth::AuthAnswer;
use crate::decoded::Decoded;
use crate::error::{ApplyError, ConfChangeError, Fatal};
use crate::legacy;
use crate::membership::{Downgrade, InvalidEntry, Member};
use crate::mvcc::deferred::{DeferredRows, Deferring};
use crate::mvcc::running::EntryEnd;
use crate::mvcc::txn::TxnError;
use crate::mvcc::write::Writer;
use crate::operation::{Counts, Operation};
use crate::quota::{self, LEASE_COST};
use crate::schema;
use crate::store::Store;
use crate::v2;
use crate::version::Version;

/// The version string in a `DowngradeVersionTest` request, which etcd treats as a no-op. Quorate
/// uses it to mark a data directory that may hold native (Quorate-only) requests.
pub const NATIVE_MARK: &str = "3.6.0+quorate-native";

/// The result of applying an entry.
#[derive(Debug)]
pub struct Applied {
    /// The index of the entry.
    pub index: LogIndex,
    /// The term of the entry.
    pub term: Term,
    /// The ID of the entry's request. `None` for a new leader's empty entry.
    pub request: Option<RequestId>,
    /// The response to the request, or the reason why it was rejected.
    pub result: Result<Response, ApplyError>,
    /// The result of a conf change, or of an entry that reveals a refused learner. `None` for a
    /// replayed entry, which raft's configuration already includes.
    pub conf_change: Option<ConfChanged>,
    /// Whether the response must wait until the compaction's removals are committed to disk.
    pub physical_compaction: bool,
    /// Whether the request exceeded the quota, so that this member must raise its `NOSPACE` alarm.
    pub raise_no_space: bool,
    /// Whether a snapshot must be written to disk now, such as after a cluster version downgrade.
    pub force_snapshot: bool,
    /// Whether this is the empty entry with which a leader starts its term.
    pub is_empty: bool,
    /// Whether the entry was skipped because the state already contains it.
    pub replayed: bool,
    /// The kind of the request, if a request was applied.
    pub operation: Option<Operation>,
    /// The numbers of key operations that the request performed.
    pub counts: Counts,
}

/// The result of a conf change.
#[derive(Debug)]
pub struct ConfChanged {
    /// The change to pass to raft. A rejected change has member ID 0, which raft ignores.
    pub change: ConfChange,
    /// Why the change was rejected, if it was.
    pub refused: Option<ConfChangeError>,
    /// All members of the cluster after the change.
    pub members: Vec<Member>,
}

/// The response to an applied request. Only the revision is set in its header.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// The response to a put.
    Put(PutResponse),
    /// The response to a range request.
    Range(RangeResponse),
    /// The response to a delete request.
    DeleteRange(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// The response to a delete or a transaction, whose rows are read only when it is sent.
    Deferred(Box<(Self, DeferredRows)>),
    /// The response to a compaction request.
    Compaction(CompactionResponse),
    /// The response to a lease grant.
    LeaseGrant(LeaseGrantResponse),
    /// The response to a lease revocation.
    LeaseRevoke(LeaseRevokeResponse),
    /// The acknowledgement of lease checkpoints.
    LeaseCheckpoint,
    /// The response to an alarm request.
    Alarm(AlarmResponse),
    /// The response to a login or to a change of users and roles.
    Auth(AuthAnswer),
    /// The response to a v2 API request.
    V2(v2::Outcome),
    /// The result of an entry that has no response.
    Empty,
}

impl Response {
    /// Names the kind of request that was answered, for use in error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Put(_) => "put",
            Self::Range(_) => "range",
            Self::DeleteRange(_) => "delete range",
            Self::Txn(_) => "transaction",
            Self::Deferred(_) => "write that returns many rows",
            Self::Compaction(_) => "compaction",
            Self::LeaseGrant(_) => "lease grant",
            Self::LeaseRevoke(_) => "lease revocation",
            Self::LeaseCheckpoint => "lease checkpoint",
            Self::Alarm(_) => "alarm",
            Self::Auth(_) => "change of users and roles",
            Self::V2(_) => "request of the v2 API",
            Self::Empty => "nothing",
        }
    }
}

type Outcome = Result<Result<Response, ApplyError>, Fatal>;

/// Separates errors that reject a request from errors that must stop the process.
fn outcome<T>(
    index: LogIndex,
    result: Result<T, TxnError>,
    response: impl FnOnce(T) -> Response,
) -> Outcome {
    match result {
        Ok(answer) => Ok(Ok(response(answer))),
        Err(TxnError::Refused(error)) => Ok(Err(error)),
        Err(TxnError::Read(source)) => Err(Fatal::Read { index, source }),
    }
}

impl Store {
    /// Applies the next entry. After an error the state is undefined and the process must stop.
    pub fn apply(&mut self, entry: &Entry, now: Moment) -> Result<Applied, Fatal> {
        self.apply_decoded(entry, &Decoded::of(entry), now)
    }

    /// Like [`Self::apply`], for an entry that the caller has decoded.
    pub fn apply_decoded(
        &mut self,
        entry: &Entry,
        decoded: &Decoded,
        now: Moment,
    ) -> Result<Applied, Fatal> {
        let (index, term) = (LogIndex(entry.index()), Term(entry.term()));
        let mut applied = Applied {
            index,
            term,
            request: None,
            result: Ok(Response::Empty),
            conf_change: None,
            physical_compaction: false,
            raise_no_space: false,
            force_snapshot: false,
            is_empty: false,
            replayed: index <= self.applied.0,
            operation: None,
            counts: Counts::default(),
        };
        let data = entry.data.clone().unwrap_or_default();
        let legacy = match entry.r#type() {
            EntryType::EntryNormal => legacy::translated(&data),
            _ => None,
        };
        // Borrowed, because moving so large a type would cost every entry a copy.
        let legacy = legacy.as_ref().map(Result::as_ref).transpose();
        let legacy = legacy.map_err(|what| fatal(index, what))?;
        // etcd 3.7 panics on a v2 entry after the last snapshot, so cover it with a new snapshot.
        applied.force_snapshot = legacy.is_some();
        if entry.r#type() == EntryType::EntryConfChange {
            self.proposed_learners.note(entry);
        }
        if applied.replayed {
            return Ok(applied);
        }
        if index != self.applied.0.next() {
            return Err(fatal(index, format!("does not follow entry {}", self.applied.0)));
        }
        match EntryType::try_from(entry.r#type.unwrap_or_default()) {
            Ok(EntryType::EntryNormal) if data.is_empty() => applied.is_empty = true,
            Ok(EntryType::EntryNormal) => match legacy {
                Some(request) => self.apply_cluster(request, &mut applied).unwrap_or(Ok(()))?,
                None => self.apply_normal(decoded, &mut applied, now)?,
            },
            Ok(EntryType::EntryConfChange) => self.apply_conf_change(data, &mut applied)?,
            Ok(EntryType::EntryConfChangeV2) | Err(_) => {
                let number = entry.r#type.unwrap_or_default();
                return Err(fatal(index, format!("unsupported entry type {number}")));
            }
        }
        applied.counts = std::mem::take(&mut self.counts);
        self.applied = (index, term);
        self.marks.entries.push(EntryEnd {
            revision: self.view.revision(),
            compacted: self.compacted,
            journal_len: self.tables.active.journal_len(),
        });
        Ok(applied)
    }

    /// Rejects an entry that Quorate cannot apply in any state. A member checks its committed
    /// entries with this before it opens the WAL for writing, so that a data directory that only
    /// etcd can serve stays unchanged.
    pub fn check(entry: &Entry) -> Result<(), Fatal> {
        let index = LogIndex(entry.index());
        let data = entry.data.clone().unwrap_or_default();
        if entry.r#type() != EntryType::EntryNormal || data.is_empty() {
            return Ok(());
        }
        legacy::translated(&data).transpose().map(drop).map_err(|what| fatal(index, what))
    }

    fn apply_conf_change(&mut self, data: Bytes, applied: &mut Applied) -> Result<(), Fatal> {
        let index = applied.index;
        let mut change = proto::decode::<ConfChange>(data)
            .map_err(|error| fatal(index, format!("not a conf change: {error}")))?;
        applied.request = Some(RequestId(change.id()));
        let mut membership = self.shared.membership.write();
        let table = &self.tables.active;
        let result = membership
            .change(&change, self.options.max_learners, table)
            .map_err(|InvalidEntry(what)| fatal(index, what))?;
        if result.is_ok() {
            membership.store_conf_state(table);
        } else {
            change.node_id = Some(MemberId::NONE.0);
        }
        let members = membership.members().cloned().collect();
        applied.conf_change = Some(ConfChanged { change, refused: result.err(), members });
        Ok(())
    }

    fn apply_normal(
        &mut self,
        decoded: &Decoded,
        applied: &mut Applied,
        now: Moment,
    ) -> Result<(), Fatal> {
        let index = applied.index;
        let request = decoded.0.as_ref().map_err(|what| fatal(index, what))?;
        applied.request = Some(match (request.id, &request.header) {
            (0, None) => return Err(fatal(index, "the request has no ID")),
            (0, Some(header)) => RequestId(header.id),
            (id, _) => RequestId(id),
        });
        applied.operation = Operation::of(request);
        if let Some(result) = self.apply_cluster(request, applied) {
            return result;
        }
        applied.result = match self.refusal(request) {
            Err(error) => Err(error),
            Ok(()) => {
                // The request is applied anyway: the quota is local to this member, but the state
                // must be the same on all members.
                let raises =
                    !self.fits_quota(request) && !self.shared.is_raised(AlarmType::Nospace);
                let result = self.apply_request(request, applied, now)?;
                applied.raise_no_space = raises && result.is_ok();
                result
            }
        };
        Ok(())
    }

    /// Applies a cluster metadata request, which alarms never block. Returns `None` for other
    /// kinds.
    fn apply_cluster(
        &mut self,
        request: &InternalRaftRequest,
        applied: &mut Applied,
    ) -> Option<Result<(), Fatal>> {
        let index = applied.index;
        if let Some(set) = &request.cluster_version_set {
            return Some(self.set_cluster_version(set, applied));
        }
        if let Some(set) = &request.cluster_member_attr_set {
            applied.conf_change = self.add_refused_learner(MemberId(set.member_id));
            // etcd would panic if it had to replay this entry.
            applied.force_snapshot |= applied.conf_change.is_some();
            return Some(self.set_attributes(set).map_err(|InvalidEntry(what)| fatal(index, what)));
        }
        if let Some(set) = &request.downgrade_info_set {
            self.set_downgrade(set);
            return Some(Ok(()));
        }
        let test = request.downgrade_version_test.as_ref()?;
        if test.ver == NATIVE_MARK {
            self.make_native();
            // Force a commit, because the proposer waits until the mark is on disk.
            applied.force_snapshot = true;
        }
        Some(Ok(()))
    }

    fn set_cluster_version(
        &mut self,
        set: &ClusterVersionSetRequest,
        applied: &mut Applied,
    ) -> Result<(), Fatal> {
        let version = Version::parse(&set.ver)
            .ok_or_else(|| fatal(applied.index, format!("bad cluster version {:?}", set.ver)))?;
        let (major, minor) = self.options.server_version;
        if version.pair() > (major, minor) {
            return Err(fatal(
                applied.index,
                format!("cluster version {version} is above this server's {major}.{minor}"),
            ));
        }
        let mut membership = self.shared.membership.write();
        applied.force_snapshot |=
            membership.version().is_some_and(|before| version.pair() < before.pair());
        membership.set_version(version, &self.tables.active);
        drop(membership);
        self.follow_cluster_version();
        Ok(())
    }

    fn set_attributes(&mut self, set: &ClusterMemberAttrSetRequest) -> Result<(), InvalidEntry> {
        let attributes = set.member_attributes.clone().unwrap_or_default();
        let (name, client_urls) = (attributes.name, attributes.client_urls);
        let id = MemberId(set.member_id);
        self.shared.membership.write().set_attributes(id, name, client_urls, self.table())
    }

    fn set_downgrade(&mut self, set: &DowngradeInfoSetRequest) {
        let target_version = if set.enabled { set.ver.clone() } else { String::new() };
        let downgrade = Downgrade { target_version, enabled: set.enabled };
        self.shared.membership.write().set_downgrade(downgrade, &self.tables.active);
    }

    /// Checks the root requirement, the alarms and the permissions, in etcd's order.
    fn refusal(&self, request: &InternalRaftRequest) -> Result<(), ApplyError> {
        self.check_root(request)?;
        self.refused_by_alarm(request).map_or(Ok(()), Err)?;
        self.check_rights(request)
    }

    fn refused_by_alarm(&self, request: &InternalRaftRequest) -> Option<ApplyError> {
        let alarms = self.shared.alarms.read();
        let touches_state = request.put.is_some()
            || request.range.is_some()
            || request.delete_range.is_some()
            || request.txn.is_some()
            || request.compaction.is_some()
            || request.lease_grant.is_some()
            || request.lease_revoke.is_some()
            || request.v2.is_some();
        if touches_state && alarms.is_raised(AlarmType::Corrupt) {
            return Some(ApplyError::Corrupt);
        }
        let takes_space = request.put.is_some()
            || request.lease_grant.is_some()
            || request.txn.as_ref().is_some_and(|txn| quota::txn_cost(txn) > 0)
            || request.v2.as_ref().is_some_and(|request| quota::v2_cost(request) > 0);
        (takes_space && alarms.is_raised(AlarmType::Nospace)).then_some(ApplyError::NoSpace)
    }

    fn fits_quota(&self, request: &InternalRaftRequest) -> bool {
        let cost = if let Some(put) = &request.put {
            quota::put_cost(put)
        } else if let Some(txn) = &request.txn {
            quota::txn_cost(txn)
        } else if request.lease_grant.is_some() {
            LEASE_COST
        } else if let Some(request) = &request.v2 {
            quota::v2_cost(request)
        } else {
            0
        };
        self.shared.fits(self.tables.used_bytes(), cost)
    }

    fn apply_request(
        &mut self,
        request: &InternalRaftRequest,
        applied: &mut Applied,
        now: Moment,
    ) -> Outcome {
        let index = applied.index;
        if request.range.is_some() || reads_auth(request) {
            return Ok(Ok(Response::Empty));
        }
        if let Some(result) = self.change_auth(request, index, now) {
            return Ok(result.map(Response::Auth));
        }
        if let Some(put) = &request.put {
            return outcome(index, self.write(|writer| writer.put(put)), Response::Put);
        }
        if let Some(delete) = &request.delete_range {
            let run =
                |writer: &mut Writer<'_>| writer.delete_range(delete).map(Response::DeleteRange);
            return outcome(index, self.write_with_rows(run), identity);
        }
        if let Some(txn) = &request.txn {
            let has_caller = self.has_caller(applied.request);
            let run = |writer: &mut Writer<'_>| writer.txn(txn, has_caller).map(Response::Txn);
            return outcome(index, self.write_with_rows(run), identity);
        }
        if let Some(compaction) = &request.compaction {
            return Ok(self.compact(compaction, applied));
        }
        if let Some(grant) = &request.lease_grant {
            return Ok(self.grant(&self.with_final_ttl(request, *grant), now));
        }
        if let Some(revoke) = &request.lease_revoke {
            return outcome(index, self.revoke(revoke), Response::LeaseRevoke);
        }
        if let Some(alarm) = &request.alarm {
            let author = request.header.as_ref().map(|header| header.username.as_str());
            return Ok(self.alarm(*alarm, author == Some(schema::QUOTA_AUTHOR)));
        }
        if let Some(checkpoint) = &request.lease_checkpoint {
            self.checkpoint(checkpoint);
            return Ok(Ok(Response::LeaseCheckpoint));
        }
        if let Some(request) = &request.v2 {
            // The proposer has checked that the cluster may use native requests.
            self.make_native();
            let outcome = self.shared.v2.apply(request, &self.tables.active);
            return Ok(Ok(Response::V2(outcome)));
        }
        Err(fatal(index, "the request is empty or unknown to etcd 3.7"))
    }

    /// Whether a client may be waiting on this member for the response to `request`.
    fn has_caller(&self, request: Option<RequestId>) -> bool {
        let is_own = |id| RequestIds::may_be_of(id, self.options.member);
        !self.options.omits_foreign_ranges || request.is_some_and(is_own)
    }

    /// Runs one write transaction and publishes its changes.
    pub(crate) fn write<T>(
        &mut self,
        run: impl FnOnce(&mut Writer<'_>) -> Result<T, TxnError>,
    ) -> Result<T, TxnError> {
        let mut writer = Writer::new(&self.view, &self.shared.lessor, &self.tables.active);
        let answer = run(&mut writer);
        self.counts = writer.counts();
        let answer = answer?;
        let (changes, has_more) = writer.into_changes();
        self.publish_changes(changes, has_more);
        Ok(answer)
    }

    /// Runs a write transaction whose response may contain many rows, deferring them if enabled.
    fn write_with_rows(
        &mut self,
        run: impl FnOnce(&mut Writer<'_>) -> Result<Response, TxnError>,
    ) -> Result<Response, TxnError> {
        let (before, mut deferring) = (self.view.revision(), None);
        let defers = self.options.defers_long_rows;
        let response = self.write(|writer| {
            writer.deferring = defers.then(Deferring::default);
            let response = run(writer);
            deferring = writer.deferring.take();
            response
        })?;
        Ok(match deferring.and_then(|deferring| deferring.finish(before, &self.view)) {
            Some(rows) => Response::Deferred(Box::new((response, rows))),
            None => response,
        })
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.view.revision().0, ..ResponseHeader::default() })
    }

    fn compact(
        &mut self,
        request: &CompactionRequest,
        applied: &mut Applied,
    ) -> Result<Response, ApplyError> {
        let at = Revision(request.revision);
        if at <= self.compacted {
            return Err(ApplyError::Compacted);
        }
        if at > self.view.revision() {
            return Err(ApplyError::FutureRevision);
        }
        self.begin_compaction(at);
        applied.physical_compaction = request.physical;
        Ok(Response::Compaction(CompactionResponse { header: self.header() }))
    }

    pub(crate) fn grant(
        &mut self,
        request: &LeaseGrantRequest,
        now: Moment,
    ) -> Result<Response, ApplyError> {
        let lease = self.shared.lessor.grant(LeaseId(request.id), request.ttl, now)?;
        let key = schema::lease(LeaseId(lease.id));
        self.table().put(schema::LEASE, key, Bytes::from(lease.encode_to_vec()));
        Ok(Response::LeaseGrant(LeaseGrantResponse {
            header: self.header(),
            id: lease.id,
            ttl: lease.ttl,
            error: String::new(),
        }))
    }

    fn revoke(&mut self, request: &LeaseRevokeRequest) -> Result<LeaseRevokeResponse, TxnError> {
        let id = LeaseId(request.id);
        let shared = Arc::clone(&self.shared);
        if !shared.lessor.exists(id) {
            return Err(ApplyError::LeaseNotFound.into());
        }
        let is_reversed = is_on(Mutant::RevokeInAnyOrder) && self.options.member.0 % 2 == 1;
        self.write(|writer| {
            if is_reversed {
                let keys = shared.lessor.keys(id).unwrap_or_default();
                keys.iter().rev().for_each(|key| writer.delete_attached(key));
            }
            // Every member deletes the keys in ascending order.
            let mut from = Vec::new();
            while let Some(key) = shared.lessor.first_key(id, &from) {
                writer.delete_attached(&key);
                from = [&key[..], &[0]].concat();
            }
            // Remove the lease before watchers see the deletes, so that they find it gone.
            shared.lessor.remove(id);
            Ok(())
        })?;
        self.delete_lease(id);
        Ok(LeaseRevokeResponse { header: self.header() })
    }

    fn delete_lease(&self, id: LeaseId) {
        mutant!(RevokeLeavesRow, return);
        self.table().delete(schema::LEASE, schema::lease(id));
    }

    fn checkpoint(&mut self, request: &LeaseCheckpointRequest) {
        let persist =
            !self.shared.membership.read().has_old_etcd() || self.shared.lessor.keeps_checkpoints();
        for checkpoint in &request.checkpoints {
            let id = LeaseId(checkpoint.id);
            let row = self.shared.lessor.apply_checkpoint(id, checkpoint.remaining_ttl);
            // A stored checkpoint must be cleared whatever the setting is by now.
            if let Some(row) = row.filter(|row| persist || row.remaining_ttl == 0) {
                let row = Bytes::from(row.encode_to_vec());
                self.table().put(schema::LEASE, schema::lease(id), row);
            }
        }
    }

    fn alarm(&mut self, request: AlarmRequest, is_by_quota: bool) -> Result<Response, ApplyError> {
        let mut alarms = self.shared.alarms.write();
        let table = &self.tables.active;
        let (member, alarm) = (MemberId(request.member_id), request.alarm);
        let had_alarm = alarms.has(member, AlarmType::Nospace);
        let listed = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => alarms.list(alarm),
            Ok(AlarmAction::Activate) if alarm == AlarmType::None as i32 => Vec::new(),
            Ok(AlarmAction::Activate) => vec![alarms.activate(member, alarm, table)],
            Ok(AlarmAction::Deactivate) => {
                alarms.deactivate(member, alarm, table).into_iter().collect()
            }
            Err(_) => return Err(ApplyError::InvalidAlarmAction),
        };
        let has_alarm = alarms.has(member, AlarmType::Nospace);
        if has_alarm != had_alarm {
            alarms.attribute(
                member,
                (has_alarm && is_by_quota).then(|| self.view.revision()),
                table,
            );
        }
        Ok(Response::Alarm(AlarmResponse { header: None, alarms: listed }))
    }
}

fn fatal(index: LogIndex, what: impl ToString) -> Fatal {
    Fatal::Entry { index, what: what.to_string() }
}

/// Whether the request only reads auth state. etcd puts such reads into its log too.
const fn reads_auth(request: &InternalRaftRequest) -> bool {
    request.auth_status.is_some()
        || request.auth_user_get.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_get.is_some()
        || request.auth_role_list.is_some()
}
