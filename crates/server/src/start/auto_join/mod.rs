//! Executes the decisions of `node::join` for a member that runs with `--auto-join`.
//!
//! ```text
//!  no WAL ─► steps of the Joiner ─► the WAL is created ─┐
//!  a WAL ─► the cluster is checked ─────────────────────┴─► nonce erased ─► start ─► promotion
//! ```
//!
//! *Invariants.* The peer port reports a status only after its record is durable. The future of
//! [`AutoJoin::bootstrap`] may be dropped at any point, just as the process may crash.
//!
//! *Absent.* Decisions (`node::join`) and requests to other members (`discovery::auto_join`).

pub(crate) mod liveness;
mod promotion;
pub(crate) mod wait_log;

use std::sync::Arc;
use std::time::Duration;

use base::Rng;
use config::{Config, InitialCluster};
use discovery::auto_join::Admin;
use discovery::bootstrap::{self, Bootstrapped};
use discovery::replica;
use discovery::survey::{self, ask_all, check_versions};
use member::{Beginning, Member};
use node::join::{Joiner, Outcome, Step};
use node::start::{Founders, Record, Request, Settings, Survey};
use process::tls::Tls;
use storage::datadir::DataDir;
use storage::disk::{Disk, Real};
use worker::bootstrap::{Identity, StartError as OpenError, create_with_id, read_cluster_id};
use worker::join_record;

use crate::ports::peer_port::PeerPort;
use crate::settings::data_dir;
use crate::settings::start_error::{StartError, classify, open_error};
use crate::start::{nesting, startup, witnesses};
use wait_log::WaitLog;

/// The resources of `--auto-join`.
pub(crate) struct AutoJoin {
    admin: Admin,
    directory: DataDir,
    peer_port: Arc<PeerPort>,
    /// Whether `--force-new-cluster` takes effect. [`Self::bootstrap`] decides that.
    pub(crate) forces: bool,
}

impl AutoJoin {
    /// Returns `None` without the flag.
    pub(crate) fn new(
        config: &Config,
        tls: &Tls,
        peer_port: &Arc<PeerPort>,
    ) -> Result<Option<Self>, StartError> {
        if !config.auto_join.is_enabled {
            return Ok(None);
        }
        let admin = Admin::new(config, tls.dial_clients(&["h2"]).map_err(StartError::Tls)?);
        let (directory, peer_port) = (data_dir::of(config), Arc::clone(peer_port));
        Ok(Some(Self { admin, directory, peer_port, forces: false }))
    }

    /// Founds or joins a cluster, unless the member has a WAL (`is_initialized`). Waits for as long
    /// as neither is safe. Afterwards the member has a complete WAL.
    pub(crate) async fn bootstrap(
        &mut self,
        config: &Config,
        client: &peer::Client,
        is_initialized: bool,
    ) -> Result<Bootstrapped, StartError> {
        let record = join_record::read(&Real, &self.directory).map_err(file_error)?;
        let has_majority = witnesses::before_opening(config, client).await?;
        self.forces = forces(config, is_initialized, &record, has_majority);
        let Bootstrapped { beginning, known } = match is_initialized {
            false => self.decide(config, client, record).await?,
            true if record.is_founding() => bootstrap::as_founder(config, &listed(config)?),
            true => Bootstrapped { beginning: Beginning::Resume, known: Vec::new() },
        };
        self.admin.disconnect();
        let disk: Arc<dyn Disk> = Arc::new(Real);
        let (directory, files) = (&self.directory, &startup::files(config));
        match beginning {
            Beginning::Found { members, token } => {
                let record = join_record::read(&Real, directory).map_err(file_error)?;
                let cluster = record.founders.as_ref().map(Founders::cluster_id);
                create_with_id(&disk, directory, &config.name, &members, &token, cluster, files)
            }
            Beginning::Join(identity) => worker::bootstrap::join(&disk, directory, identity, files),
            Beginning::Resume => Ok(()),
        }
        .map_err(file_error)?;
        if !self.forces {
            self.record_force_flag(config.force_new_cluster)?;
        }
        let record = join_record::erase_nonce(&Real, directory).map_err(file_error)?;
        let status = record.status(&witnesses::settings(config), read_cluster_id(&Real, directory));
        self.peer_port.report_join_status(&status);
        Ok(Bootstrapped { beginning: Beginning::Resume, known })
    }

    /// Starts the tasks of a member that has opened its directory. Call this before the ports open,
    /// so that no member can join a forced cluster before the flag is recorded.
    pub(crate) fn started(self, member: &Member, config: &Config) -> Result<(), StartError> {
        if self.forces {
            self.record_force_flag(true)?;
        }
        let record = join_record::read(&Real, &self.directory).map_err(file_error)?;
        if !config.replica && !record.is_replica {
            net::spawn(promotion::run(member.clone(), self.admin, election_timeout(config)));
        }
        Ok(())
    }

    fn record_force_flag(&self, had_force_flag: bool) -> Result<(), StartError> {
        let record = join_record::read(&Real, &self.directory).map_err(file_error)?;
        if record.had_force_flag == had_force_flag {
            return Ok(());
        }
        join_record::write(&Real, &self.directory, &Record { had_force_flag, ..record })
            .map_err(file_error)
    }

