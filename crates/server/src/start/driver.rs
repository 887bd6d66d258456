//! Gives a member its cluster: reads its directory, and executes the steps of `node::join` if that
//! is empty.
//!
//! ```text
//!  no WAL ─► the steps of the Joiner ─┬─► with --auto-join or --restore-from: the WAL is
//!  a WAL ─► does a force apply? ──────┘   completed, and the nonce erased ─► Member::start
//! ```
//!
//! *Invariants.* The peer port reports a status only after its record is durable. The future of
//! [`Driver::run`] may be dropped at any point, just as the process may crash.
//!
//! *Absent.* Decisions (`node::join`) and requests to other members (`discovery`).

use std::sync::Arc;

use base::Rng;
use config::{Config, InitialCluster};
use discovery::auto_join::Admin;
use discovery::bootstrap::{self, Bootstrapped, SURVEY_TIMEOUT};
use discovery::survey::{ask_all, check_versions};
use discovery::{NotJoined, replica};
use member::Beginning;
use node::join::{Joiner, Outcome, Step};
use node::start::{Founders, Mode, Record, Refusal as Refused, Request, Settings, Survey};
use storage::datadir::DataDir;
use storage::disk::{Disk, Real};
use worker::bootstrap::{Identity, StartError as OpenError, create_with_id, read_identity};
use worker::join_record;
use worker::staging::forget_source;

use super::restore::Restore;
use super::wait_log::WaitLog;
use super::{force, removal, startup};
use crate::ports::peer_port::PeerPort;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::{StartError, classify, file_error};

/// What the steps of a start need.
pub(super) struct Driver<'a> {
    pub(super) config: &'a Config,
    pub(super) settings: &'a Settings,
    pub(super) directory: &'a DataDir,
    pub(super) client: &'a peer::Client,
    pub(super) port: &'a PeerPort,
    /// The client of `--auto-join`.
    pub(super) admin: Option<&'a mut Admin>,
}

/// How a member opens its directory.
pub(super) struct Opening {
    pub(super) bootstrapped: Bootstrapped,
    /// Whether `--force-new-cluster` takes effect.
    pub(super) is_forced: bool,
    /// Whether the member promotes itself if it is a learner.
    pub(super) promotes: bool,
}

/// What a process does after the steps.
pub(super) enum Next {
    Open(Opening),
    /// The cluster of the discovery URL is full, and `--discovery-fallback` asks for a proxy.
    Proxy,
    /// The member was removed, and does not obey `--force-new-cluster`.
    Exit,
}

