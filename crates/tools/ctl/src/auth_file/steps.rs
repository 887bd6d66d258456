//! Orders the requests that lead from one state of users and roles to another.
//!
//! *Invariants.* After each step, no user has a right that it has in neither state. A user loses a
//! right that it has in both states only if every remaining step would do harm, and is then named.
//! Such an order exists, because a revocation gives no right, and after all revocations every grant
//! leads to the wanted state.
//!
//! *Contract.* `RoleGrantPermission` and `RoleRevokePermission` in `server/auth/store.go` of etcd
//! v3.7. A grant replaces the type of the same range only if that is the first with its start key,
//! and otherwise adds a permission. A revocation removes all permissions with the range.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::key::KeyRange;
use bytes::Bytes;
use proto::authpb::Permission;
use proto::authpb::permission::Type;

use crate::explore::text;
use crate::unattended::ROOT;

/// The key and the range end of a permission.
pub(super) type Range = (Bytes, Bytes);

/// The right to read in bit 0, and to write in bit 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Access(u8);

impl Access {
    pub(super) const NONE: Access = Access(0);
    const ALL: Access = Access(3);

    fn of(kind: Type) -> Access {
        Access(match kind {
            Type::Read => 1,
            Type::Write => 2,
            Type::Readwrite => 3,
        })
    }

    pub(super) fn named(name: &str) -> Option<Access> {
        Type::from_str_name(&name.to_uppercase()).map(Access::of)
    }

    pub(super) fn kind(self) -> Type {
        match self.0 {
            1 => Type::Read,
            2 => Type::Write,
            _ => Type::Readwrite,
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind().as_str_name().to_lowercase())
    }
}

/// The users and the roles, except for the role root, which allows everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) roles: BTreeMap<String, BTreeMap<Range, Access>>,
    pub(super) users: BTreeMap<String, BTreeSet<String>>,
    /// Each role and start key that the cluster has several permissions for.
    repeated: BTreeSet<(String, Bytes)>,
}

impl State {
    /// Adds a role as the cluster lists it.
    pub(super) fn add_role(&mut self, name: String, permissions: Vec<Permission>) {
        let (role, mut starts) = (self.roles.entry(name.clone()).or_default(), BTreeSet::new());
        for permission in permissions {
            let access = Access::of(permission.perm_type());
            if !starts.insert(permission.key.clone()) {
                self.repeated.insert((name.clone(), permission.key.clone()));
            }
            role.entry((permission.key, permission.range_end)).or_default().0 |= access.0;
        }
    }

    fn holds(&self, user: &str, role: &str) -> bool {
        self.users.get(user).is_some_and(|roles| roles.contains(role))
    }

    fn access(&self, role: &str, range: &Range) -> Access {
        self.roles.get(role).and_then(|role| role.get(range)).copied().unwrap_or_default()
    }

    fn ranges(&self, role: &str) -> impl Iterator<Item = &Range> {
        self.roles.get(role).into_iter().flat_map(BTreeMap::keys)
    }

    /// The bits of what `user` may do with `key`.
    fn rights(&self, user: &str, key: &[u8]) -> u8 {
        if self.holds(user, ROOT) {
            return Access::ALL.0;
        }
        let roles = self.users.get(user).into_iter().flatten();
        let permissions = roles.filter_map(|role| self.roles.get(role)).flatten();
        let covering = permissions.filter(|(range, _)| contains(range, key));
        covering.fold(0, |all, (_, access)| all | access.0)
    }