    async fn decide(
        &mut self,
        config: &Config,
        client: &peer::Client,
        record: Record,
    ) -> Result<Bootstrapped, StartError> {
        let listed = listed(config)?;
        listed.check_founding(config).map_err(classify(StartError::Discovery))?;
        let settings =
            Settings { nesting: nesting::of(config), ..survey::settings(config, &listed) };
        let removal = worker::removal::read(&Real, &self.directory).map_err(file_error)?;
        let record = Record { removal, ..record };
        let (mut joiner, mut step) = Joiner::new(settings.clone(), record, fresh_rng()?);
        let mut wait_log = WaitLog::new(
            "auto-join: waiting to found or join the cluster",
            settings.election_timeout,
        );
        logging::info("auto-join: the data directory is empty, so this member asks the others")
            .emit();
        loop {
            let outcome = match step {
                Step::Store(record) => {
                    join_record::write(&Real, &self.directory, &record).map_err(file_error)?;
                    self.peer_port.report_join_status(&record.status(&settings, None));
                    Outcome::Done
                }
                Step::Survey => {
                    Outcome::Surveyed(ask_listed(config, client, &self.peer_port, &settings).await)
                }
                Step::Send(endpoint, request) => {
                    self.send(config, client, &endpoint, request, settings.own_urls()).await
                }
                Step::Pause(pause, waiting) => {
                    waiting.iter().for_each(|reason| wait_log.report(reason));
                    tokio::time::sleep(pause).await;
                    Outcome::Done
                }
                Step::Found => {
                    logging::info(
                        "auto-join: founding a new cluster, because all members were empty",
                    )
                    .field("initial-cluster", &config.initial_cluster)
                    .emit();
                    return Ok(bootstrap::as_founder(config, &listed));
                }
                Step::Join(member, membership) => {
                    logging::info("auto-join: joined the cluster as a learner")
                        .text("local-member-id", &member)
                        .text("cluster-id", &membership.cluster)
                        .emit();
                    let identity = Identity { member, cluster: membership.cluster };
                    let known = membership.members.into_iter().map(|it| (it.id, it.peer_urls));
                    let beginning = Beginning::Join(identity);
                    let joined = Bootstrapped { beginning, known: known.collect() };
                    return crate::start::origin::inherit(config, client, joined).await;
                }
            };
            step = joiner.next(outcome);
        }
    }

    async fn send(
        &mut self,
        config: &Config,
        client: &peer::Client,
        endpoint: &str,
        request: Request,
        own_urls: &[String],
    ) -> Outcome {
        let outcome = self.admin.send(endpoint, request, own_urls).await;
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
}

/// Tells members that want to join about the data in this member's directory, if it has any.
///
/// A recorded token is reported even without `--auto-join`, because the IDs of restored or replaced
/// members do not prove it.
pub(crate) fn report_data(config: &Config, port: &PeerPort) {
    let directory = data_dir::of(config);
    if let Ok(record) = join_record::read(&Real, &directory)
        && (config.auto_join.is_enabled || record.token.is_some())
        && let Some(cluster) = read_cluster_id(&Real, &directory)
    {
        port.report_join_status(&record.status(&witnesses::settings(config), Some(cluster)));
    }
}

/// A generator whose seed no other start has.
pub(crate) fn fresh_rng() -> Result<Rng, StartError> {
    let mut seed = [0; 8];
    platform::fill_random(&mut seed).map_err(classify(StartError::System))?;
    Ok(Rng::new(u64::from_le_bytes(seed)))
}

pub(crate) fn listed(config: &Config) -> Result<InitialCluster, StartError> {
    InitialCluster::parse(&config.initial_cluster).map_err(|error| {
        StartError::Discovery(config.locate("initial-cluster", &error.to_string()))
    })
}

/// Asks all listed members, for a member that waits with an empty directory.
pub(crate) async fn ask_listed(
    config: &Config,
    client: &peer::Client,
    port: &PeerPort,
    settings: &Settings,
) -> Survey {
    let urls = settings.urls().cloned().collect();
    let survey = ask_all(client, urls, config.peer_dial_timeout(), |_| false).await;
    Survey { has_raft_traffic: port.take_raft_traffic(), ..survey }
}

/// Whether `--force-new-cluster` takes effect. The others rejoin without an operator, so nothing
/// prompts the operator to remove the flag.
fn forces(config: &Config, has_wal: bool, record: &Record, has_majority: bool) -> bool {
    if !config.force_new_cluster {
        return false;
    }
    let reason = if !has_wal || record.nonce.is_some() {
        "this member has no data"
    } else if record.had_force_flag {
        "the previous start had the flag too"
    } else if has_majority {
        "most members are running and have their data"
    } else {
        return true;
    };
    logging::warn(
        "auto-join: ignoring --force-new-cluster; remove the flag, or start once without \
         --auto-join if the quorum is lost for good",
    )
    .field("reason", reason)
    .emit();
    false
}

const fn election_timeout(config: &Config) -> Duration {
    Duration::from_millis(config.election_timeout_ms)
}

pub(crate) fn file_error(error: OpenError) -> StartError {
    open_error(&error, false)
}
