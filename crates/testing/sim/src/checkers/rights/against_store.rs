//! Checks that a user without permission for a key can neither read nor change it. Random users,
//! roles, ranges and requests go through the real store, and are compared with the model.
//!
//! ```text
//!  request ─► checked and applied by the real store ─► keys in the answer, keys that changed
//!          └► the model: which keys does it use? ──────► may this user? ─► the same, or a bug
//! ```

use std::path::Path;

use base::{Moment, Rng};
use bytes::Bytes;
use node::requests::plan::{self, Streamed, WatchedKeys};
use prost::Message;
use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as Inner;
use proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserDeleteRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, Compare, DeleteRangeRequest,
    InternalRaftRequest, LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestHeader, RequestOp, TxnRequest,
    TxnResponse,
};
use proto::mvccpb::KeyValue;
use proto::raftpb::Entry;
use proto::v3lockpb::LockRequest;
use storage::bolt::{Database, Options};
use storage::disk::SimDisk;
use store::auth::{Identity, Right};
use store::{ApplyError, Response, Store, StoreOptions};

use super::{Named, Rights, Who};
use crate::history::Call;

const CASES_A_WORLD: usize = 500;
const LETTERS: &[u8] = b"abcdefg";
const USERS: [&str; 4] = ["ann", "bob", "\u{e9}ve", "root"];
const ROLES: [&str; 4] = ["r", "s", "t", "root"];
const LEASES: i64 = 3;

fn store() -> Store {
    let database = Database::open(&SimDisk::new(1), Path::new("db"), Options::default());
    let view = database.expect("memory takes a database").view();
    Store::open(view, StoreOptions::default(), Moment::default()).expect("a new one is whole")
}

