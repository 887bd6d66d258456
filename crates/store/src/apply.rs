//! Applies entries of the log.
//!
//! ```text
//!  entry ─► new? ─► root's? > Corrupt > Capped > rights > Quota > the state itself
//!             └ no: nothing is left to do (alarms)            (answers NoSpace, applies)
//! ```
//!
//! *Invariants.*
//! 1. Entries come without a gap; one at or below the consistent index changes nothing.
//! 2. The applied index advances with every entry, also when its request is refused.
//! 3. An alarm takes effect with the entry after the one that raised it.
//!
//! *Absent.* Reads that were put into the log: they have no caller. The rights of callers:
//! [`crate::auth`].
//!
//! *Contract.* `server/etcdserver/apply` and `apply` of `server/etcdserver/server.go` of etcd
//! v3.7.

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::Ordering;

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
use crate::error::{ApplyError, ConfChangeError, Fatal};
use crate::lease::LeaseError;
use crate::legacy;
use crate::membership::{Downgrade, InvalidEntry, Member};
use crate::mvcc::deferred::{DeferredRows, Deferring};
use crate::mvcc::row::bodies;
use crate::mvcc::txn::TxnError;
use crate::mvcc::write::Writer;
use crate::operation::{Counts, Operation};
use crate::quota::{self, LEASE_COST};
use crate::schema;
use crate::store::{FIRST_STORED_VERSION, Store};
use crate::v2;
use crate::version::Version;

/// The version in a request that changes nothing in any etcd, whose tests have it. Here it marks
/// directories that may hold requests of ours.
pub const NATIVE_MARK: &str = "3.6.0+quorate-native";

/// The result of applying an entry.
#[derive(Debug)]
pub struct Applied {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The request; `None` for a leader's empty entry.
    pub request: Option<RequestId>,
    /// The response.
    pub result: Result<Response, ApplyError>,
    /// The result of a conf change. `None` for other entries, and when the entry was in the state
    /// already: then raft's configuration has it too.
    pub conf_change: Option<ConfChanged>,
    /// The response is due when the compaction has removed its rows and they are committed.
    pub physical_compaction: bool,
    /// The request did not fit the quota: this member is to raise NOSPACE for itself.
    pub raise_no_space: bool,
    /// The cluster's version was lowered: a snapshot is to be written to disk.
    pub force_snapshot: bool,
    /// The entry is a leader's first in its term.
    pub is_empty: bool,
    /// The entry was in the state already.
    pub replayed: bool,
    /// The kind of the request, when it was applied.
    pub operation: Option<Operation>,
    /// What it has done to the keys.
    pub counts: Counts,
}

/// The result of a conf change.
#[derive(Debug)]
pub struct ConfChanged {
    /// What to give to raft: the change, or one of no member when it was refused.
    pub change: ConfChange,
    /// Why it was refused.
    pub refused: Option<ConfChangeError>,
    /// All members after it.
    pub members: Vec<Member>,
}

/// A response. Of the header, only the revision is filled in.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// To a put.
    Put(PutResponse),
    /// To a range.
    Range(RangeResponse),
    /// To a delete.
    DeleteRange(DeleteRangeResponse),
    /// To a transaction.
    Txn(TxnResponse),
    /// To a delete or a transaction, without the rows that are read when it is sent.
    Deferred(Box<(Self, DeferredRows)>),
    /// To a compaction.
    Compaction(CompactionResponse),
    /// To a lease's grant.
    LeaseGrant(LeaseGrantResponse),
    /// To a lease's revocation.
    LeaseRevoke(LeaseRevokeResponse),
    /// To checkpoints of leases.
    LeaseCheckpoint,
    /// To an alarm request.
    Alarm(AlarmResponse),
    /// To a request about users and roles.
    Auth(AuthAnswer),
    /// To a request of the v2 API.
    V2(v2::Outcome),
    /// Of entries without a response.
    Empty,
}

impl Response {
    /// The kind of its request, for errors.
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

/// Separates a request's own error from those that stop the process.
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
    /// Applies the next entry. An error stops the process: the state is undefined then.
    pub fn apply(&mut self, entry: &Entry, now: Moment) -> Result<Applied, Fatal> {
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
        let legacy = legacy.transpose().map_err(|what| fatal(index, what))?;
        // etcd 3.7 panics where such an entry follows the last snapshot.
        applied.force_snapshot = legacy.is_some();
        if applied.replayed {
            return Ok(applied);
        }
        if index != self.applied.0.next() {
            return Err(fatal(index, format!("does not follow entry {}", self.applied.0)));
        }
        match EntryType::try_from(entry.r#type.unwrap_or_default()) {
            Ok(EntryType::EntryNormal) if data.is_empty() => applied.is_empty = true,
            Ok(EntryType::EntryNormal) => match legacy {
                Some(request) => self.apply_cluster(&request, &mut applied).unwrap_or(Ok(()))?,
                None => self.apply_normal(data, &mut applied, now)?,
            },
            Ok(EntryType::EntryConfChange) => self.apply_conf_change(data, &mut applied)?,
            Ok(EntryType::EntryConfChangeV2) | Err(_) => {
                let number = entry.r#type.unwrap_or_default();
                return Err(fatal(index, format!("entry type {number} is not in use by etcd")));
            }
        }
        applied.counts = std::mem::take(&mut self.counts);
        self.applied = (index, term);
        Ok(applied)
    }

