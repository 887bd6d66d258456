//! Lists the permissions that a request needs. The traversal covers both branches of a transaction,
//! compares, nested transactions, previous values, and the keys attached to leases.
//!
//! *Invariants.* Requests in the log need exactly the permissions that etcd requires, because these
//! decide whether an entry has an effect.

use std::fmt;

use base::LeaseId;
use base::mutant::{Mutant, is_on};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use crate::error::ApplyError;

/// A kind of access to keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// Permission to read keys.
    Read,
    /// Permission to put and delete keys.
    Write,
}

impl Right {
    /// The name of the permission in the logs.
    pub const fn name(self) -> &'static str {
        if matches!(self, Self::Read) { "read" } else { "write" }
    }
}

/// One requirement that the caller of a request must meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// No requirement: even an anonymous caller is allowed.
    Nothing,
    /// The caller must be authenticated.
    User,
    /// The caller must have the root role.
    Root,
    /// The caller needs access to a key or a key range, given as `key` and `range_end`.
    Keys(Right, &'a [u8], &'a [u8]),
    /// The caller needs access to every key that is attached to a lease.
    Leased(Right, LeaseId),
    /// The caller must be able to read the keys of all leases.
    AllLeased,
    /// The caller must be this user or have the root role.
    Itself(&'a str),
    /// The caller must have this role or the root role.
    Role(&'a str),
}

impl fmt::Display for Need<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Nothing => write!(f, "nothing"),
            Self::User => write!(f, "a user"),
            Self::Root => write!(f, "role root"),
            Self::Itself(name) => write!(f, "to be {name}"),
            Self::Role(role) => write!(f, "role {role}"),
            Self::Leased(right, id) => write!(f, "{} of the keys of lease {id}", right.name()),
            Self::AllLeased => write!(f, "read of the keys of all leases"),
            Self::Keys(right, key, []) => write!(f, "{} of {}", right.name(), key.escape_ascii()),
            Self::Keys(right, key, end) => {
                write!(f, "{} of [{}, {})", right.name(), key.escape_ascii(), end.escape_ascii())
            }
        }
    }
}

/// A callback that checks each requirement in turn. The first error ends the traversal.
pub type Judge<'j> = dyn FnMut(Need<'_>) -> Result<(), ApplyError> + 'j;

/// Checks the permission that a range request needs.
pub fn range(request: &RangeRequest, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    judge(Need::Keys(Right::Read, &request.key, &request.range_end))
}

/// Checks the permissions for a put, including write access to the other keys of its lease.
pub fn put(request: &PutRequest, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    judge(Need::Keys(Right::Write, &request.key, &[]))?;
    judge(Need::Leased(Right::Write, LeaseId(request.lease)))?;
    if request.prev_kv {
        judge(Need::Keys(Right::Read, &request.key, &[]))?;
    }
    Ok(())
}

/// Checks the permissions that a delete request needs.
pub fn delete(request: &DeleteRangeRequest, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    judge(Need::Keys(Right::Write, &request.key, &request.range_end))?;
    if request.prev_kv {
        judge(Need::Keys(Right::Read, &request.key, &request.range_end))?;
    }
    Ok(())
}

fn both_branches(request: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    let skipped = if is_on(Mutant::SkipBranchOfRights) { request.failure.len() } else { 0 };
    request.success.iter().chain(request.failure.iter().skip(skipped))
}

/// Checks the permissions for a transaction's compares and for both of its branches.
pub fn txn(request: &TxnRequest, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
    for compare in &request.compare {
        judge(Need::Keys(Right::Read, &compare.key, &compare.range_end))?;
    }
    for op in both_branches(request) {
        match &op.request {
            Some(Request::RequestRange(nested)) => range(nested, judge)?,
            Some(Request::RequestPut(nested)) => put(nested, judge)?,
            Some(Request::RequestDeleteRange(nested)) => delete(nested, judge)?,
            Some(Request::RequestTxn(nested)) => txn(nested, judge)?,
            None => {}
        }
    }
    Ok(())
}

/// Checks the permissions for a log entry at apply time. Other kinds of requests are checked only
/// before they are proposed.
pub(crate) fn entry(
    request: &InternalRaftRequest,
    judge: &mut Judge<'_>,
) -> Result<(), ApplyError> {
    if let Some(request) = &request.put {
        put(request, judge)
    } else if let Some(request) = &request.delete_range {
        delete(request, judge)
    } else if let Some(request) = &request.txn {
        txn(request, judge)
    } else if let Some(revoke) = &request.lease_revoke {
        judge(Need::Leased(Right::Write, LeaseId(revoke.id)))
    } else {
        Ok(())
    }
}

/// Whether a request changes auth state or lists users or roles. Such a request requires the root
/// role, regardless of active alarms.
pub(crate) fn is_for_root(request: &InternalRaftRequest) -> bool {
    request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_list.is_some()
}
