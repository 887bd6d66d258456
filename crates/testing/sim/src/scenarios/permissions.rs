//! Scenarios about revoked credentials. They only create the situation; `checkers::access` judges
//! what the members do in it.

use std::task::{Poll, Waker};
use std::time::Duration;

use base::{LeaseId, MemberId, WatchId};
use node::requests::authorization::{Decision, Purpose, decide};
use node::requests::plan::{Entry as _, ListedKeys, Request, WatchedKeys, Way};
use node::requests::watch;
use proto::authpb::permission::Type;
use proto::etcdserverpb as pb;
use store::Response;
use store::auth::{Auth, AuthAnswer, ROOT, Right};

use super::{Scenario, each, ensure, once};
use crate::checkers::access::{Access, Credentials};
use crate::checkers::rights::{Named, Who};
use crate::clients::admin::{self, ANN};
use crate::clients::credentials::{login, verify};
use crate::clients::steps::{get, watch_all};
use crate::clients::{OperationId, propose};
use crate::history::{Call, Outcome};
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a token ends with its password",
        about: "An administrator's old JWT still permitted changes after a new password.",
        issue: None,
        run: tokens,
    },
    Scenario {
        name: "a lagging member does nothing for a revoked caller",
        about: "A member that had not applied a revocation proposed changes and answered reads.",
        issue: None,
        run: lagging,
    },
    Scenario {
        name: "a login without a secret makes no token",
        about: "The log index of a login at an etcd member with JWTs was a valid token.",
        issue: None,
        run: guessed,
    },
    Scenario {
        name: "the leader's keys of a lease are checked",
        about: "A lagging member checked its own keys of a lease, but returned the leader's.",
        issue: None,
        run: listed,
    },
    Scenario {
        name: "a restart does not undo auth disable",
        about: "With --auth-init-password-file, each start turned authentication on again.",
        issue: None,
        run: disabled,
    },
    Scenario {
        name: "a stalled watcher gets no event from after its permission",
        about: "A slow client got such events after it cancelled, or after its user was replaced.",
        issue: None,
        run: stalled,
    },
    Scenario {
        name: "a grant revokes first only beside an equal start key",
        about: "Widening a role's only permission took it away, for good if the member crashed.",
        issue: None,
        run: widened,
    },
];

const LEASE: i64 = 1 << 40;

/// A way in which [`ANN`] loses access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Revocation {
    Password,
    NewUser,
    Role,
    AuthEnable,
}

/// How a member learns of a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Log,
    Snapshot,
    Restart,
}

fn tokens(seed: u64) -> Report {
    let sources = [Source::Log, Source::Restart, Source::Snapshot].into_iter();
    let variants = sources.flat_map(|it| [(it, Revocation::Password), (it, Revocation::NewUser)]);
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, &(source, revocation)| {
            let member = set_up(world)?;
            let [simple, signed] = log_in(world)?;
            if source == Source::Snapshot {
                world.isolate(member);
            }
            revoke(world, revocation)?;
            if source != Source::Log {
                // These writes also bring the revocation into the databases.
                world.leave_behind(member)?;
            }
            world.restore_links();
            settle(world)?;
            if source == Source::Restart {
                world.restart_all()?;
                settle(world)?;
            }
            let renews = allows(world, member, &signed, &pb::LeaseKeepAliveRequest { id: LEASE });
            // Only the log tells a new user from a new password.
            match (revocation, source) {
                (Revocation::Password, _) => {
                    ensure(renews, || "the old JWT cannot renew a lease".to_owned())?;
                }
                (_, Source::Log) => {
                    ensure(!renews, || "the JWT of a deleted user renews a lease".to_owned())?;
                }
                _ => {}
            }
            for call in try_all(world, member, &[simple, signed]) {
                world.outcome_of(call)?;
            }
            let fresh = log_in(world)?;
            for call in try_all(world, member, &fresh) {
                let outcome = world.outcome_of(call)?;
                ensure(outcome != Outcome::Refused, || "a new token is refused".to_owned())?;
            }
            world.finish()
        },
    )
}

fn lagging(seed: u64) -> Report {
    use Revocation::{AuthEnable, NewUser, Password, Role};
    each(
        seed,
        [Password, NewUser, Role, AuthEnable],
        |_| Plan::quiet(seed, 3),
        |world, revocation| {
            let member = set_up(world)?;
            let [simple, signed] = log_in(world)?;
            if *revocation == AuthEnable {
                apply(world, pb::AuthDisableRequest {}.into_entry())?;
                settle(world)?;
            }
            world.hold_apply(member, Duration::from_secs(2))?;
            revoke(world, *revocation)?;
            for call in try_all(world, member, &[simple, signed, Credentials::None]) {
                world.outcome_of(call)?;
            }
            world.finish()
        },
    )
}