struct World {
    rng: Rng,
    store: Store,
    model: Rights,
    index: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world =
            Self { rng: Rng::new(seed), store: store(), model: Rights::default(), index: 0 };
        for id in 1..=LEASES {
            let lease_grant = Some(LeaseGrantRequest { id, ttl: 1_000 });
            world.must(InternalRaftRequest { lease_grant, ..Default::default() });
        }
        for role in ROLES {
            let auth_role_add = Some(AuthRoleAddRequest { name: role.into() });
            world.must(InternalRaftRequest { auth_role_add, ..Default::default() });
        }
        world.add_user("root");
        world.grant_role("root", "root");
        world.enable(true);
        for _ in 0..12 {
            world.change();
        }
        world
    }

    fn apply(
        &mut self,
        mut request: InternalRaftRequest,
        who: Identity<'_>,
    ) -> Result<Response, ApplyError> {
        self.index += 1;
        let (username, auth_revision) = (who.user.to_owned(), who.revision);
        request.header = Some(RequestHeader { id: self.index, username, auth_revision });
        let data = Some(request.encode_to_vec().into());
        let entry = Entry { r#type: Some(0), term: Some(2), index: Some(self.index), data };
        self.store.apply(&entry, Moment::default()).expect("entries are requests").result
    }

    fn must(&mut self, request: InternalRaftRequest) {
        let revision = self.revision();
        let done = self.apply(request.clone(), Identity { user: "root", revision });
        done.expect("root may do everything");
        self.model.follow(&request);
    }

    fn revision(&self) -> u64 {
        self.store.handle().auth().read(store::auth::Auth::revision)
    }

    fn enable(&mut self, is_enabled: bool) {
        let (auth_enable, auth_disable) = match is_enabled {
            true => (Some(AuthEnableRequest {}), None),
            false => (None, Some(AuthDisableRequest {})),
        };
        self.must(InternalRaftRequest { auth_enable, auth_disable, ..Default::default() });
    }

    fn add_user(&mut self, user: &'static str) {
        let options = Some(UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: user.into(), options, ..Default::default() };
        self.must(InternalRaftRequest { auth_user_add: Some(add), ..Default::default() });
    }

    fn grant_role(&mut self, user: &'static str, role: &'static str) {
        let grant = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.must(InternalRaftRequest { auth_user_grant_role: Some(grant), ..Default::default() });
    }

    /// Changes a user, a role, or whether authentication is on.
    fn change(&mut self) {
        let (user, role) = (*self.rng.pick(&USERS[..3]), *self.rng.pick(&ROLES[..3]));
        let has_user = self.model.has_user(user);
        let has_role = self.model.users.get(user).is_some_and(|roles| roles.contains(role));
        match self.rng.below(9) {
            0 => {
                let is_enabled = self.model.is_enabled;
                self.enable(!is_enabled);
            }
            1 if has_user => {
                let delete = Some(AuthUserDeleteRequest { name: user.into() });
                self.must(InternalRaftRequest { auth_user_delete: delete, ..Default::default() });
            }
            2 if has_role => {
                let revoke = AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
                let auth_user_revoke_role = Some(revoke);
                self.must(InternalRaftRequest { auth_user_revoke_role, ..Default::default() });
            }
            _ if !has_user => self.add_user(user),
            3 | 4 if !has_role => self.grant_role(user, role),
            5 if !self.model.roles[role].is_empty() => {
                let Permission { key, range_end, .. } =
                    self.rng.pick(&self.model.roles[role]).clone();
                let revoke = AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
                let auth_role_revoke_permission = Some(revoke);
                self.must(InternalRaftRequest {
                    auth_role_revoke_permission,
                    ..Default::default()
                });
            }
            _ => self.grant_permission(role),
        }
    }

    fn grant_permission(&mut self, role: &'static str) {
        let kind = *self.rng.pick(&[Type::Read, Type::Write, Type::Readwrite]);
        let (key, range_end) = self.keys();
        let perm = Some(Permission { perm_type: kind as i32, key, range_end });
        let grant = AuthRoleGrantPermissionRequest { name: role.into(), perm };
        let auth_role_grant_permission = Some(grant);
        self.must(InternalRaftRequest { auth_role_grant_permission, ..Default::default() });
    }

    /// Returns a random single key or non-empty range.
    fn keys(&mut self) -> (Bytes, Bytes) {
        let first = self.rng.below(LETTERS.len() as u64) as usize;
        let key = Bytes::copy_from_slice(&LETTERS[first..=first]);
        let end = match self.rng.below(4) {
            0 => Bytes::from_static(&[0]),
            1 if first + 1 < LETTERS.len() => {
                let last = first + 1 + self.rng.below((LETTERS.len() - first - 1) as u64) as usize;
                Bytes::copy_from_slice(&LETTERS[last..=last])
            }
            _ => Bytes::new(),
        };
        (key, end)
    }

    fn lease(&mut self) -> i64 {
        if self.rng.one_in(3) { 1 + self.rng.below(LEASES as u64) as i64 } else { 0 }
    }

    fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.keys();
        let count_only = self.rng.one_in(4);
        RangeRequest { key, range_end, count_only, serializable: true, ..Default::default() }
    }

    fn put(&mut self) -> PutRequest {
        let ((key, _), lease, prev_kv) = (self.keys(), self.lease(), self.rng.one_in(3));
        PutRequest { key, lease, prev_kv, value: "v".into(), ..Default::default() }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let ((key, range_end), prev_kv) = (self.keys(), self.rng.one_in(3));
        DeleteRangeRequest { key, range_end, prev_kv }
    }

    /// Generates a transaction that writes at most one key, so that it is otherwise valid.
    fn txn(&mut self, depth: u32, writes: bool) -> TxnRequest {
        let compare = (0..self.rng.below(2)).map(|_| {
            let (key, range_end) = self.keys();
            Compare { key, range_end, ..Default::default() }
        });
        let compare = compare.collect();
        let [success, failure] = [0, 1].map(|_| {
            let mut ops = Vec::new();
            if self.rng.one_in(2) {
                ops.push(Op::RequestRange(self.range()));
            }
            match self.rng.below(4) {
                0 if writes => ops.push(Op::RequestPut(self.put())),
                1 if writes => ops.push(Op::RequestDeleteRange(self.delete())),
                2 if depth > 0 => ops.push(Op::RequestTxn(self.txn(depth - 1, writes))),
                _ => {}
            }
            ops.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
        });
        TxnRequest { compare, success, failure }
    }

    /// Returns all stored rows.
    fn rows(&self) -> Vec<KeyValue> {
        let (key, range_end) = (Bytes::from_static(&[0]), Bytes::from_static(&[0]));
        let request = RangeRequest { key, range_end, ..Default::default() };
        let mut rows = Vec::new();
        let view = self.store.handle().view();
        let mut sink = |row: &[u8]| rows.push(KeyValue::decode(row).expect("a row"));
        view.range(&request, &mut sink).expect("the newest revision is there");
        rows
    }
}

/// The rows whose values a response reveals.
fn shown(answer: &Response) -> Vec<KeyValue> {
    match answer {
        Response::Range(range) => range.kvs.clone(),
        Response::Put(put) => put.prev_kv.iter().cloned().collect(),
        Response::DeleteRange(delete) => delete.prev_kvs.clone(),
        Response::Txn(txn) => shown_in(txn),
        _ => Vec::new(),
    }
}

fn shown_in(txn: &TxnResponse) -> Vec<KeyValue> {
    let inner = txn.responses.iter().filter_map(|op| op.response.as_ref());
    inner
        .flat_map(|inner| match inner {
            Inner::ResponseRange(range) => range.kvs.clone(),
            Inner::ResponsePut(put) => put.prev_kv.iter().cloned().collect(),
            Inner::ResponseDeleteRange(delete) => delete.prev_kvs.clone(),
            Inner::ResponseTxn(nested) => shown_in(nested),
        })
        .collect()
}

