//! Clears this member's `NOSPACE` alarm once the database has free space again, and the alarms
//! that removed members have left.
//!
//! *Absent.* [`node::requests::reclaim`] makes the decisions. This task only carries them out.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use base::Revision;
use node::requests::reclaim::{INTERVAL, QuotaAlarm, Reclaimer, Space, Step};

use crate::resources::periodic::Ticker;
use crate::state::core::Core;

/// Monitors the alarm until the process exits. `file` persists the alarm's revision across
/// restarts.
pub(crate) async fn run(core: Arc<Core>, file: PathBuf) {
    let mut reclaimer = Reclaimer::default();
    // Wait for the log replay after the start, because it may contain the alarm.
    core.member.published().await;
    let saved = fs::read_to_string(&file).unwrap_or_default().trim().parse().ok().map(Revision);
    let mut alarm = QuotaAlarm::new(&core.store, core.member.id(), saved);
    let mut ticker = Ticker::every(INTERVAL);
    loop {
        ticker.tick().await;
        let mut space = None;
        if alarm.needs_update(&core.store) {
            // The update may write a file, so it runs on a blocking thread.
            let (core, file) = (Arc::clone(&core), file.clone());
            let updated =
                tokio::task::spawn_blocking(move || (update(&core, &mut alarm, &file), alarm));
            let Ok(updated) = updated.await else { return };
            (space, alarm) = updated;
        }
        let (now, removed) = (core.now(), core.store.removed_with_quota_alarm());
        let step = reclaimer.tick(now, space).or_else(|| reclaimer.tick_removed(now, removed));
        let Some(step) = step else { continue };
        match core.propose(step.request(core.member.id())).await {
            Ok(_) => log_done(&core, step),
            Err(error) => {
                logging::warn("failed to disarm the NOSPACE alarm").text("error", &error).emit();
            }
        }
    }
}

/// Updates the alarm's state, and saves the alarm's revision if it has changed.
fn update(core: &Core, alarm: &mut QuotaAlarm, file: &Path) -> Option<Space> {
    let (before, space) = (alarm.raised_at(), alarm.update(&core.store));
    if alarm.raised_at() != before {
        save(file, alarm.raised_at());
    }
    space
}

fn save(file: &Path, raised_at: Option<Revision>) {
    let saved = match raised_at {
        Some(revision) => platform::file::replace(file, format!("{revision}\n").as_bytes(), 0o600),
        None => fs::remove_file(file),
    };
    if let Err(error) = saved
        && error.kind() != io::ErrorKind::NotFound
    {
        logging::warn("failed to record the state of the NOSPACE alarm")
            .text("path", &file.display())
            .text("error", &error)
            .emit();
    }
}

fn log_done(core: &Core, step: Step) {
    match step {
        Step::Disarm => logging::info("disarmed the NOSPACE alarm: there is space again")
            .field("used-bytes", &core.store.used_bytes())
            .field("quota-bytes", &core.store.quota())
            .emit(),
        Step::DisarmRemoved(id) => logging::info("disarmed the NOSPACE alarm of a removed member")
            .text("member-id", &id)
            .emit(),
    }
}