fn guessed(seed: u64) -> Report {
    once(seed, 3, |world| {
        let member = set_up(world)?;
        apply(world, login(ANN, ""))?;
        settle(world)?;
        let last = world.applied(member).get();
        let guesses = [0, 1, 2, 3].map(|back| Credentials::Guessed(format!(".{}", last - back)));
        for call in try_all(world, member, &guesses) {
            world.outcome_of(call)?;
        }
        world.finish()
    })
}

fn listed(seed: u64) -> Report {
    once(seed, 3, |world| {
        let (member, ann) = (set_up(world)?, Credentials::Certificate(ANN));
        world.hold_apply(member, Duration::from_secs(2))?;
        revoke(world, Revocation::Role)?;
        let put = pb::PutRequest { key: "secret".into(), lease: LEASE, ..Default::default() };
        world.call_with_retries(&Call::Put(put))?;
        let query = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
        ensure(allows(world, member, &ann, &query), || "no member lags".to_owned())?;
        let leader = world.wait_for_leader()?;
        let keys = world.member(leader).and_then(|it| it.shared().lessor().keys(LeaseId(LEASE)));
        let keys = keys.unwrap_or_default();
        if ListedKeys(&keys).way() == Way::ConfirmedView {
            world.get(member, "any")?;
        }
        if allows(world, member, &ann, &ListedKeys(&keys)) {
            record_secret(world, ann);
        }
        world.finish()
    })
}

fn disabled(seed: u64) -> Report {
    once(seed, 3, |world| {
        let member = set_up(world)?;
        apply(world, pb::AuthDisableRequest {}.into_entry())?;
        world.leave_behind(member)?;
        world.restart_all()?;
        settle(world)?;
        let is_known = world.running().all(|it| it.shared().auth().read(Auth::was_ever_enabled));
        ensure(is_known, || "a member would turn authentication on again".to_owned())?;
        world.finish()
    })
}

fn stalled(seed: u64) -> Report {
    use Revocation::{NewUser, Password, Role};
    let variants = [(NewUser, false), (Role, false), (Role, true), (Password, false)];
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, &(revocation, cancels)| {
            let member = set_up(world)?;
            let ann = Credentials::Running(ANN, world.newest_auth().0);
            let mut session = world.watch_together(member, [watch_all(0)])?.session;
            revoke(world, revocation)?;
            world.put("secret", "value")?;
            world.run_for(Duration::from_secs(1))?;
            if cancels {
                session.expel(WatchId(0), "");
            }
            let is_allowed = allows(world, member, &ann, &WatchedKeys::of(&watch_all(0)));
            let access = if is_allowed { watch::Access::Granted } else { watch::Access::Denied };
            while let Poll::Ready(response) = session.next_response(Waker::noop(), |_| access) {
                if response.is_some_and(|it| !it.events.is_empty()) {
                    record_secret(world, ann.clone());
                }
            }
            drop(session);
            world.finish()
        },
    )
}

/// Widens a permission while the order of permissions is in doubt. All members restart after the
/// grant's first entry, and the grant is then repeated.
fn widened(seed: u64) -> Report {
    const ROLE: &str = "app";
    let permit = |kind, end: &'static str| admin::permit(ROLE, kind, "a".into(), end.into());
    each(
        seed,
        [false, true],
        |_| Plan::quiet(seed, 3),
        |world, &has_equal_start| {
            set_up(world)?;
            let other = has_equal_start.then(|| permit(Type::Read, ""));
            for entry in [admin::role(ROLE)].into_iter().chain(other) {
                apply(world, entry)?;
            }
            apply(world, permit(Type::Read, "b"))?;
            let (grant, widened) = (permit(Type::Readwrite, "b"), vec![Type::Readwrite]);
            let interrupted = if has_equal_start { Vec::new() } else { widened.clone() };
            for (entries_max, expected) in [(1, interrupted), (2, widened)] {
                let leader = world.wait_for_leader()?;
                let shared = world.member(leader).expect("the leader runs").shared();
                shared.auth().doubt_role_order();
                let request = grant.auth_role_grant_permission.as_ref().expect("a grant");
                let revocation = shared.auth().revocation_before(request).map(|it| it.into_entry());
                for entry in revocation.into_iter().chain([grant.clone()]).take(entries_max) {
                    apply(world, entry)?;
                }
                settle(world)?;
                world.restart_all()?;
                settle(world)?;
                for member in world.running() {
                    let listed = member.shared().auth().read(|auth| auth.permissions_of(ROLE));
                    let listed = listed.into_iter().flatten().filter(|it| it.range_end == "b");
                    let rights = Vec::from_iter(listed.map(|it| it.perm_type()));
                    ensure(rights == expected, || format!("{} has {rights:?}", member.id))?;
                }
            }
            world.finish()
        },
    )
}

