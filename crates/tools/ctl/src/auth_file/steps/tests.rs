//! Replays schedules on a model of etcd's permission lists.

use super::*;

const USERS: [&str; 3] = ["ann", "bob", "cat"];
const ROLES: [&str; 4] = ["r", "s", "t", ROOT];
const RANGES: [(&str, &str); 6] =
    [("a", ""), ("a", "c"), ("a", "\0"), ("b", "d"), ("c", "d"), ("\0", "b")];
const KEYS: [&str; 8] = ["0", "a", "aa", "b", "bb", "c", "d", "z"];

/// Users and roles as etcd stores them.
#[derive(Default)]
struct Model {
    roles: BTreeMap<String, Vec<Permission>>,
    users: BTreeMap<String, BTreeSet<String>>,
}

impl Model {
    fn draw(below: &mut dyn FnMut(usize) -> usize) -> Model {
        let mut model = Model::default();
        for role in &ROLES[..2 + below(2)] {
            model.make(Step::AddRole((*role).to_owned()));
            for _ in 0..below(4) {
                let ((key, end), to) = (RANGES[below(RANGES.len())], Access(1 + below(3) as u8));
                let (role, range) = ((*role).to_owned(), (key.into(), end.into()));
                model.make(Step::Permit { role, range, from: Access::NONE, to });
            }
        }
        for user in &USERS[below(2)..] {
            let exists = |role: &&str| *role == ROOT || model.roles.contains_key(*role);
            let roles = ROLES.into_iter().filter(exists);
            let roles = roles.filter(|role| below(if *role == ROOT { 8 } else { 2 }) == 0);
            let roles = roles.map(str::to_owned).collect();
            model.users.insert((*user).to_owned(), roles);
        }
        model
    }

    /// Panics if etcd would refuse the request.
    fn make(&mut self, step: Step) {
        match step {
            Step::DeleteUser(user) => assert!(self.users.remove(&user).is_some()),
            Step::DeleteRole(role) => assert!(self.roles.remove(&role).is_some()),
            Step::AddUser(user) => assert!(self.users.insert(user, [].into()).is_none()),
            Step::AddRole(role) => assert!(self.roles.insert(role, Vec::new()).is_none()),
            Step::Hold { user, role, is_granted } => {
                assert!(role == ROOT || self.roles.contains_key(&role));
                let roles = self.users.get_mut(&user).unwrap();
                assert!(if is_granted { roles.insert(role) } else { roles.remove(&role) });
            }
            Step::Permit { role, range: (key, range_end), to, .. } => {
                let list = self.roles.get_mut(&role).unwrap();
                let is_same = |it: &Permission| it.key == key && it.range_end == range_end;
                let (first, perm_type) =
                    (list.iter().position(|it| it.key == key), to.kind().into());
                match first.filter(|index| is_same(&list[*index])) {
                    _ if to == Access::NONE => {
                        assert!(list.extract_if(.., |it| is_same(it)).count() > 0)
                    }
                    Some(index) => list[index].perm_type = perm_type,
                    // etcd's sort is not stable, so the new permission may come first.
                    None => list.insert(0, Permission { perm_type, key, range_end }),
                }
            }
        }
    }

    fn state(&self) -> State {
        let mut state = State { users: self.users.clone(), ..State::default() };
        self.roles.iter().for_each(|(name, list)| state.add_role(name.clone(), list.clone()));
        state
    }
}

#[test]
fn no_step_gives_a_foreign_right_or_interrupts_one_unannounced() {
    let mut interruptions = 0;
    for seed in 0..2000 {
        let mut rng = base::Rng::new(seed);
        let mut below = |bound: usize| rng.below(bound as u64) as usize;
        let (mut model, after) = (Model::draw(&mut below), Model::draw(&mut below).state());
        let before = model.state();
        let (steps, announced) = schedule(&before, &after);
        let mut interrupted = BTreeSet::new();
        for step in steps {
            model.make(step);
            let now = model.state();
            for (user, key) in USERS.iter().flat_map(|user| KEYS.map(|key| (*user, key))) {
                let [old, new, has] =
                    [&before, &after, &now].map(|it| it.rights(user, key.as_bytes()));
                assert_eq!(has & !(old | new), 0, "seed {seed}: {user} at {key}");
                interrupted.extend((old & new & !has != 0).then(|| user.to_owned()));
            }
        }
        let end = model.state();
        assert_eq!((&end.roles, &end.users), (&after.roles, &after.users), "seed {seed}");
        assert_eq!(interrupted, announced, "seed {seed}");
        assert!(schedule(&end, &after).0.is_empty(), "seed {seed}");
        interruptions += announced.len();
    }
    assert!(interruptions > 0);
}

#[test]
fn a_user_moves_to_a_renamed_role_without_an_interruption() {
    let state = |role: &str| {
        let mut state = State::default();
        state.roles.insert(role.into(), [(("a".into(), "b".into()), Access::ALL)].into());
        state.users.insert("ann".into(), [role.into()].into());
        state
    };
    let (steps, interrupted) = schedule(&state("old"), &state("young"));
    assert!(interrupted.is_empty());
    assert_eq!(
        Vec::from_iter(steps.iter().map(Step::to_string)),
        [
            "create role young",
            "grant role young: readwrite, prefix a",
            "grant user ann: role young",
            "revoke user ann: role old",
            "delete role old"
        ]
    );
}
