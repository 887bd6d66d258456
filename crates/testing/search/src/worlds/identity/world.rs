//! The state of all machines, and the steps that an operator can take in it.

use std::cell::RefCell;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use base::{ClusterId, MemberId};
use node::start::archive::{Branch, Cause};

use super::backup::{BUMP, Location};
use super::checks::check_apart;
use super::consensus::remove;
use super::log::{Keys, Log, unique};
use super::machine::{Directory, Entry, Flags, MACHINES, Machine, Process, Set, founder_id, name};
use super::scene::Scene;
use super::situation;
use super::step::{Snapshot, Step};
use crate::{Fingerprinted, Reached, Violation, World, fingerprint, require};

/// A value that many states share, with its fingerprint.
#[derive(Debug, Default)]
struct Shared<T>(Rc<(u128, T)>);

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.1
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.0.hash(hasher);
    }
}

fn share<T: Hash>(known: &mut Fingerprinted<u128, Shared<T>>, value: T) -> Shared<T> {
    let print = fingerprint(&value);
    known.entry(print).or_insert_with(|| Shared(Rc::new((print, value)))).clone()
}

/// A scene that has come to rest. It lacks the machines that took no part.
#[derive(Debug)]
struct Rest {
    machines: [Option<Shared<Machine>>; MACHINES],
    location: Shared<Location>,
    is_excepted: bool,
}

/// What all states of a search share. The product runs once for each scene, however many states
/// differ only in their stopped machines.
#[derive(Debug, Default)]
struct Cache {
    machines: Fingerprinted<u128, Shared<Machine>>,
    locations: Fingerprinted<u128, Shared<Location>>,
    scenes: Fingerprinted<u128, Rest>,
}

/// Numbers of steps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    pub(super) steps: u8,
    /// How many of them may be edits.
    pub(super) edits: u8,
    /// How many of them may be restores or rescues.
    pub(super) restores: u8,
}

/// A number of edits or restores that is never used up, so that it sets no states apart.
pub(super) const ANY: u8 = u8::MAX;

/// The bounds of one search.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// Describes the first state.
    pub(super) first: &'static str,
    pub(super) budget: Budget,
    pub(super) situations: &'static [&'static str],
}

/// Four machines and a backup location.
#[derive(Debug, Clone)]
pub(super) struct Site {
    machines: [Shared<Machine>; MACHINES],
    location: Shared<Location>,
    /// The machines whose flags were edited since the last start.
    edited: Set,
    /// The machines that differ only in their names, because no step has named them.
    twins: Set,
    /// What remains. A breadth-first search reaches each state first with the most steps left.
    left: Budget,
    bounds: Rc<Bounds>,
    cache: Rc<RefCell<Cache>>,
}

impl Hash for Site {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // All states without a further step count as one.
        let Budget { steps, edits, restores } = self.left;
        let state = (&self.machines, &self.location, self.edited, edits, restores);
        (steps > 0).then_some(state).hash(hasher);
    }
}

impl Site {
    /// Empty, stopped machines with these flags, and no bound yet.
    pub(super) fn new(flags: [Flags; MACHINES], bounds: Bounds) -> Self {
        let mut cache = Cache::default();
        let machine = |flags| share(&mut cache.machines, Machine { flags, ..Machine::default() });
        Self {
            machines: flags.map(machine),
            location: share(&mut cache.locations, Location::default()),
            edited: Set::default(),
            twins: Set::default(),
            left: Budget { steps: u8::MAX, edits: ANY, restores: ANY },
            bounds: Rc::new(bounds),
            cache: Rc::new(RefCell::new(cache)),
        }
    }

    /// Makes this state the first of a search. Its `twins` differ only in their names.
    pub(super) fn bounded(self, twins: Set) -> Self {
        self.cache.borrow_mut().scenes.clear();
        Self { left: self.bounds.budget, twins, ..self }
    }

    pub(super) fn edit(&mut self, at: usize, edit: impl FnOnce(&mut Machine)) {
        let mut machine = Machine::clone(&self.machines[at]);
        edit(&mut machine);
        self.machines[at] = share(&mut self.cache.borrow_mut().machines, machine);
    }