/// Grants a lease, and turns authentication on. Returns a follower.
fn set_up(world: &mut World) -> Result<MemberId, Failure> {
    world.call_with_retries(&Call::LeaseGrant(pb::LeaseGrantRequest { id: LEASE, ttl: 3_600 }))?;
    enable_auth(world)?;
    world.follower()
}

/// Turns authentication on, with [`ANN`] as a second administrator.
pub(super) fn enable_auth(world: &mut World) -> Result<(), Failure> {
    for name in [ROOT, ANN] {
        let add = admin::user(name, &mut world.rng);
        apply(world, add)?;
        apply(world, admin::give(name, ROOT))?;
    }
    apply(world, pb::AuthEnableRequest {}.into_entry())?;
    settle(world)
}

/// Applies an entry of root at the leader.
pub(super) fn apply(
    world: &mut World,
    entry: pb::InternalRaftRequest,
) -> Result<Response, Failure> {
    let (leader, root) = (world.wait_for_leader()?, Who { user: ROOT.into(), revision: 0 });
    let id = propose(world.member(leader).expect("the leader runs"), entry, root);
    world.after(leader)?;
    world.until("a change of users", |world| world.history.log.outcomes.contains_key(&id))?;
    world.history.log.outcomes[&id].clone().map_err(|error| Failure::Liveness(error.to_string()))
}

/// Waits until all members have applied what is committed now, and have exchanged their tokens.
pub(super) fn settle(world: &mut World) -> Result<(), Failure> {
    let leader = world.wait_for_leader()?;
    let index = world.committed(leader);
    world.until("all members", |world| world.running().all(|it| world.applied(it.id) >= index))?;
    world.run_for(Duration::from_secs(1))
}

/// Returns a simple token and a JWT of [`ANN`], once all members have applied the login.
pub(super) fn log_in(world: &mut World) -> Result<[Credentials; 2], Failure> {
    let credentials = log_in_at_leader(world)?;
    settle(world).map(|()| credentials)
}

pub(super) fn log_in_at_leader(world: &mut World) -> Result<[Credentials; 2], Failure> {
    let response = apply(world, login(ANN, "secret"))?;
    let Response::Auth(AuthAnswer::LoggedIn { token, revision, .. }) = response else {
        return Err(Failure::Liveness(format!("a login was answered with {response:?}")));
    };
    Ok([Credentials::Simple(ANN, revision, token), Credentials::Signed(ANN, revision)])
}

fn revoke(world: &mut World, revocation: Revocation) -> Result<(), Failure> {
    let entries = match revocation {
        Revocation::Password => vec![admin::new_password(ANN, &mut world.rng)],
        Revocation::NewUser => admin::replace_ann(&[ROOT], &mut world.rng),
        Revocation::Role => vec![admin::take(ANN, ROOT)],
        Revocation::AuthEnable => vec![pb::AuthEnableRequest {}.into_entry()],
    };
    entries.into_iter().try_for_each(|entry| apply(world, entry).map(drop))
}

/// Sends a read, a compaction and a lease revocation with each of the credentials.
fn try_all(world: &mut World, member: MemberId, all: &[Credentials]) -> Vec<OperationId> {
    let mut sent = Vec::new();
    for credentials in all {
        let compact = Call::Compact(pb::CompactionRequest { revision: 1, physical: false });
        for call in [get("key"), compact, Call::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE })] {
            let operation = world.send_call(member, call);
            let client = world.history.operations[operation].client;
            world.clients.credentials.insert(client, credentials.clone());
            sent.push(operation);
        }
    }
    sent
}

/// Whether a member allows a request without catching up.
fn allows(
    world: &mut World,
    member: MemberId,
    credentials: &Credentials,
    request: &dyn Request,
) -> bool {
    let member = world.member(member).expect("the member runs");
    let principal = verify(member, credentials);
    matches!(decide(&member.shared(), principal, request, Purpose::Serve, None), Decision::Allow(_))
}

/// Records that a caller has received the key that was written after the last change of users.
fn record_secret(world: &mut World, credentials: Credentials) {
    let (mut named, version) = (Named::default(), world.newest_auth());
    named.add(Right::Read, &"secret".into(), &"".into());
    world.history.accesses.push(Access { credentials, named, needs_root: false, version });
}