impl Driver<'_> {
    /// Finds the member's cluster, and waits for as long as it can safely neither found nor join
    /// one.
    pub(super) async fn run(mut self, has_wal: bool) -> Result<Next, StartError> {
        let Self { config, settings, directory, client, .. } = self;
        let mut record = match join_record::read(&Real, directory) {
            // With etcd's flags alone, the record only tells other members the token.
            Err(_) if matches!(settings.mode, Mode::New | Mode::Existing) => Record::default(),
            record => record.map_err(file_error)?,
        };
        let mut restore = Restore::of(config, settings);
        match &restore {
            Some(restore) if has_wal => restore.check_restored(&record)?,
            None if has_wal => forget_source(&Real, directory).map_err(file_error)?,
            _ => record.removal = worker::removal::read(&Real, directory).map_err(file_error)?,
        }
        self.report_data(&record);
        let decision = force::decide(config, settings, client, has_wal, &record).await;
        let is_forced = decision == force::Force::Obeyed;
        if is_forced && force::is_removed(config, settings, client).await {
            removal::refuse_force();
            return Ok(Next::Exit);
        }
        let mut bootstrapped = if !has_wal {
            let Some(found) = self.enter(&mut record, restore.as_mut()).await? else {
                return Ok(Next::Proxy);
            };
            found
        } else if self.admin.is_none() {
            bootstrap::resume(config)
        } else if record.is_founding() && restore.is_none() {
            bootstrap::as_founder(config, &listed(config)?)
        } else {
            Bootstrapped { beginning: Beginning::Resume, known: Vec::new() }
        };
        if self.admin.is_some() || restore.is_some() {
            let beginning = std::mem::replace(&mut bootstrapped.beginning, Beginning::Resume);
            self.complete(beginning, &record).map_err(file_error)?;
            self.report_data(&join_record::erase_nonce(&Real, directory).map_err(file_error)?);
        }
        if let Some(admin) = self.admin {
            admin.disconnect();
        }
        force::record(directory, decision)?;
        restore.iter().for_each(|_| Restore::warn_of_flag());
        let promotes = !config.replica && !record.is_replica;
        Ok(Next::Open(Opening { bootstrapped, is_forced, promotes }))
    }

    /// Executes the steps of an empty member, and keeps `record` as it is on the disk. Returns
    /// `None` for [`Next::Proxy`].
    async fn enter(
        &mut self,
        record: &mut Record,
        mut restore: Option<&mut Restore<'_>>,
    ) -> Result<Option<Bootstrapped>, StartError> {
        let Self { config, settings, directory, client, .. } = *self;
        let listed = listed(config)?;
        bootstrap::check_flags(config, &listed).map_err(StartError::Discovery)?;
        if let Some(restore) = &restore {
            *record = restore.resume()?;
        }
        let (mut joiner, mut step) = Joiner::new(settings.clone(), record.clone(), fresh_rng()?);
        let mut wait_log = WaitLog::new(announce(settings.mode), settings.election_timeout);
        let bootstrapped = loop {
            if let Some(restore) = &mut restore
                && restore.begins_again(&step, record).await?
            {
                *record = Record::default();
                (joiner, step) = Joiner::new(settings.clone(), record.clone(), fresh_rng()?);
            }
            step = joiner.next(match (step, &restore) {
                (Step::Store(next), _) => {
                    *record = next;
                    join_record::write(&Real, directory, record).map_err(file_error)?;
                    self.port.report_join_status(&record.status(settings, None));
                    Outcome::Done
                }
                (Step::Survey, _) => Outcome::Surveyed(self.survey().await),
                (Step::Send(endpoint, request), _) => self.send(&endpoint, request).await,
                (Step::Pause(pause, waiting), _) => {
                    waiting.iter().for_each(|reason| wait_log.report(reason));
                    tokio::time::sleep(pause).await;
                    Outcome::Done
                }
                (Step::Stage, Some(restore)) => Outcome::Staged(restore.stage().await?),
                (Step::Stage, None) => unreachable!("only a restore has a source"),
                (Step::Refuse(refusal), _) => return Err(refuse(refusal)),
                (Step::Found, Some(restore)) => break restore.publish().await?,
                (Step::Found, None) => {
                    logging::info(
                        "auto-join: founding a new cluster, because all members were empty",
                    )
                    .field("initial-cluster", &config.initial_cluster)
                    .emit();
                    break bootstrap::as_founder(config, &listed);
                }
                (Step::FoundAsListed { is_expected }, _) => {
                    return match bootstrap::found(config, client, listed, is_expected).await {
                        Ok(bootstrapped) => Ok(Some(bootstrapped)),
                        Err(NotJoined::Full(_)) if config.discovery_fallback == "proxy" => Ok(None),
                        Err(NotJoined::Full(reason) | NotJoined::Failed(reason)) => {
                            Err(StartError::Discovery(reason))
                        }
                    };
                }
                (Step::JoinAsAdded, _) => {
                    let joined = bootstrap::join(config, client, &listed).await;
                    break joined.map_err(StartError::Discovery)?;
                }
                (Step::Join(member, membership), _) => {
                    logging::info("auto-join: joined the cluster as a learner")
                        .text("local-member-id", &member)
                        .text("cluster-id", &membership.cluster)
                        .emit();
                    let beginning =
                        Beginning::Join(Identity { member, cluster: membership.cluster });
                    let known = membership.members.into_iter().map(|it| (it.id, it.peer_urls));
                    break Bootstrapped { beginning, known: known.collect() };
                }
            });
        };
        // The origin precedes the WAL, because a member with a WAL does not ask again.
        let (known, within) = (&bootstrapped.known, config.peer_dial_timeout());
        if let Beginning::Join(joiner) = bootstrapped.beginning
            && let Some(origin) = discovery::origin::inherited(client, joiner, known, within).await
        {
            worker::origin::write(&Real, directory, &origin).map_err(file_error)?;
        }
        Ok(Some(bootstrapped))
    }

    /// Asks the listed members. Without a nonce, this member would not recognize its own answer.
    async fn survey(&self) -> Survey {
        let Self { settings, client, .. } = *self;
        let (mut urls, mut within) = (Vec::from_iter(settings.urls().cloned()), SURVEY_TIMEOUT);
        match settings.mode {
            Mode::New => urls.retain(|url| !settings.own_urls().contains(url)),
            _ => within = self.config.peer_dial_timeout(),
        }
        let survey = ask_all(client, urls, within, |_| false).await;
        Survey { has_raft_traffic: self.port.take_raft_traffic(), ..survey }
    }

    async fn send(&mut self, endpoint: &str, request: Request) -> Outcome {
        let (config, client, own_urls) = (self.config, self.client, self.settings.own_urls());
        let admin = self.admin.as_mut().expect("only --auto-join sends requests");
        let outcome = admin.send(endpoint, request, own_urls).await;
        if let (Outcome::Done, Request::Remove(id)) = (&outcome, request) {
            logging::warn("auto-join: removed the former member with this member's peer URLs")
                .text("removed-member-id", &id)
                .emit();
        }
        if let Outcome::Listed(membership) = &outcome
            && let Err(failure) =
                check_versions(client, membership, config.peer_dial_timeout()).await
        {
            return Outcome::Failed(failure);
        }
        // Another replica may have been added between the list and the addition.
        let (Outcome::Listed(membership) | Outcome::Added(_, membership)) = &outcome else {
            return outcome;
        };
        let is_own = |it: &store::Member| it.peer_urls.iter().any(|url| own_urls.contains(url));
        match replica::check_room(config, client, &membership.members, is_own).await {
            Ok(()) => outcome,
            Err(reason) => Outcome::NoRoom(membership.clone(), reason),
        }
    }

    /// Creates the WAL now, because the nonce must be erased before the member takes part in raft.
    fn complete(&self, beginning: Beginning, record: &Record) -> Result<(), OpenError> {
        let (disk, files): (Arc<dyn Disk>, _) = (Arc::new(Real), &startup::files(self.config));
        let (directory, name) = (self.directory, &self.config.name);
        match beginning {
            Beginning::Found { members, token } => {
                let cluster = record.founders.as_ref().map(Founders::cluster_id);
                create_with_id(&disk, directory, name, &members, &token, cluster, files)
            }
            Beginning::Join(identity) => worker::bootstrap::join(&disk, directory, identity, files),
            Beginning::Resume => Ok(()),
        }
    }

    /// Tells members that want to join about the data in this directory, if it has any. A recorded
    /// token is reported even without `--auto-join`, because the IDs of restored or replaced
    /// members do not prove it.
    fn report_data(&self, record: &Record) {
        if (self.admin.is_some() || record.token.is_some())
            && let Some(identity) = read_identity(&Real, self.directory)
        {
            self.port.report_join_status(&record.status(self.settings, Some(identity.cluster)));
        }
    }
}

