//! Two other clusters with the same addresses: an earlier founding with the same flags, whose
//! volumes return, and a cluster with another token, which some questions reach.
//!
//! *Absent.* Both are simulated only until they serve, and then repeat their last answers. They
//! send no raft messages, which the real transport rejects by their cluster ID.

use std::time::Duration;

use node::start::Answer;
use storage::datadir::DataDir;
use storage::disk::SimDisk;
use worker::bootstrap::{self, Identity};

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
        let Identity { cluster, .. } = bootstrap::read_identity(&old.disk, &dir)
            .ok_or_else(|| wrong(machine, "cannot read its old volume"))?;
        self.fleet.identities.returns(machine, cluster)?;
        self.coverage.add(Mark::OldVolumeStarted);
        self.fleet.machines[machine].old_answer = Some(old.answer.clone());
        Ok(())
    }
}
