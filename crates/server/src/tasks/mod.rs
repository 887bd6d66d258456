//! Starts the background tasks of a member, and schedules all periodic and leader-only work.
//!
//! The tasks run on the main runtime and end when that runtime shuts down.

pub(crate) mod compaction;
mod peers;
mod reclaim;
mod when_full;

use std::sync::Arc;
use std::time::Duration;

use base::MemberId;
use config::Config;
use member::Member;
use storage::datadir::DataDir;
use storage::side_file::QUOTA_ALARM;
use tokio::sync::watch;

use crate::access::limits;
use crate::features::{corruption, native};
use crate::requests::api::Api;
use crate::resources::periodic::Ticker;
use crate::state::core::Core;

/// The number of election timeouts without a leader after which streams that require a leader are
/// closed.
const LEADERLESS_POLLS: u32 = 3;

/// Starts the tasks that run from the moment the member has started. `leaderless` is notified when
/// streams that require a leader must be closed.
pub(crate) fn start(api: &Api, config: &Config, leaderless: watch::Sender<u64>) {
    let (core, member) = (&api.core, &api.member);
    if let Some(lasting) = api.auth.lasting() {
        lasting.start(core);
    }
    net::spawn(watch_leader(member.clone(), leaderless, core.options.election_timeout));
    net::spawn(peers::shorten_first_election(member.clone(), config.clone()));
    net::spawn(peers::ask_versions(member.clone()));
    net::spawn(peers::ask_health(member.clone()));
    net::spawn(release_watch_views(Arc::clone(core)));
    if config.auto_disarm_nospace {
        net::spawn(reclaim::run(
            Arc::clone(core),
            QUOTA_ALARM.path(&DataDir::new(&config.data_dir)),
        ));
    }
    if config.auto_compaction_when_full {
        net::spawn(when_full::run(Arc::clone(core)));
    }
    let directory = crate::settings::data_dir::of(config);
    net::spawn(Arc::clone(&api.disk_space).watch(directory, Arc::clone(&core.store)));
    net::spawn(crate::resources::cpu::watch());
    net::spawn(Arc::clone(&api.memory).follow_limit(config.memory_limit));
    net::spawn(Arc::clone(&api.certificates).watch());
    corruption::start(core, config);
    if let Some(limits) = &api.limits {
        limits::start(limits, core);
    }
    if config.enable_v2 {
        native::start(&api.native, core);
    }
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

/// Releases the compacted rows that stalled watchers pin, by the limits for long responses.
async fn release_watch_views(core: Arc<Core>) {
    let (limits, hub) = (&core.options.capacities, core.store.hub());
    let mut ticker = Ticker::every(limits.contended_stall_max);
    loop {
        ticker.tick().await;
        let (size, is_full) = (core.store.view().database().size_bytes(), hub.memory().is_full());
        let stall_max =
            if is_full { limits.contended_stall_max } else { limits.compacted_stall_max };
        hub.release_views(core.now(), |view, unread| {
            let growth = size.saturating_sub(view.database().size_bytes());
            unread > stall_max || growth > limits.compacted_growth_bytes_max
        });
    }
}