/// Logs the beginning of the steps, and returns the message for a wait.
fn announce(mode: Mode) -> &'static str {
    match mode {
        Mode::New | Mode::Existing => "waiting to found the cluster",
        Mode::Restore => "restore: waiting for the other members",
        Mode::AutoJoin => {
            logging::info("auto-join: the data directory is empty, so this member asks the others")
                .emit();
            "auto-join: waiting to found or join the cluster"
        }
    }
}

fn refuse(refusal: Refused) -> StartError {
    let Refused::StartedBefore { id, .. } = refusal else {
        return Refusal::Witness(refusal).into();
    };
    // The error is exactly etcd's, so the explanation gets its own line.
    logging::warn("refusing to start an empty member").text("reason", &refusal).emit();
    StartError::Discovery(bootstrap::already_bootstrapped(id))
}

/// A generator whose seed no other start has.
fn fresh_rng() -> Result<Rng, StartError> {
    let mut seed = [0; 8];
    platform::fill_random(&mut seed).map_err(classify(StartError::System))?;
    Ok(Rng::new(u64::from_le_bytes(seed)))
}

fn listed(config: &Config) -> Result<InitialCluster, StartError> {
    InitialCluster::parse(&config.initial_cluster).map_err(|error| {
        StartError::Discovery(config.locate("initial-cluster", &error.to_string()))
    })
}
