//! The timers of periodic work, and the reloading of changed files.

use std::sync::Arc;
use std::time::{Duration, Instant};

use member::Member;

/// How long [`Ticker::from_election`] waits after an election, so that the others know its result.
const ELECTED_PAUSE: Duration = Duration::from_millis(50);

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
    pub(crate) fn from_election(member: &Member, interval: Duration) -> Self {
        Self { spacing: interval, ..Self::while_leader(member, ELECTED_PAUSE) }
    }

    /// Waits until the next run is due.
    pub(crate) async fn tick(&mut self) {
        loop {
            self.wait_for_spacing().await;
            tokio::time::sleep(self.pause).await;
            if self.leader.as_ref().is_some_and(|member| !member.is_leader()) {
                self.last_run = None;
            } else if self.last_run.is_none_or(|last_run| last_run.elapsed() >= self.spacing) {
                self.last_run = Some(Instant::now());
                return;
            }
        }
    }

    /// Sleeps for as long as no run of [`Self::from_election`] can become due, so that an idle
    /// member does not poll.
    async fn wait_for_spacing(&mut self) {
        let Some(member) = self.leader.as_ref().filter(|_| !self.spacing.is_zero()) else { return };
        if let Some(last_run) = self.last_run {
            let remaining = self.spacing.saturating_sub(last_run.elapsed() + self.pause);
            let deposed = member.wait_for_leader(|leader| leader != member.id());
            if tokio::time::timeout(remaining, deposed).await.is_err() {
                return;
            }
            self.last_run = None;
        }
        member.wait_for_leader(|leader| leader == member.id()).await;
    }
}

/// The size limit of a file that is reloaded.
pub(crate) const FILE_BYTES_MAX: u64 = 4 << 20;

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
        let contents: Vec<_> =
            paths.iter().map(|path| platform::file::read(path, FILE_BYTES_MAX).ok()).collect();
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
