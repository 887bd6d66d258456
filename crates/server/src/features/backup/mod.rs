//! Runs the continuous backup (`--backup-to`) of a member.
//!
//! ```text
//!  apply thread ─► marks ─► Backup ◄─ reports ◄─ other members' /members/backup
//!                             ├─ backup-log: opens the store, then the uploader
//!                             ├─ backup-upkeep
//!                             ├─ backup-survey
//!                             └─ backup-verify
//! ```
//!
//! *Invariants.* Nothing here stops the member. A failure is logged, counted and retried.
//!
//! *Absent.* All decisions, which crate `backup` makes.

pub(crate) mod keys;
mod metrics;
mod source;
mod threads;

use std::sync::Arc;
use std::time::Duration;

use backup::{Backup, Mark, Report, Settings, Setup};
use base::{Clock, LogIndex, MemberId, Revision, Term};
use config::Config;
use discovery::peers::readable;
use member::Member;
use storage::datadir::DataDir;
use storage::disk::Real;
use tokio::task::JoinSet;

use crate::resources::periodic::Ticker;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::StartError;
use crate::state::members::other_members;
use source::MemberSource;
use threads::Threads;

/// How often a member asks the others about their backup, and how long it waits for them.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a member confirms that it has all of its cluster's changes. This must be well
/// below the 1.5 s after which the times of entries count as unknown.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stopping member waits for its last segment.
const FINISH_WAIT_MAX: Duration = Duration::from_secs(3);

/// The most that the default interval between bases uploads per day on average. A larger database
/// would cost more in bases than in changes.
const DAILY_BASE_BYTES: u64 = 8 << 30;

/// The backup of a member that has `--backup-to`.
pub(crate) struct Service {
    backup: Arc<Backup>,
    source: Arc<MemberSource>,
    threads: Arc<Threads>,
    verify_interval: Duration,
    /// Whether the cluster began with a restore.
    is_restored: bool,
    /// The revision that `--restore-from` has read, if this member is one of the founders.
    source_revision: Option<i64>,
}

/// The backup of a member that is about to start.
pub(crate) struct Prepared(Arc<Backup>, DataDir);

/// Prepares the backup, if there is one. Call this before the member opens its directory.
pub(crate) fn prepare(
    config: &Config,
    dir: &DataDir,
    clock: &Arc<dyn Clock>,
) -> Result<Option<Prepared>, StartError> {
    if config.force_new_cluster {
        backup::record::leave_unsealed_timeline(&Real, &dir.member())
            .map_err(|error| Refusal::File(dir.member(), "start a new backup timeline", error))?;
    }
    let flags = &config.backup;
    if flags.to.is_empty() {
        // A restore uses the secret key.
        if *flags != config::Backup::default() && config.restore.from.is_empty() {
            logging::warn(match config.config_file.as_str() {
                "" => "backup: the --backup flags have no effect without --backup-to",
                _ => "backup: no backup is made, because the configuration file has no backup-to",
            })
            .emit();
        }
        return Ok(None);
    }
    let unless_zero = |time: Duration| (!time.is_zero()).then_some(time);
    let is_interval_given = config.given.contains("backup-base-interval");
    let settings = Settings {
        interval: flags.interval,
        base_interval: flags.base_interval,
        base_bytes_per_interval: if is_interval_given { u64::MAX } else { DAILY_BASE_BYTES },
        retention: unless_zero(flags.retention),
        verify_interval: unless_zero(flags.verify_interval),
        max_learners: config.max_learners,
    };
    let mut seed = [0; 8];
    platform::fill_random(&mut seed)
        .map_err(|error| StartError::System(format!("no random numbers: {error}")))?;
    let (disk, clock, seed) = (Arc::new(Real), Arc::clone(clock), u64::from_be_bytes(seed));
    let backup = Backup::new(Setup { settings, disk, dir: dir.clone(), clock, seed });
    Ok(Some(Prepared(Arc::new(backup), dir.clone())))
}

/// Receives the position after each applied batch, and the time at which applying it began.
type OnApplied = Box<dyn Fn((LogIndex, Term, Revision), u64) + Send + Sync>;

/// The function that the apply thread calls after each batch.
pub(crate) fn on_batch_applied(prepared: Option<&Prepared>) -> OnApplied {
    let Some(backup) = prepared.map(|prepared| Arc::clone(&prepared.0)) else {
        return Box::new(|_, _| ());
    };
    Box::new(move |(index, term, revision), time_ms| {
        backup.applied(Mark { index, term, revision, time_ms });
    })
}