    /// Makes `step`, or takes back one of the two kinds that change rights.
    fn set(&mut self, step: &Step, is_forward: bool) {
        match step.clone() {
            Step::DeleteUser(user) => _ = self.users.remove(&user),
            Step::DeleteRole(role) => _ = self.roles.remove(&role),
            Step::AddUser(user) => _ = self.users.entry(user).or_default(),
            Step::AddRole(role) => _ = self.roles.entry(role).or_default(),
            Step::Hold { user, role, is_granted } => {
                let roles = self.users.entry(user).or_default();
                _ = if is_granted == is_forward { roles.insert(role) } else { roles.remove(&role) };
            }
            Step::Permit { role, range, from, to } => {
                let role = self.roles.entry(role).or_default();
                _ = match if is_forward { to } else { from } {
                    Access::NONE => role.remove(&range),
                    access => role.insert(range, access),
                };
            }
        }
    }
}

fn contains((start, end): &Range, key: &[u8]) -> bool {
    KeyRange::new(start, end).contains(key)
}

/// One request.
#[derive(Clone, Debug)]
pub(super) enum Step {
    DeleteUser(String),
    DeleteRole(String),
    AddUser(String),
    AddRole(String),
    Hold { user: String, role: String, is_granted: bool },
    Permit { role: String, range: Range, from: Access, to: Access },
}

impl Step {
    /// The position in a preview, where what takes rights away comes first.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Step::DeleteUser(_) | Step::DeleteRole(_) => 0,
            Step::Hold { is_granted: false, .. } | Step::Permit { to: Access::NONE, .. } => 1,
            Step::Permit { from, .. } if *from != Access::NONE => 2,
            _ => 3,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |name: &String| text::word(name.as_bytes());
        match self {
            Step::DeleteUser(user) => write!(f, "delete user {}", word(user)),
            Step::DeleteRole(role) => write!(f, "delete role {}", word(role)),
            Step::AddUser(user) => write!(f, "create user {}", word(user)),
            Step::AddRole(role) => write!(f, "create role {}", word(role)),
            Step::Hold { user, role, is_granted } => {
                let verb = if *is_granted { "grant" } else { "revoke" };
                write!(f, "{verb} user {}: role {}", word(user), word(role))
            }
            Step::Permit { role, range, from, to } => {
                let role = word(role);
                match (*from, *to) {
                    (from, Access::NONE) => write!(f, "revoke role {role}: {from}")?,
                    (Access::NONE, to) => write!(f, "grant role {role}: {to}")?,
                    (from, to) => write!(f, "change role {role}: {to} instead of {from}")?,
                }
                let fields = super::format::fields(range);
                fields.iter().try_for_each(|(name, key)| write!(f, ", {name} {}", text::word(key)))
            }
        }
    }
}

/// The steps from `before` to `after`, and the users whose rights they interrupt.
pub(super) fn schedule(before: &State, after: &State) -> (Vec<Step>, BTreeSet<String>) {
    fn only<'a, T>(
        one: &'a BTreeMap<String, T>,
        other: &'a BTreeMap<String, T>,
    ) -> impl Iterator<Item = String> {
        one.keys().filter(|name| !other.contains_key(*name)).cloned()
    }
    let (now, interrupted) = (before.clone(), BTreeSet::new());
    let mut order = Order { before, after, now, steps: Vec::new(), interrupted };
    order.steps.extend(only(&before.users, &after.users).map(Step::DeleteUser));
    order.steps.extend(only(&after.roles, &before.roles).map(Step::AddRole));
    order.steps.extend(only(&after.users, &before.users).map(Step::AddUser));
    order.steps.iter().for_each(|step| order.now.set(step, true));
    let (mut pending, mut may_interrupt) = (changes(before, after), false);
    while !pending.is_empty() {
        let count = pending.len();
        // After one step that interrupts, others may have become harmless.
        pending.retain(|step| !order.take(step, &mut may_interrupt));
        may_interrupt = pending.len() == count;
    }
    order.steps.extend(only(&before.roles, &after.roles).map(Step::DeleteRole));
    (order.steps, order.interrupted)
}

