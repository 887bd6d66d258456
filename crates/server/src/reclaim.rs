//! Ends this member's `NOSPACE` alarm when there is room again.
//!
//! *Invariants.* Nothing here decides: that is [`node::requests::reclaim`].

use std::sync::Arc;

use node::requests::Rejected;
use node::requests::reclaim::{INTERVAL, Reclaimer, Space, Step};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, InternalRaftRequest};
use telemetry::log;

use crate::core::Core;
use crate::ticker::Ticker;

/// Watches the alarm until the process ends.
pub(crate) async fn run(core: Arc<Core>) {
    let mut reclaimer = Reclaimer::default();
    let ticker = Ticker::every(INTERVAL);
    loop {
        ticker.tick().await;
        let Some(step) = reclaimer.tick(core.now(), space(&core)) else { continue };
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

fn space(core: &Core) -> Option<Space> {
    let store = &core.store;
    if !store.is_short_of_space(core.member.id()) {
        return None;
    }
    let index = store.index_size();
    let is_retained = core.options.live.retention().borrow().is_some();
    Some(Space {
        used_bytes: store.used_bytes(),
        quota_bytes: store.quota(),
        revision: store.revision(),
        is_compactable: index.keys > index.live && !is_retained,
    })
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