/// A caller and the auth revision at which it was authenticated.
struct Caller {
    user: &'static str,
    revision: u64,
}

impl World {
    /// Sends one random request as `caller`. Returns whether it was allowed.
    fn case(&mut self, caller: &Caller) -> bool {
        let who = Identity { user: caller.user, revision: caller.revision };
        let (before, mut named) = (self.rows(), Named::default());
        let lease = 1 + self.rng.below(LEASES as u64) as i64;
        let judged = match self.rng.below(10) {
            0 => {
                let (key, end) = self.keys();
                named.add(Right::Read, &key, &end);
                self.judge(who, &WatchedKeys { key: &key, range_end: &end })
            }
            1 => {
                let range = self.range();
                named.add(Right::Read, &range.key, &range.range_end);
                self.judge(who, &Streamed(range))
            }
            2 => {
                let keys = self.rng.one_in(2);
                named.lease(Right::Read, if keys { lease } else { 0 }, before.iter());
                self.judge(who, &LeaseTimeToLiveRequest { id: lease, keys })
            }
            3 => {
                (1..=LEASES).for_each(|id| named.lease(Right::Read, id, before.iter()));
                self.judge(who, &LeaseLeasesRequest {})
            }
            4 => {
                named.add(Right::Read, &"b/".into(), &"b0".into());
                self.judge(who, &LockRequest { name: "b".into(), lease: 0 })
            }
            5 => {
                let txn = self.txn(3, false);
                named.call(&Call::Txn(txn.clone()), before.iter());
                self.judge(who, &txn)
            }
            6 if self.rng.one_in(8) => {
                let call = Call::LeaseRevoke(LeaseRevokeRequest { id: lease });
                named.call(&call, before.iter());
                let ended = self.execute(who, call);
                if ended.is_ok() {
                    let lease_grant = Some(LeaseGrantRequest { id: lease, ttl: 1_000 });
                    self.must(InternalRaftRequest { lease_grant, ..Default::default() });
                }
                ended
            }
            kind => {
                let call = match kind {
                    7 => Call::Put(self.put()),
                    8 => Call::DeleteRange(self.delete()),
                    _ => Call::Txn(self.txn(3, true)),
                };
                named.call(&call, before.iter());
                self.execute(who, call)
            }
        };
        let asked = Who { user: caller.user.to_owned(), revision: caller.revision };
        let is_allowed = !self.model.is_enabled || self.model.may_name(&asked, &named);
        assert_eq!(judged.is_ok(), is_allowed, "{asked:?}: {named:?}, where {:?}", self.model);
        judged.is_ok()
    }

    /// Checks permissions as a server does before a read.
    fn judge(&self, who: Identity<'_>, request: &dyn plan::Request) -> Result<(), ApplyError> {
        let shared = self.store.handle();
        let lessor = shared.lessor();
        shared.auth().read(|auth| plan::rights(request, &mut |need| auth.judge(who, need, lessor)))
    }

    /// Applies a call as the caller's log entry, and checks its effect against the model.
    fn execute(&mut self, who: Identity<'_>, call: Call) -> Result<(), ApplyError> {
        let before = self.rows();
        let answer = self.apply(call.into(), who)?;
        let after = self.rows();
        if self.model.is_enabled {
            for row in shown(&answer) {
                assert!(self.model.may(who.user, Right::Read, &row.key, &[]), "{row:?} is shown");
            }
            let is_other = |row: &&KeyValue, others: &[KeyValue]| !others.contains(row);
            let changed = before.iter().filter(|row| is_other(row, &after));
            for row in changed.chain(after.iter().filter(|row| is_other(row, &before))) {
                assert!(
                    self.model.may(who.user, Right::Write, &row.key, &[]),
                    "{row:?} is changed"
                );
            }
        }
        Ok(())
    }
}

#[test]
fn no_request_finds_a_way_to_a_key_that_is_not_its_callers() {
    let (mut allowed, mut refused) = (0, 0);
    let worlds = fuzz_decoders::few_or(50, 200);
    for seed in 0..worlds {
        let mut world = World::new(seed);
        let revision = world.revision();
        let mut callers = USERS.map(|user| Caller { user, revision });
        for _ in 0..CASES_A_WORLD {
            if world.rng.one_in(12) {
                world.change();
            }
            let caller = &mut callers[world.rng.below(USERS.len() as u64) as usize];
            // Refresh only some callers, so that others keep an old auth revision.
            if world.rng.one_in(4) {
                caller.revision = world.revision();
            }
            match world.case(caller) {
                true => allowed += 1,
                false => refused += 1,
            }
        }
    }
    let enough = worlds as usize * CASES_A_WORLD / 5;
    assert!(allowed > enough && refused > enough, "{allowed} allowed, {refused} refused");
}
