//! Orders the steps by which an empty member founds or joins a cluster, in every [`Mode`].
//!
//! ```text
//!  existing        JoinAsAdded
//!  new             survey ─┬─ no witness of a cluster ─► FoundAsListed
//!                    ▲     ├─ this member has started before ─► Refuse
//!                    └─────┴─ pause
//!  --restore-from  survey, until no listed member has data ─► Stage ─► as below, but never joins
//!  --auto-join     nonce ─► survey ─┬─ all empty twice, or own nonce among the founders ─► Found
//!                             ▲     ├─ a cluster ─► remove former self ─► add learner ─► Join
//!                             └─────┴─ anything else, or any failure ─► pause
//! ```
//!
//! The caller executes one [`Step`] at a time, and passes its [`Outcome`] to [`Joiner::next`].
//!
//! *Invariants* of `--auto-join` and `--restore-from`.
//! 1. A data directory takes a founder's ID only if its nonce is among [`Founders`]. Two
//!    consecutive surveys with equal nonces show that those directories were all empty at one
//!    instant, so no earlier vote or acknowledgement under those IDs can still count.
//! 2. Any other directory takes only the ID that its own request to add a learner has returned.
//! 3. The only member that is ever removed has this member's peer URLs, and those URLs have just
//!    led to this process. That member is down, so removing it never lowers fault tolerance.
//! 4. The nonce changes before the first membership change, so that a member never founds under an
//!    ID whose removal may still be under way.
//! 5. The cluster ID depends on the founders' nonces, so no two foundings share it. A member
//!    founds only after all have reported that ID. None of them can then act on an older survey.
//! 6. A nonce stands for one [`Content`] of `--restore-from`, or for none. Founders have the same
//!    content, and a member that has any never joins.
//! 7. A replica never agrees to a founding, and never removes a voter.
//! 8. A replica starts only if the response to its own addition shows room for another learner.
//!    Without that room it removes its entry, so replicas that join together leave the place free.
//!
//! *Absent.* I/O and clocks. [`crate::start`] judges each survey, `worker::join_record` stores the
//! [`Record`], and `discovery` talks to the other members.

mod promotion;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{ClusterId, MemberId, Rng};
use store::Member;

pub use promotion::Promotion;

use crate::start::automatic::{Course, decide};
pub use crate::start::{
    Answer, Content, Failure, Fingerprint, Founders, Membership, Nonce, Record, Request, Settings,
    Staged, Status, Survey, TokenHash, Waiting,
};
use crate::start::{Mode, Refusal, plain};

/// The longest pause after a failed request, in halves of an election timeout.
const BACKOFF_MAX: u32 = 4;

/// What the caller must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Store the record durably, and then report its [`Record::status`] to peers. Yields
    /// [`Outcome::Done`].
    Store(Record),
    /// Ask all of [`Settings::urls`]. Yields [`Outcome::Surveyed`].
    Survey,
    /// Send the request to this client URL, at most once. Yields [`Outcome::Listed`],
    /// [`Outcome::Done`] for a removal, [`Outcome::Added`], [`Outcome::NoRoom`] or
    /// [`Outcome::Failed`].
    Send(String, Request),
    /// Wait, for the given reason if there is an obstacle. Yields [`Outcome::Done`].
    Pause(Duration, Option<Waiting>),
    /// Read the source of `--restore-from` into a database. Yields [`Outcome::Staged`].
    Stage,
    /// Exit, and leave the directory as it is. This is the last step.
    Refuse(Refusal),
    /// Found the listed cluster, with the IDs that etcd derives from the flags. This is the last
    /// step.
    FoundAsListed {
        /// Whether other founders run already, and expect this one.
        is_expected: bool,
    },
    /// Take the ID that an operator has added for this member. This is the last step.
    JoinAsAdded,
    /// Create the WAL of a founder, erase the nonce, and start. This is the last step.
    Found,
    /// Create the WAL of the learner with this ID, erase the nonce, and start. This is the last
    /// step.
    Join(MemberId, Membership),
}

/// The result of a [`Step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The step has succeeded and has no result.
    Done,
    /// The listed members have answered or timed out.
    Surveyed(Survey),
    /// The record of the database that was read.
    Staged(Record),
    /// The current members.
    Listed(Membership),
    /// The ID of the new learner, and the members including that learner.
    Added(MemberId, Membership),
    /// The members after a list or an addition, and why they leave no room for this replica.
    NoRoom(Membership, String),
    /// The request has failed or timed out.
    Failed(Failure),
}

