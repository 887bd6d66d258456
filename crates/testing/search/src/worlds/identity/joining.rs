//! Runs the [`Joiner`] of each empty member that has `--auto-join` or `--restore-from`.
//!
//! *Absent.* Crashes and lost answers between two of its steps, which the simulator has.

use base::{MemberId, Rng};
use node::join::{Joiner, Outcome, Step};
use node::start::archive::{Branch, Cause};
use node::start::{self, Content, Failure, Record, Request, Staged, Survey};

use super::backup::BUMP;
use super::consensus::remove;
use super::log::{Keys, Log, Seat, unique};
use super::machine::{Directory, MACHINES, Process, Set, client_url, founder_id};
use super::scene::Scene;
use super::situation;
use crate::Violation;

/// Founders agree within this many surveys each.
const SURVEYS_MAX: usize = 5;

impl Scene {
    pub(super) fn run_joiners(&mut self) -> Result<(), Violation> {
        let waiting = Set::of(|at| self.machines[at].is_joining());
        let mut joiners = Vec::from_iter(waiting.iter().filter_map(|at| self.joiner(at)));
        for _ in 0..SURVEYS_MAX {
            let mut has_progress = false;
            for (at, joiner) in &mut joiners {
                if self.machines[*at].process == Process::Waiting {
                    has_progress |= self.drive(*at, joiner)?;
                }
            }
            if !has_progress {
                break;
            }
        }
        Ok(())
    }

    fn ask(&self, at: usize) -> Survey {
        let calls =
            |from: usize| self.machines[from].running().is_some_and(|it| it.log.machines().has(at));
        let has_raft_traffic = (0..MACHINES).any(calls);
        Survey { has_raft_traffic, ..self.survey(self.machines[at].flags.list) }
    }

    /// The joiner of a machine with its record stored, unless the source must not be read yet.
    fn joiner(&mut self, at: usize) -> Option<(usize, Joiner)> {
        let settings = self.machines[at].settings(at);
        if self.machines[at].is_restoring && self.machines[at].staged.is_none() {
            let (mut joiner, _) = Joiner::new(settings.clone(), Record::default(), Rng::new(0));
            let Step::Stage = joiner.next(Outcome::Surveyed(self.ask(at))) else { return None };
            let source = self.location.read()?;
            let (revision, checksum) = (source.keys.revision(), source.keys.origin().digest);
            self.machines[at].record.restore = Some(Staged {
                source: "backup".to_owned(),
                fingerprint: settings.fingerprint(),
                content: Content { revision, bump: None, checksum },
                raised: revision + BUMP,
            });
            self.machines[at].staged = Some(source);
        }
        let own = &mut self.machines[at];
        let rng = Rng::new(unique(("nonce", at, own.wipes, own.record.nonce)));
        let (joiner, step) = Joiner::new(settings, own.record.clone(), rng);
        if let Step::Store(record) = step {
            own.record = record;
        }
        Some((at, joiner))
    }

    /// Executes steps up to the next pause. Returns whether another round could go further.
    fn drive(&mut self, at: usize, joiner: &mut Joiner) -> Result<bool, Violation> {
        let (mut outcome, mut server) = (Outcome::Done, 0);
        let directory = loop {
            outcome = match joiner.next(outcome) {
                Step::Store(record) => {
                    self.machines[at].record = record;
                    Outcome::Done
                }
                Step::Survey => Outcome::Surveyed(self.ask(at)),
                Step::Send(url, request) => {
                    server = (0..MACHINES).find(|at| client_url(*at) == url).unwrap_or(at);
                    let unavailable = || Outcome::Failed(Failure::Unavailable(String::new()));
                    self.serve(server, at, request).unwrap_or_else(unavailable)
                }
                Step::Pause(_, reason) => {
                    use start::Waiting::{Failed, NoAgreement, Removed};
                    if let Some(Removed(_)) = reason {
                        self.note(situation::REMOVED_WAITS);
                    }
                    // After a failed request, the joiner tries the next voter.
                    let may_serve = self.machines.iter().any(|it| it.process == Process::Serving);
                    let retries = may_serve && matches!(reason, Some(Failed { .. }));
                    return Ok(retries || matches!(reason, None | Some(NoAgreement)));
                }
                Step::Found => break self.found(at)?,
                step @ (Step::Stage
                | Step::Refuse(_)
                | Step::FoundAsListed { .. }
                | Step::JoinAsAdded) => return Err(Violation(format!("{step:?} is out of place"))),
                Step::Join(..) => {
                    self.note(situation::JOINED);
                    break self.machines[server].running().and_then(|it| self.joined(at, it));
                }
            };
        };
        self.machines[at].directory = directory;
        self.machines[at].open(at);
        Ok(true)
    }

    /// Lets the member on `server` answer a request of the machine `at`, if it has a quorum.
    fn serve(&mut self, server: usize, at: usize, request: Request) -> Option<Outcome> {
        if self.machines[server].process != Process::Serving {
            return None;
        }
        match request {
            Request::List => self.machines[server].membership().map(Outcome::Listed),
            Request::Remove(_) => {
                self.change(server, |log| remove(log, at)).then_some(Outcome::Done)
            }
            Request::AddLearner => {
                let id = MemberId(unique((at, &self.machines[server].running()?.log.keys)));
                let seat = Seat { id, is_learner: true, has_started: false };
                self.change(server, |log| log.seats[at] = Some(seat)).then_some(())?;
                Some(Outcome::Added(id, self.machines[server].membership()?))
            }
        }
    }

    fn found(&mut self, at: usize) -> Result<Option<Directory>, Violation> {
        let own = &self.machines[at];
        let Some(founders) = &own.record.founders else { return Ok(None) };
        let token = own.settings(at).founding_token(founders, &own.record);
        let (keys, parent) = own.staged.clone().map_or((Keys::default(), None), |source| {
            let (timeline, revision) = (source.timeline, Some(source.keys.revision()));
            let keys = Keys { bump: source.keys.bump + BUMP, ..source.keys };
            (keys, Some(Branch { timeline, revision, cause: Cause::Restored }))
        });
        let log = Log { parent, ..Log::founded(keys, own.flags.list, |at| founder_id(at, &token)) };
        let founded = Directory::new(founder_id(at, &token), founders.cluster_id(), log);
        self.note(if parent.is_some() { situation::RESTORED } else { situation::AGREED });
        self.check_founding(at, &founded)?;
        Ok(Some(founded))
    }
}