    /// Lets the processes run, after the `removal` of a member through another.
    fn settle(
        &mut self,
        removal: Option<(usize, usize)>,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        let active = self.machines.each_ref().map(|it| (it.process != Process::Off).then_some(it));
        let key = fingerprint(&(active, &self.location, removal));
        let cache = &mut *self.cache.borrow_mut();
        if !cache.scenes.contains_key(&key) {
            let mut scene = Scene {
                machines: active.map(|it| it.map(|it| Machine::clone(it)).unwrap_or_default()),
                location: Location::clone(&self.location),
                ..Scene::default()
            };
            if let Some((machine, by)) = removal {
                scene.change(by, |log| remove(log, machine));
            }
            scene.settle()?;
            let Scene { machines, location, reached: situations, is_excepted, .. } = scene;
            situations.into_iter().for_each(|it| reached.note(it));
            let mut is_active = active.iter().map(Option::is_some);
            let machines =
                machines.map(|it| is_active.next()?.then(|| share(&mut cache.machines, it)));
            let location = share(&mut cache.locations, location);
            cache.scenes.insert(key, Rest { machines, location, is_excepted });
        }
        let rest = &cache.scenes[&key];
        for (own, new) in self.machines.iter_mut().zip(&rest.machines) {
            new.iter().for_each(|new| *own = new.clone());
        }
        self.location = rest.location.clone();
        if rest.is_excepted {
            reached.note(situation::EXCEPTED);
            self.left.steps = 0;
        }
        check_apart(self.machines.each_ref().map(|it| &**it))
    }

    fn restore(&mut self, at: usize, snapshot: Snapshot) {
        let mut location = Location::clone(&self.location);
        let keys = match snapshot {
            Snapshot::New => location.read().map(|it| it.keys),
            Snapshot::Old => location.old_snapshot(),
        };
        self.location = share(&mut self.cache.borrow_mut().locations, location);
        self.edit(at, |own| {
            own.wipe();
            let id = |at| founder_id(at, own.flags.token());
            own.directory = keys.map(|keys| {
                let cluster = ClusterId(own.settings(at).fingerprint().0);
                Directory::new(id(at), cluster, Log::founded(keys, own.flags.list, id))
            });
        });
    }

    /// Mirrors `utl rescue`, which compares the directories as their members would.
    fn rescue(&mut self, at: usize) -> Result<(), Violation> {
        let Some(own) = &self.machines[at].directory else { return Ok(()) };
        let mut best = own;
        for other in Set::of(|at| self.machines[at].process == Process::Off).iter() {
            let Some(it) = self.machines[other].directory.as_ref().filter(|it| it.log.has_run())
            else {
                continue;
            };
            let accepts = |own: &Directory| {
                own.history(Some(it.id)).compare(&it.history(Some(own.id))).is_ok()
            };
            if accepts(own) && accepts(best) {
                require!(
                    !it.log.conflicts_with(&best.log)
                        || it.log.has_vote_of_reused_id
                        || best.log.has_vote_of_reused_id,
                    "a rescue on {} accepts the other history on {}",
                    name(at),
                    name(other)
                );
                best = if it.log.length() > best.log.length() { it } else { best };
            }
        }
        let Log { keys, timeline, .. } = best.log.clone();
        let revision = Some(keys.revision());
        let parent = timeline.map(|timeline| Branch { timeline, revision, cause: Cause::Rescued });
        self.edit(at, |own| {
            own.wipe();
            let id = unique(("rescue", at, own.wipes));
            let keys = Keys { bump: keys.bump + BUMP, ..keys };
            let log = Log { parent, ..Log::founded(keys, Set::only(at), |_| MemberId(id)) };
            own.directory = Some(Directory::new(MemberId(id), ClusterId(id), log));
        });
        Ok(())
    }

    /// The flags that differ from those of a machine in one setting.
    fn edits(&self, at: usize) -> impl Iterator<Item = Step> {
        let flags = self.machines[at].flags;
        let lists = [Set::only(at), Set::THREE, Set::ALL].into_iter().filter(move |it| it.has(at));
        let entries = [Entry::New, Entry::Existing, Entry::AutoJoin, Entry::Replica];
        (lists.map(move |list| Flags { list, ..flags }))
            .chain(entries.map(|entry| Flags { entry, ..flags }))
            .chain([Flags { has_new_token: true, ..flags }])
            .filter(move |it| *it != flags)
            .map(move |it| Step::Edit(at, it))
    }