/// The state of a member that has no WAL.
#[derive(Debug)]
pub struct Joiner {
    settings: Settings,
    rng: Rng,
    /// The record that was stored last.
    record: Record,
    /// Whether the nonce has been replaced for invariant 4.
    is_nonce_replaced: bool,
    /// Whether the last survey has shown that too few voters have their data.
    is_quorum_lost: bool,
    /// The step that follows [`Outcome::Done`], if it is not a survey.
    queued: Option<Step>,
    /// The result of the previous survey, if all members were empty.
    all_empty: Option<Founders>,
    /// The peer URLs whose last answer has forbidden a founding, each with the reason.
    witnesses: BTreeMap<String, Waiting>,
    /// The cluster that the last survey has found.
    cluster: ClusterId,
    /// The client URL and the request that were used last.
    sent: (String, Request),
    /// The number of failed requests. It selects the client URL and the pause.
    failures: u32,
}

impl Joiner {
    /// Continues from the stored `record`. With `--restore-from`, it may have a restore only if
    /// that database is staged. `rng` must have a seed that no other start has.
    pub fn new(settings: Settings, record: Record, rng: Rng) -> (Self, Step) {
        let record = match (settings.mode, &record.restore) {
            (Mode::Restore, _) => record,
            (_, Some(_)) => Record { removal: record.removal, ..Record::default() },
            (_, None) => Record { seen: None, ..record },
        };
        let mut joiner = Self {
            settings,
            rng,
            record,
            is_nonce_replaced: false,
            is_quorum_lost: false,
            queued: None,
            all_empty: None,
            witnesses: BTreeMap::new(),
            cluster: ClusterId(0),
            sent: (String::new(), Request::List),
            failures: 0,
        };
        let step = match (joiner.settings.mode, &joiner.record.restore) {
            (Mode::Existing, _) => Step::JoinAsAdded,
            (Mode::New, _) | (Mode::Restore, None) => Step::Survey,
            (Mode::AutoJoin | Mode::Restore, _) => joiner.store_nonce(),
        };
        (joiner, step)
    }

    /// Stores the record even if it has a nonce, because it may not have been synced.
    fn store_nonce(&mut self) -> Step {
        let (record, token) = (&mut self.record, Some(self.settings.token_hash()));
        let fingerprint = self.settings.fingerprint();
        let is_outdated = record.founders.as_ref().is_some_and(|it| it.fingerprint != fingerprint);
        if record.nonce.is_none() || is_outdated {
            (record.nonce, record.founders) = (Some(Nonce(self.rng.next_u64())), None);
        }
        record.joining.take_if(|_| record.token != token);
        (record.token, record.had_force_flag) = (token, false);
        record.is_replica = self.settings.is_replica;
        let next = if record.is_founding() { Step::Found } else { Step::Survey };
        self.store_before(next)
    }

    /// Takes the outcome of the previous step, and returns the next step.
    pub fn next(&mut self, outcome: Outcome) -> Step {
        let step = match outcome {
            Outcome::Done => self.queued.take().unwrap_or(Step::Survey),
            Outcome::Surveyed(survey) => self.surveyed(&survey).unwrap_or_else(|waiting| {
                Step::Pause(self.settings.election_timeout / 2, Some(waiting))
            }),
            Outcome::Staged(record) => {
                self.record = record;
                self.store_nonce()
            }
            Outcome::Listed(it) | Outcome::Added(_, it) | Outcome::NoRoom(it, _)
                if it.cluster != self.cluster =>
            {
                let text = format!("it belongs to cluster {}, not {}", it.cluster, self.cluster);
                self.failed(Failure::Other(text))
            }
            Outcome::Listed(membership) => self.listed(membership),
            Outcome::Added(id, membership) => Step::Join(id, membership),
            Outcome::NoRoom(membership, reason) => self.make_room(&membership, reason),
            Outcome::Failed(failure) => self.failed(failure),
        };
        if let Step::Send(endpoint, request) = &step {
            self.sent = (endpoint.clone(), *request);
            if let Request::Remove(_) = request {
                self.queued.get_or_insert(Step::Send(endpoint.clone(), Request::AddLearner));
            }
        }
        step
    }

    fn surveyed(&mut self, survey: &Survey) -> Result<Step, Waiting> {
        match (self.settings.mode, &self.record.restore) {
            (Mode::New, _) => self.found_as_listed(survey),
            // A listed member with data may still extend the backup that is about to be read.
            (Mode::Restore, None) => survey.check_no_data(&self.settings).map(|()| Step::Stage),
            _ => self.agree_or_join(survey),
        }
    }

