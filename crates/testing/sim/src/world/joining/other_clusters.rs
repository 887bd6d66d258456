//! Two other clusters with the same addresses: an earlier founding with the same flags, whose
//! volumes return, and a cluster with another token, which some questions reach.
//!
//! *Absent.* Both are simulated only until they serve, and then repeat their last answers. They
//! send no raft messages, which the real transport rejects by their cluster ID.

use std::sync::Arc;
use std::time::Duration;

use node::start::{Answer, Data, Decision, Directory, History, Phase, Survey, decide};
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use worker::bootstrap::{self, Identity};

use super::peer_url;
use crate::checkers::{Violation, identities};
use crate::coverage::Mark;
use crate::member::{ROOT, client_url};
use crate::plan::{Joining, Plan};
use crate::world::{Failure, World};

/// One in this many questions reaches the cluster with the other token.
const MISDIRECTED_ONE_IN: u64 = 40;

/// A member of another cluster.
struct Outsider {
    disk: SimDisk,
    answer: Answer,
    client_url: String,
}

/// The members of both clusters, by machine.
#[derive(Default)]
pub(super) struct OtherClusters {
    earlier: Vec<Outsider>,
    foreign: Vec<Outsider>,
}

fn wrong(machine: usize, what: &str) -> Failure {
    Violation::new(identities::NAME, format!("m{machine} {what}")).into()
}

impl OtherClusters {
    /// Fails if a machine sends a membership request to the cluster with the other token.
    pub(super) fn check_request(&self, machine: usize, url: &str) -> Result<(), Failure> {
        if self.foreign.iter().any(|it| it.client_url == url) {
            return Err(wrong(machine, "begins to join the cluster with another token"));
        }
        Ok(())
    }

    /// Whether most machines of the earlier founding run on their old volumes, or are silent and
    /// may yet do so. `machine` must then run, even if most listed members are in another cluster:
    /// guarantee 11 lets every quorum serve, and guarantee 17 asks for no exit.
    fn may_have_quorum(&self, machine: usize, survey: &Survey) -> bool {
        let may_run = |(at, old): &(usize, &Outsider)| match survey.answers.get(&peer_url(*at)) {
            None | Some(Answer::Unreachable(_)) => true,
            Some(answer) => *at == machine || *answer == old.answer,
        };
        2 * self.earlier.iter().enumerate().filter(may_run).count() > self.earlier.len()
    }
}

impl World {
    /// Founds both other clusters, each in a world of its own.
    pub fn add_other_clusters(&mut self) -> Result<(), Failure> {
        self.fleet.others.earlier = self.found_apart(None)?;
        self.fleet.others.foreign = self.found_apart(Some("other"))?;
        Ok(())
    }

    fn found_apart(&mut self, token: Option<&'static str>) -> Result<Vec<Outsider>, Failure> {
        let (machines, starts_within) = (self.founders.len(), Some(Duration::ZERO));
        let joining = Some(Joining { machines, starts_within, ..Joining::default() });
        let quiet = Plan::quiet(self.rng.next_u64(), self.plan.founders);
        let mut world = Self::new(Plan { joining, ..quiet });
        world.fleet.token = token;
        world.until("another cluster", |world| {
            let listed = world.running().flat_map(|member| member.shared().members());
            listed.filter(|it| !it.client_urls.is_empty()).count() == machines * machines
        })?;
        let outsider = |machine| {
            let id = world.member_on(machine)?.id;
            let disk = world.slots[&id].disk.clone();
            Some(Outsider { disk, answer: world.answer_of(machine), client_url: client_url(id) })
        };
        Ok((0..machines).filter_map(outsider).collect())
    }

    /// Sometimes lets the cluster with the other token answer in place of the machine `to`.
    pub(super) fn misdirect(&mut self, to: usize) -> Option<Answer> {
        let outsider = self.fleet.others.foreign.get(to)?;
        let has_faults = self.fleet.faults.loss.is_some();
        let is_misdirected = has_faults && self.rng.one_in(MISDIRECTED_ONE_IN);
        self.coverage.add_if(is_misdirected, Mark::OtherClusterAnswered);
        is_misdirected.then(|| outsider.answer.clone())
    }

    /// Starts a machine on its volume of the earlier founding, until it gets an empty disk.
    pub(super) fn start_on_old_volume(&mut self, machine: usize) -> Result<(), Failure> {
        let Some(old) = self.fleet.others.earlier.get(machine) else { return Ok(()) };
        let dir = DataDir::new(ROOT);
        let Identity { member, cluster } = bootstrap::read_identity(&old.disk, &dir)
            .ok_or_else(|| wrong(machine, "cannot read its old volume"))?;
        self.fleet.identities.returns(machine, cluster)?;
        let listed = self.fleet.machines[machine].listed;
        let (mut survey, mut expecting) = (Survey::default(), 0);
        for other in (0..listed).filter(|other| !self.fleet.cut.contains(&(machine, *other))) {
            let answer = self.answer_of(other);
            if let Answer::Reached { membership: Some(all), .. } = &answer {
                let expects = all.members.iter().any(|it| it.peer_urls == [peer_url(machine)]);
                expecting += usize::from(expects && self.member_on(other).is_some());
            }
            survey.answers.insert(peer_url(other), answer);
        }
        let disk: Arc<dyn Disk> = Arc::new(old.disk.clone());
        let data = Data {
            path: ROOT.to_owned(),
            member,
            history: History::of_cluster(cluster),
            members: bootstrap::replay_members(&disk, &dir, &self.files_of(machine)),
            phase: Phase::Starting,
        };
        let decision = decide(Directory::Data(&data), &self.join_settings(machine), &survey);
        let may_have_quorum = self.fleet.others.may_have_quorum(machine, &survey);
        if let Decision::Refuse(_) = decision {
            if may_have_quorum {
                return Err(wrong(machine, "refuses an old volume that may have its quorum"));
            }
            self.coverage.add(Mark::OldVolumeRefused);
        } else if 2 * expecting > listed && !may_have_quorum {
            return Err(wrong(machine, "opens an old volume although a majority has answered"));
        } else {
            self.coverage.add(Mark::OldVolumeStarted);
            self.fleet.machines[machine].old_answer = Some(old.answer.clone());
        }
        Ok(())
    }
}