    /// Whether the step goes on with the edits, or reads the flags of all edited machines.
    fn follows_edits(&self, step: Step) -> bool {
        match step {
            Step::Edit(..) => true,
            Step::Start(_) | Step::RestoreFrom(_) | Step::Restore(..) => {
                step.machines().covers(self.edited)
            }
            _ => self.edited.len() == 0,
        }
    }

    /// Whether the step names no twin without naming all earlier twins too.
    fn names_first_twins(&self, step: Step) -> bool {
        let named = self.twins.and(step.machines());
        self.twins.iter().take(named.len() as usize).all(|at| named.has(at))
    }

    fn removals(&self, by: usize) -> impl Iterator<Item = Step> {
        let own = &self.machines[by];
        let log = own.running().map(|it| &it.log).filter(|_| own.process == Process::Serving);
        // Any member of a cluster does the same, so the first stands for all.
        let log = log.filter(|it| it.holders.iter().next() == Some(by) && it.machines().len() > 1);
        let machines = log.map(Log::machines).unwrap_or_default();
        machines.iter().map(move |machine| Step::Remove { machine, by })
    }
}

impl World for Site {
    type Step = Step;

    fn bounds(&self) -> String {
        let Bounds { first, budget: Budget { steps, edits, restores }, .. } = *self.bounds;
        if (edits, restores) == (ANY, ANY) {
            return format!("{first}; {steps} steps");
        }
        format!(
            "{first}; {steps} steps, with up to {edits} × edit and {restores} × restore or rescue"
        )
    }

    fn situations(&self) -> Vec<&'static str> {
        self.bounds.situations.to_vec()
    }

    fn steps(&self) -> Vec<Step> {
        if self.left.steps == 0 {
            return Vec::new();
        }
        let off = Set::of(|at| self.machines[at].process == Process::Off);
        let empty = Set::of(|at| self.machines[at].directory.is_none());
        let has_backup = self.location.old_snapshot().is_some();
        let mut steps = Vec::new();
        for set in (1..=Set::ALL.0).map(Set).filter(|it| off.covers(*it)) {
            steps.push(Step::Start(set));
            steps.extend((has_backup && empty.covers(set)).then_some(Step::RestoreFrom(set)));
        }
        for (at, own) in self.machines.iter().enumerate() {
            if self.left.steps > 1
                && (!empty.has(at) || own.record.nonce.is_some() || own.is_restoring)
            {
                steps.push(Step::Wipe(at));
            }
            if !off.has(at) {
                steps.push(Step::Stop(at));
                steps.extend(self.removals(at));
                continue;
            }
            if self.left.steps > 1 && self.edited.0 >> at <= 1 {
                steps.extend(self.edits(at));
            }
            if has_backup {
                steps.extend([Snapshot::New, Snapshot::Old].map(|it| Step::Restore(at, it)));
            }
            let has_data = own.directory.as_ref().is_some_and(|it| it.log.has_run());
            steps.extend(has_data.then_some(Step::Rescue(at)));
        }
        steps.retain(|step| match step {
            Step::Edit(..) => self.left.edits > 0,
            _ => self.left.restores > 0 || !step.is_restore(),
        });
        steps.retain(|step| self.follows_edits(*step) && self.names_first_twins(*step));
        steps
    }

    fn take(&mut self, step: &Step, reached: &mut Reached) -> Result<(), Violation> {
        self.left.steps -= 1;
        self.left.edits -= u8::from(matches!(step, Step::Edit(..)) && self.left.edits != ANY);
        self.left.restores -= u8::from(step.is_restore() && self.left.restores != ANY);
        self.twins = Set(self.twins.0 & !step.machines().0);
        let mut removal = None;
        match *step {
            Step::Start(set) | Step::RestoreFrom(set) => {
                for at in set.iter() {
                    self.edit(at, |it| {
                        it.process = Process::Starting;
                        it.is_restoring |= matches!(step, Step::RestoreFrom(_));
                    });
                }
            }
            Step::Stop(at) => self.edit(at, Machine::stop),
            Step::Wipe(at) => self.edit(at, Machine::wipe),
            Step::Edit(at, flags) => {
                self.edit(at, |it| it.flags = flags);
                self.edited = self.edited.or(Set::only(at));
                return Ok(());
            }
            Step::Remove { machine, by } => removal = Some((machine, by)),
            Step::Restore(at, snapshot) => self.restore(at, snapshot),
            Step::Rescue(at) => self.rescue(at)?,
        }
        self.edited = Set::default();
        self.settle(removal, reached)
    }
}