impl Prepared {
    /// Starts the backup of a member that has just started.
    pub(crate) fn start(self, member: &Member, config: &Config, clock: Arc<dyn Clock>) -> Service {
        let Self(backup, dir) = self;
        // These records only lower the severity of a finding, so an unreadable one is no failure.
        let is_restored = worker::origin::read(&Real, &dir).is_ok_and(|it| it.is_some());
        let staged = worker::join_record::read(&Real, &dir).unwrap_or_default().restore;
        let source_revision = staged.map(|staged| staged.content.revision);
        let source = Arc::new(MemberSource::new(member, dir));
        let threads = Threads::start(&backup, &source, config.backup.clone(), Arc::clone(&clock));
        net::spawn(poll_members(member.clone(), Arc::clone(&backup)));
        net::spawn(confirm(member.clone(), Arc::clone(&backup), clock));
        let verify_interval = config.backup.verify_interval;
        Service { backup, source, threads, verify_interval, is_restored, source_revision }
    }
}

impl Service {
    /// The response to [`peer::client::BACKUP_STATUS_PATH`].
    pub(crate) fn report(&self) -> String {
        serde_json::to_string(&self.backup.report(&*self.source)).unwrap_or_default()
    }

    /// What the location shows about other histories. `None` before the first survey, and while
    /// another member uploads. Never waits for the store.
    pub(crate) fn archive(&self) -> Option<node::start::Archive> {
        let Self { is_restored, source_revision, .. } = *self;
        Some(node::start::Archive { is_restored, source_revision, ..self.backup.history()? })
    }

    /// The public keys to which this member encrypts. `None` until it has read them.
    pub(crate) fn public_keys(&self) -> Option<Vec<String>> {
        Some(self.threads.recipients.lock().as_ref()?.iter().map(ToString::to_string).collect())
    }

    /// Uploads the last entries of a member that has stopped.
    pub(crate) async fn finish(&self) {
        self.backup.stop();
        if tokio::time::timeout(FINISH_WAIT_MAX, self.threads.finish()).await.is_err() {
            logging::warn("backup: stopping before the last changes were uploaded").emit();
        }
        self.source.release();
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.backup.stop();
        self.threads.stop();
        self.source.release();
    }
}

/// Records when a linearizable read last succeeded.
async fn confirm(member: Member, backup: Arc<Backup>, clock: Arc<dyn Clock>) {
    // The time without a confirmation counts from the start.
    backup.confirmed();
    // The first read follows at once, so that the first writes of clients have known times.
    member.published().await;
    let mut ticker = Ticker::every(CONFIRM_INTERVAL);
    loop {
        let begun = clock.now();
        if member.with_request_timeout(member.read_index()).await.is_ok() {
            backup.was_current(begun, member.status().committed);
            backup.confirmed();
        }
        ticker.tick().await;
    }
}

/// Collects the reports of the other members. The uploader waits for the first round, and so begins
/// only once the member has caught up with its cluster.
async fn poll_members(member: Member, backup: Arc<Backup>) {
    let Some(client) = member.peers() else { return backup.set_reports(Vec::new()) };
    member.published().await;
    let mut ticker = Ticker::every(POLL_INTERVAL);
    loop {
        let mut asked = JoinSet::new();
        for (id, urls) in other_members(&member) {
            asked.spawn(tokio::time::timeout(POLL_TIMEOUT, ask(client.clone(), id, urls)));
        }
        let mut reports = Vec::new();
        while let Some(response) = asked.join_next().await {
            reports.extend(response.ok().and_then(Result::ok).flatten());
        }
        backup.set_reports(reports);
        ticker.tick().await;
    }
}

/// Asks one member at each of its URLs in turn. A member without a backup has no report.
async fn ask(client: peer::Client, id: MemberId, urls: Vec<String>) -> Option<Report> {
    let within = POLL_TIMEOUT / u32::try_from(urls.len()).ok()?.max(1);
    for url in readable(&urls) {
        if let Ok(json) = client.backup_status(&url, within).await
            && let Some(report) = read_report(&json, id)
        {
            return Some(report);
        }
    }
    None
}

/// Parses the report of member `id`. All fields are optional, so a router's JSON would parse too.
pub(super) fn read_report(json: &[u8], id: MemberId) -> Option<Report> {
    serde_json::from_slice(json).ok().filter(|report: &Report| report.member == id.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_report_of_the_asked_member_counts() {
        let answers = [r#"{"member":7}"#, r#"{"member":8}"#, r#"{"message":"no backend"}"#];
        let counted = answers.map(|json| read_report(json.as_bytes(), MemberId(7)).is_some());
        assert_eq!(counted, [true, false, false]);
    }
}
