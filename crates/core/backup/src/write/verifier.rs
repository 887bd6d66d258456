//! The worker that regularly restores the backup into a scratch file, and checks the result.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::Moment;

use super::state::{Activity, Backup};
use super::{Event, Failure, Source, clocks};
use crate::name::TimelineId;
use crate::read::{Archive, RestoreError, Scratch};
use crate::timeline::Timeline;

/// The longest pause between two turns, most of which do nothing.
const TURN_INTERVAL: Duration = Duration::from_secs(1);

/// The longest pause after a verification that could not be carried out.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);

/// The space that must stay free for the member, besides twice the size of its database.
const SPARE_BYTES: u64 = 256 << 20;

/// How a verification has ended, if it has not failed.
#[derive(PartialEq)]
enum Attempt {
    Verified,
    Postponed,
}

/// Verifies the backup while that is this member's duty.
pub struct Verifier {
    backup: Arc<Backup>,
    source: Arc<dyn Source>,
    archive: Archive,
    not_before: Moment,
    /// Whether the last attempt found no hash to compare with.
    lacked_hash: bool,
}

impl Verifier {
    /// Creates the worker.
    pub fn new(backup: Arc<Backup>, source: Arc<dyn Source>, archive: Archive) -> Self {
        Self { backup, source, archive, not_before: Moment::default(), lacked_hash: false }
    }

    /// Decrypts with these keys from now on.
    pub fn set_identities(&mut self, identities: Vec<encryption::Identity>) {
        self.archive.identities = identities;
    }

    /// Verifies the backup if that is due, and returns the time until the next turn.
    pub fn turn(&mut self) -> Duration {
        let Some(interval) = self.backup.settings.verify_interval else { return TURN_INTERVAL };
        let (status, clock) = (self.backup.status(), self.backup.clock.clone());
        let last_ms = status.verified_ms.max(status.verification_failed_ms);
        let is_due = clocks::is_due(last_ms, interval, clock.unix_ms())
            && clock.now() >= self.not_before
            && status.restorable.is_some();
        if !self.backup.state.lock().is_verifier {
            self.backup.forget_failure(Activity::Verify);
        } else if let Some(timeline) = status.timeline.filter(|_| is_due) {
            let result = self.verify(timeline).map_err(|Failure(message)| message);
            self.not_before = clock.now() + interval.min(RETRY_PAUSE_MAX);
            if result != Ok(Attempt::Postponed) {
                self.backup.note(&*self.source, Activity::Verify, result.map(drop));
            }
        }
        TURN_INTERVAL.min(interval)
    }

    /// The scratch file. A member removes files with this prefix when it starts.
    fn scratch_path(&self) -> PathBuf {
        self.backup.dir.snap().join("db.tmp.verify")
    }

    /// Lists a timeline whose log reaches its hashes. A listing is not atomic, so only a second
    /// one proves a loss.
    fn list_to_end(&self, id: TimelineId) -> Result<Timeline, RestoreError> {
        let first = self.archive.timeline(id)?;
        if first.check_end(&first).is_ok() {
            return Ok(first);
        }
        let second = self.archive.timeline(id)?;
        second.check_end(&first)?;
        Ok(second)
    }

    fn verify(&mut self, id: TimelineId) -> Result<Attempt, Failure> {
        let size = self.source.view().map_or(0, |keys| keys.database().size_bytes());
        let needed = 2 * size + SPARE_BYTES;
        if let Some(free) = self.source.free_bytes().filter(|free| *free < needed) {
            return Err(Failure(format!(
                "verification needs {needed} free bytes in the data directory, but only {free} are \
                 free; enlarge the disk, or run `quorate backup verify` on another machine"
            )));
        }
        let (disk, path) = (&*self.backup.disk, self.scratch_path());
        let mut progress = |_| match self.backup.state.lock().is_stopped {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        let result = self.list_to_end(id).and_then(|timeline| {
            self.archive.verify(&timeline, Scratch { disk, path: &path }, &mut progress)
        });
        let is_withheld = result.as_ref().is_err_and(|it| self.archive.is_withheld(id, it));
        // `Archive::verify` has recorded all other damage.
        if is_withheld || matches!(result, Err(RestoreError::EndMissing { .. })) {
            let _unrecorded = self.archive.record_verification(id, None);
        }
        let lacks_hash = matches!(result, Err(RestoreError::NoHash(_)));
        let lacked_hash = std::mem::replace(&mut self.lacked_hash, lacks_hash);
        let (now_ms, mut state) = (self.backup.clock.unix_ms(), self.backup.state.lock());
        // The last result must have the higher time, even if the clock has gone back.
        let before = now_ms.saturating_sub(1);
        match result {
            Ok(verified) => {
                state.status.verified_ms = now_ms;
                state.status.verified_revision = verified.hash.map_or(0, |it| it.revision.get());
                state.status.verification_failed_ms =
                    state.status.verification_failed_ms.min(before);
                drop(state);
                self.source.event(Event::Verified(verified));
                Ok(Attempt::Verified)
            }
            // The hash of a new base is uploaded shortly after the base.
            Err(_) if lacks_hash && !lacked_hash => Ok(Attempt::Postponed),
            Err(error) => {
                if error.is_damage() || is_withheld {
                    state.status.verification_failed_ms = now_ms;
                    state.status.verified_ms = state.status.verified_ms.min(before);
                }
                Err(error.into())
            }
        }
    }
}