    /// Refuses an entry that cannot be applied here, whatever the state is. A member checks the
    /// committed entries with this before it opens its log for writing, so that a directory that
    /// needs etcd stays unchanged. `database` has the entries up to there already.
    pub fn check(entry: &Entry) -> Result<(), Fatal> {
        let index = LogIndex(entry.index());
        let data = entry.data.clone().unwrap_or_default();
        if entry.r#type() != EntryType::EntryNormal || data.is_empty() {
            return Ok(());
        }
        if let Some(translated) = legacy::translated(&data) {
            return translated.map(|_| ()).map_err(|what| fatal(index, what));
        }
        Ok(())
    }

    fn apply_conf_change(&mut self, data: Bytes, applied: &mut Applied) -> Result<(), Fatal> {
        let index = applied.index;
        let mut change = proto::decode::<ConfChange>(data)
            .map_err(|error| fatal(index, format!("not a conf change: {error}")))?;
        applied.request = Some(RequestId(change.id()));
        let mut membership = self.shared.membership.write();
        let table = &self.tables.active;
        let result = membership
            .change(&change, self.options.learners_max, table)
            .map_err(|InvalidEntry(what)| fatal(index, what))?;
        if result.is_ok() {
            let row = serde_json::to_vec(&membership.conf_state())
                .map_err(|error| fatal(index, error.to_string()))?;
            table.put(schema::META, schema::name(schema::CONF_STATE), Bytes::from(row));
        } else {
            change.node_id = Some(MemberId::NONE.0);
        }
        let members = membership.members().cloned().collect();
        applied.conf_change = Some(ConfChanged { change, refused: result.err(), members });
        Ok(())
    }

    fn apply_normal(
        &mut self,
        data: Bytes,
        applied: &mut Applied,
        now: Moment,
    ) -> Result<(), Fatal> {
        let index = applied.index;
        check_nesting(&data).map_err(|what| fatal(index, what))?;
        let request: InternalRaftRequest =
            proto::decode(data).map_err(|error| fatal(index, format!("not a request: {error}")))?;
        applied.request = Some(match (request.id, &request.header) {
            (0, None) => return Err(fatal(index, "request without an id".into())),
            (0, Some(header)) => RequestId(header.id),
            (id, _) => RequestId(id),
        });
        applied.operation = Operation::of(&request);
        if let Some(result) = self.apply_cluster(&request, applied) {
            return result;
        }
        let no_space_before = self.shared.is_raised(AlarmType::Nospace);
        applied.result = match self.refusal(&request) {
            Err(error) => Err(error),
            Ok(()) => {
                let fits = self.fits_quota(&request);
                match self.apply_request(&request, applied, now)? {
                    // Applied all the same: the quota is this member's, the state is that of all
                    // members.
                    Ok(_) if !fits => Err(ApplyError::NoSpace),
                    result => result,
                }
            }
        };
        applied.raise_no_space = applied.result == Err(ApplyError::NoSpace) && !no_space_before;
        Ok(())
    }

    /// Requests that no alarm stops. `None` for others.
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
            return Some(self.set_attributes(set).map_err(|InvalidEntry(what)| fatal(index, what)));
        }
        if let Some(set) = &request.downgrade_info_set {
            self.set_downgrade(set);
            return Some(Ok(()));
        }
        let test = request.downgrade_version_test.as_ref()?;
        if test.ver == NATIVE_MARK {
            self.make_native();
            // The caller waits until the removal is on disk.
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

    /// Why a request is refused, whatever it asks for.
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
        if request.range.is_some() || asks_auth(request) {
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
            return Ok(self.grant(grant, now));
        }
        if let Some(revoke) = &request.lease_revoke {
            return outcome(index, self.revoke(revoke), Response::LeaseRevoke);
        }
        if let Some(alarm) = &request.alarm {
            return Ok(self.alarm(*alarm));
        }
        if let Some(checkpoint) = &request.lease_checkpoint {
            self.checkpoint(checkpoint);
            return Ok(Ok(Response::LeaseCheckpoint));
        }
        if let Some(request) = &request.v2 {
            // Its proposer has checked that.
            self.make_native();
            let outcome = self.shared.v2.apply(request, &self.tables.active);
            return Ok(Ok(Response::V2(outcome)));
        }
        Err(fatal(index, "empty request, or one that etcd 3.7 does not know".into()))
    }

    /// Whether a caller may wait here for the response.
    fn has_caller(&self, request: Option<RequestId>) -> bool {
        let is_own = |id| RequestIds::may_be_of(id, self.options.member);
        !self.options.omits_foreign_ranges || request.is_some_and(is_own)
    }

    /// Runs one transaction and publishes what it changed.
    pub(crate) fn write<T>(
        &mut self,
        run: impl FnOnce(&mut Writer<'_>) -> Result<T, TxnError>,
    ) -> Result<T, TxnError> {
        let mut writer = Writer::new(&self.view, &self.shared.lessor, &self.tables.active);
        let answer = run(&mut writer);
        self.counts = writer.counts();
        let answer = answer?;
        let changes = writer.into_changes();
        self.publish_changes(&changes);
        Ok(answer)
    }

    /// Runs a transaction that may return many rows.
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
        let keys = self.keys_of(id).ok_or(ApplyError::LeaseNotFound)?;
        self.write(|writer| {
            for key in &keys {
                writer.delete_attached(key);
            }
            // A notified caller must find the lease gone.
            shared.lessor.remove(id);
            Ok(())
        })?;
        self.delete_lease(id);
        Ok(LeaseRevokeResponse { header: self.header() })
    }

    /// The keys that go with a lease, in the order in which every member deletes them.
    fn keys_of(&self, id: LeaseId) -> Option<Vec<Bytes>> {
        let mut keys = self.shared.lessor.keys(id)?;
        if is_on(Mutant::RevokeInAnyOrder) && self.options.member.0 % 2 == 1 {
            keys.reverse();
        }
        Some(keys)
    }

    fn delete_lease(&self, id: LeaseId) {
        if is_on(Mutant::RevokeLeavesRow) {
            return;
        }
        self.table().delete(schema::LEASE, schema::lease(id));
    }

    fn checkpoint(&mut self, request: &LeaseCheckpointRequest) {
        let version = self.shared.membership.read().version().map(Version::pair);
        let persist = version.is_some_and(|version| version >= FIRST_STORED_VERSION)
            || self.shared.lessor.keeps_checkpoints();
        for checkpoint in &request.checkpoints {
            let id = LeaseId(checkpoint.id);
            let row = self.shared.lessor.apply_checkpoint(id, checkpoint.remaining_ttl);
            if let Some(row) = row.filter(|_| persist) {
                let row = Bytes::from(row.encode_to_vec());
                self.table().put(schema::LEASE, schema::lease(id), row);
            }
        }
    }

    fn alarm(&mut self, request: AlarmRequest) -> Result<Response, ApplyError> {
        let mut alarms = self.shared.alarms.write();
        let table = &self.tables.active;
        let (member, alarm) = (MemberId(request.member_id), request.alarm);
        let had_alarm = alarms.has(self.options.member, AlarmType::Nospace);
        let listed = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => alarms.list(alarm),
            Ok(AlarmAction::Activate) if alarm == AlarmType::None as i32 => Vec::new(),
            Ok(AlarmAction::Activate) => vec![alarms.activate(member, alarm, table)],
            Ok(AlarmAction::Deactivate) => {
                alarms.deactivate(member, alarm, table).into_iter().collect()
            }
            Err(_) => return Err(ApplyError::InvalidAlarmAction),
        };
        let has_alarm = alarms.has(self.options.member, AlarmType::Nospace);
        if has_alarm != had_alarm {
            let ran_short = self.shared.ran_short.swap(false, Ordering::Relaxed);
            *self.shared.quota_alarm.write() =
                (has_alarm && ran_short).then(|| self.view.revision());
        }
        Ok(Response::Alarm(AlarmResponse { header: None, alarms: listed }))
    }
}

impl From<LeaseError> for ApplyError {
    fn from(error: LeaseError) -> Self {
        match error {
            LeaseError::NotFound => Self::LeaseNotFound,
            LeaseError::Exists => Self::LeaseExists,
            LeaseError::TtlTooLarge => Self::TtlTooLarge,
        }
    }
}

fn fatal(index: LogIndex, what: String) -> Fatal {
    Fatal::Entry { index, what }
}

/// Whether it reads users or roles: etcd puts such reads into its log, too.
const fn asks_auth(request: &InternalRaftRequest) -> bool {
    request.auth_status.is_some()
        || request.auth_user_get.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_get.is_some()
        || request.auth_role_list.is_some()
}

/// Bounds the nesting of a transaction before the recursive decoder sees it.
fn check_nesting(data: &[u8]) -> Result<(), String> {
    const TXN: u64 = 6;
    bodies(data, TXN).try_for_each(|txn| {
        proto::check_nesting(txn, base::limits::TXN_DEPTH_MAX).map_err(|error| error.to_string())
    })
}
