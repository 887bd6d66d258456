//! Starts the background tasks of a member, and schedules all periodic and leader-only work.
//!
//! Periodic work loops over [`Ticker::tick`], and files are reloaded through [`on_file_change`].
//! The tasks run on the main runtime and end when that runtime shuts down.

pub(crate) mod compaction;
pub(crate) mod peers;
mod reclaim;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::MemberId;
use config::Config;
use member::Member;
use storage::datadir::DataDir;
use tokio::sync::watch;

use crate::api::Api;
use crate::{corruption, limits, native};

/// The number of election timeouts without a leader after which streams that require a leader are
/// closed.
const LEADERLESS_POLLS: u32 = 3;

/// How often [`Ticker::from_election`] checks whether this member has become the leader.
const LEADING_POLL: Duration = Duration::from_millis(100);

/// Starts the tasks that run from the moment the member has started. `leaderless` is notified when
/// streams that require a leader must be closed.
pub(crate) fn start(api: &Api, config: &Config, leaderless: watch::Sender<u64>) {
    let (core, member) = (&api.core, &api.member);
    net::spawn(watch_leader(member.clone(), leaderless, core.options.election_timeout));
    net::spawn(peers::shorten_first_election(member.clone(), config.clone()));
    net::spawn(peers::ask_versions(member.clone()));
    net::spawn(peers::ask_health(member.clone()));
    if config.auto_disarm_nospace {
        net::spawn(reclaim::run(Arc::clone(core), DataDir::new(&config.data_dir).quota_alarm()));
    }
    let directory = crate::startup::directory(config);
    net::spawn(Arc::clone(&api.disk_space).watch(directory, Arc::clone(&core.store)));
    net::spawn(Arc::clone(&api.certificates).watch());
    corruption::start(core, config);
    if let Some(limits) = &api.limits {
        limits::start(limits, core);
    }
    if config.enable_v2 {
        native::start(&api.native, core);
    }
}

/// The timer of a periodic task. A slow run delays the next run, so runs never pile up.
pub(crate) struct Ticker {
    pause: Duration,
    /// If set, runs are skipped while this member is not the leader.
    leader: Option<Member>,
    /// The minimum time between the starts of two runs while the member stays leader.
    spacing: Duration,
    last_run: Option<Instant>,
}

impl Ticker {
    /// Creates a timer for work that every member does, with a pause before each run.
    pub(crate) fn every(pause: Duration) -> Self {
        Self { pause, leader: None, spacing: Duration::ZERO, last_run: None }
    }

    /// Creates a timer for work that only the leader does, with a pause before each run.
    pub(crate) fn while_leader(member: &Member, pause: Duration) -> Self {
        Self { leader: Some(member.clone()), ..Self::every(pause) }
    }

    /// Creates a timer for work that a leader does right after its election, and then once per
    /// `interval`.
    fn from_election(member: &Member, interval: Duration) -> Self {
        Self { spacing: interval, ..Self::while_leader(member, LEADING_POLL) }
    }

    /// Waits until the next run is due.
    pub(crate) async fn tick(&mut self) {
        loop {
            tokio::time::sleep(self.pause).await;
            if self.leader.as_ref().is_some_and(|member| !member.is_leader()) {
                self.last_run = None;
            } else if self.last_run.is_none_or(|last_run| last_run.elapsed() >= self.spacing) {
                self.last_run = Some(Instant::now());
                return;
            }
        }
    }
}

/// Reads the files once per `interval`, and calls `reload` on a blocking thread whenever their
/// contents have changed. The task ends once `owner` has been dropped.
pub(crate) fn on_file_change<T: Send + Sync + 'static>(
    owner: &Arc<T>,
    paths: Vec<String>,
    interval: Duration,
    reload: impl Fn(&T) + Send + 'static,
) {
    let (owner, mut seen) = (Arc::downgrade(owner), None);
    let mut check = move || {
        let contents: Vec<_> = paths.iter().map(|path| std::fs::read(path).ok()).collect();
        let owner = owner.upgrade()?;
        if seen.replace(contents).is_some_and(|before| Some(before) != seen) {
            reload(&owner);
        }
        Some(())
    };
    net::spawn(async move {
        let mut ticker = Ticker::every(interval);
        // The closure moves to a blocking thread for each check, and comes back with its state.
        while let Ok(Some(returned)) =
            tokio::task::spawn_blocking(move || check().map(|()| check)).await
        {
            check = returned;
            ticker.tick().await;
        }
    });
}

/// Checks for a leader once per election timeout, and notifies the streams that require a leader
/// once there has been none for [`LEADERLESS_POLLS`] checks.
async fn watch_leader(member: Member, leaderless: watch::Sender<u64>, election: Duration) {
    let (mut ticker, mut polls) = (Ticker::every(election), 0);
    loop {
        ticker.tick().await;
        polls = if member.status().leader == MemberId::NONE { polls + 1 } else { 0 };
        if polls >= LEADERLESS_POLLS {
            leaderless.send_modify(|times| *times += 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_file_is_reloaded_only_after_a_change_and_only_while_its_owner_exists() {
        const INTERVAL: Duration = Duration::from_millis(1);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rules");
        let (owner, (reloads, mut reloaded)) = (Arc::new(()), mpsc::unbounded_channel());
        let paths = vec![path.display().to_string()];
        on_file_change(&owner, paths, INTERVAL, move |()| reloads.send(()).unwrap());
        tokio::time::sleep(20 * INTERVAL).await;
        assert!(reloaded.is_empty(), "the file has not changed");
        // A slow machine may run the first check only now, so keep changing the file.
        let mut version = 0;
        while reloaded.is_empty() {
            version += 1;
            std::fs::write(&path, version.to_string()).unwrap();
            tokio::time::sleep(INTERVAL).await;
        }
        // The channel closes when the task has ended.
        drop(owner);
        while reloaded.recv().await.is_some() {}
    }
}