/// The steps that change the rights of the users and roles of `after`.
fn changes(before: &State, after: &State) -> Vec<Step> {
    let mut steps = Vec::new();
    for role in after.roles.keys() {
        let ranges = BTreeSet::from_iter(before.ranges(role).chain(after.ranges(role)));
        for &range in &ranges {
            let (from, to) = (before.access(role, range), after.access(role, range));
            let permit =
                |from, to| Step::Permit { role: role.clone(), range: range.clone(), from, to };
            let is_shared = || {
                before.repeated.contains(&(role.clone(), range.0.clone()))
                    || ranges.iter().any(|other| other.0 == range.0 && *other != range)
            };
            if to != Access::NONE && from.0 & !to.0 != 0 && is_shared() {
                steps.extend([permit(from, Access::NONE), permit(Access::NONE, to)]);
            } else if from != to {
                steps.push(permit(from, to));
            }
        }
    }
    for (user, roles) in &after.users {
        let had = before.users.get(user).cloned().unwrap_or_default();
        steps.extend(roles.symmetric_difference(&had).map(|role| Step::Hold {
            user: user.clone(),
            role: role.clone(),
            is_granted: roles.contains(role),
        }));
    }
    steps
}

struct Order<'a> {
    before: &'a State,
    after: &'a State,
    /// The state after `steps`.
    now: State,
    steps: Vec<Step>,
    interrupted: BTreeSet<String>,
}

impl Order<'_> {
    /// Appends `step` if it does no harm, and returns whether it did. It may interrupt rights if
    /// `may_interrupt`, which it then clears.
    fn take(&mut self, step: &Step, may_interrupt: &mut bool) -> bool {
        // A permission that is granted anew waits for its revocation.
        if let Step::Permit { role, range, from, .. } = step
            && self.now.access(role, range) != *from
        {
            return false;
        }
        let probes = self.probes(step);
        let had = Vec::from_iter(probes.iter().map(|(user, key)| self.now.rights(user, key)));
        self.now.set(step, true);
        let (mut exceeds, mut interrupted) = (false, Vec::new());
        for ((user, key), had) in probes.into_iter().zip(had) {
            let [old, new, has] =
                [self.before, self.after, &self.now].map(|it| it.rights(&user, &key));
            exceeds |= has & !(old | new) != 0;
            interrupted.extend((old & new & had & !has != 0).then_some(user));
        }
        if exceeds || !(interrupted.is_empty() || std::mem::take(may_interrupt)) {
            self.now.set(step, false);
            return false;
        }
        self.interrupted.extend(interrupted);
        self.steps.push(step.clone());
        true
    }

    /// The users and keys whose rights show all harm that `step` can do. A user's rights are the
    /// same from one bound of its permissions to the next.
    fn probes(&self, step: &Step) -> Vec<(String, Bytes)> {
        let (users, range) = match step {
            Step::Permit { role, range, .. } => {
                let holders = self.now.users.iter().filter(|(_, roles)| roles.contains(role));
                (Vec::from_iter(holders.map(|(user, _)| user)), Some(range))
            }
            // A role that is as it should be gives only wanted rights.
            Step::Hold { user, role, is_granted }
                if !is_granted || self.now.roles.get(role) != self.after.roles.get(role) =>
            {
                (vec![user], None)
            }
            _ => return Vec::new(),
        };
        let (states, mut probes) = ([self.before, self.after], Vec::new());
        for user in users {
            let mut keys = BTreeSet::from([Bytes::from_static(&[0])]);
            for role in states.iter().filter_map(|state| state.users.get(user)).flatten() {
                for (start, end) in states.iter().flat_map(|state| state.ranges(role)) {
                    let end = KeyRange::new(start, end).exclusive_end().map(Bytes::from);
                    let bounds = [start.clone()].into_iter().chain(end);
                    keys.extend(bounds.filter(|key| range.is_none_or(|it| contains(it, key))));
                }
            }
            probes.extend(keys.into_iter().map(|key| (user.clone(), key)));
        }
        probes
    }
}

#[cfg(test)]
mod tests;