    fn found_as_listed(&mut self, survey: &Survey) -> Result<Step, Waiting> {
        if let Err(refusal) = plain::check_unstarted(&self.settings, survey) {
            return Ok(Step::Refuse(refusal));
        }
        // A silent witness stays, because it may only be restarting.
        for url in survey.answers.keys().filter(|url| survey.is_conclusive(url)) {
            self.witnesses.remove(url);
            let obstacle = plain::obstacle(&self.settings, survey, url);
            self.witnesses.extend(obstacle.map(|it| (url.clone(), it)));
        }
        self.witnesses.values().next().cloned().map_or(Ok(()), Err)?;
        self.record.check_not_removed(&self.settings)?;
        let is_expected = survey.memberships().any(|(_, it)| it.lists(self.settings.listed_id()));
        Ok(Step::FoundAsListed { is_expected })
    }

    fn agree_or_join(&mut self, survey: &Survey) -> Result<Step, Waiting> {
        let previous = self.all_empty.take();
        Ok(match decide(&self.record, &self.settings, survey)? {
            Course::Agree(founders)
                if (previous.as_ref() != Some(&founders) || !survey.is_agreed(&founders))
                    && !is_on(Mutant::FoundAfterOneRound) =>
            {
                let seen = self.all_empty.insert(founders).cluster;
                // The pause also lets unlisted members of an existing cluster reach this one.
                let waiting = (previous == self.all_empty).then_some(Waiting::NoAgreement);
                let pause = Step::Pause(self.settings.election_timeout, waiting);
                if seen == self.record.seen {
                    return Ok(pause);
                }
                self.record.seen = seen;
                self.store_before(pause)
            }
            Course::Agree(founders) | Course::Found(founders) => {
                self.record.founders = Some(founders);
                self.store_before(Step::Found)
            }
            Course::Join(cluster, mut endpoints) => {
                (self.cluster, self.is_quorum_lost) = (cluster, survey.is_quorum_lost(cluster));
                let endpoint = endpoints.swap_remove(self.failures as usize % endpoints.len());
                Step::Send(endpoint, Request::List)
            }
        })
    }

    fn listed(&mut self, membership: Membership) -> Step {
        let own: BTreeSet<_> = self.settings.own_urls().iter().collect();
        let mut request = Request::AddLearner;
        let pause = self.settings.election_timeout / 2 * BACKOFF_MAX;
        for member in &membership.members {
            if member.peer_urls.iter().collect::<BTreeSet<_>>() == own {
                if self.settings.is_replica && !member.is_learner {
                    return Step::Pause(pause, Some(Waiting::VoterAtOwnUrl(member.id)));
                }
                request = Request::Remove(member.id);
            } else if member.name == self.settings.name || self.settings.has_own_url(member) {
                let Member { id, name, peer_urls: urls, .. } = member.clone();
                return Step::Pause(pause, Some(Waiting::Conflict { id, name, urls }));
            }
        }
        mutant!(JoinAdoptsEntry if let Request::Remove(id) = request, {
            return Step::Join(id, membership);
        });
        let change = Step::Send(self.sent.0.clone(), request);
        mutant!(FoundAfterRemove, return change);
        if self.is_nonce_replaced {
            return change;
        }
        // The list has shown that the cluster has a quorum without this member, so giving up a
        // possible place among the founders is harmless.
        (self.record.nonce, self.is_nonce_replaced) = (Some(Nonce(self.rng.next_u64())), true);
        self.record.joining = Some(self.cluster.get());
        self.store_before(change)
    }

    /// Removes this replica's entry, if it has one, and then waits. A later list repeats a removal
    /// that has failed, and finds an addition whose response was lost.
    fn make_room(&mut self, membership: &Membership, reason: String) -> Step {
        let pause = self.failed(Failure::Unsuitable(reason));
        let own: BTreeSet<_> = self.settings.own_urls().iter().collect();
        let is_own = |it: &&Member| it.is_learner && BTreeSet::from_iter(&it.peer_urls) == own;
        let Some(entry) = membership.members.iter().find(is_own) else { return pause };
        self.queued = Some(pause);
        Step::Send(self.sent.0.clone(), Request::Remove(entry.id))
    }

    fn store_before(&mut self, next: Step) -> Step {
        self.queued = Some(next);
        Step::Store(self.record.clone())
    }

    fn failed(&mut self, failure: Failure) -> Step {
        self.queued = None;
        self.failures = self.failures.wrapping_add(1);
        let (endpoint, request) = self.sent.clone();
        let pause = self.settings.election_timeout / 2 * self.failures.clamp(1, BACKOFF_MAX);
        let waiting = match (request, failure) {
            (Request::List, Failure::Unavailable(_)) if self.is_quorum_lost => Waiting::QuorumLost,
            (_, Failure::Unsuitable(reason)) => Waiting::Unsuitable(reason),
            (_, failure) => Waiting::Failed { endpoint, request, failure },
        };
        Step::Pause(pause, Some(waiting))
    }
}
