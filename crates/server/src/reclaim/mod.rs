//! Ends this member's `NOSPACE` alarm when there is room again.
//!
//! *Invariants.* Nothing here decides: that is [`node::requests::reclaim`].

mod alarm;

use std::path::PathBuf;
use std::sync::Arc;

use node::requests::Rejected;
use node::requests::reclaim::{INTERVAL, Reclaimer, Step};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, InternalRaftRequest};
use telemetry::log;

use crate::core::Core;
use crate::ticker::Ticker;
use alarm::QuotaAlarm;

/// Watches the alarm until the process ends. `file` remembers it for the next start.
pub(crate) async fn run(core: Arc<Core>, file: PathBuf) {
    let mut reclaimer = Reclaimer::default();
    // The alarm may be in the part of the log that is applied again after the start.
    core.member.published().await;
    let mut alarm = QuotaAlarm::load(Arc::clone(&core), file);
    let ticker = Ticker::every(INTERVAL);
    loop {
        ticker.tick().await;
        let mut space = None;
        if alarm.needs_update() {
            // It reads history and writes a file.
            let updated = tokio::task::spawn_blocking(move || (alarm.update(), alarm));
            let Ok(updated) = updated.await else { return };
            (space, alarm) = updated;
        }
        let Some(step) = reclaimer.tick(core.now(), space) else { continue };
        match core.propose(request(&core, step)).await {
            Ok(_) => log_done(&core, step),
            // Another member whose alarm is active was first.
            Err(Rejected::Compacted) => {}
            Err(error) => {
                log::warn("no space is reclaimed")
                    .text("step", &name(step))
                    .text("error", &error)
                    .emit();
            }
        }
    }
}

fn request(core: &Core, step: Step) -> InternalRaftRequest {
    match step {
        Step::Compact(at) => InternalRaftRequest {
            compaction: Some(CompactionRequest { revision: at.get(), physical: false }),
            ..InternalRaftRequest::default()
        },
        Step::Disarm => InternalRaftRequest {
            alarm: Some(AlarmRequest {
                action: AlarmAction::Deactivate as i32,
                member_id: core.member.id().get(),
                alarm: AlarmType::Nospace as i32,
            }),
            ..InternalRaftRequest::default()
        },
    }
}

fn name(step: Step) -> &'static str {
    match step {
        Step::Compact(_) => "compaction",
        Step::Disarm => "alarm disarm",
    }
}

fn log_done(core: &Core, step: Step) {
    match step {
        Step::Compact(at) => log::warn("compacted history, because deleted keys filled the quota")
            .field("revision", &at.get())
            .emit(),
        Step::Disarm => log::info("disarmed the NOSPACE alarm: there is space again")
            .field("used-bytes", &core.store.used_bytes())
            .field("quota-bytes", &core.store.quota())
            .emit(),
    }
}
