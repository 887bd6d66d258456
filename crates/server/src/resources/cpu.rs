//! Reports that a CPU limit throttles the member. Such a limit stops the process for less than a
//! period at a time, which otherwise looks like a slow disk or network.

use std::path::PathBuf;
use std::time::Duration;

use platform::cgroup::{self, CpuPeriods};

use crate::resources::periodic::Ticker;

const INTERVAL: Duration = Duration::from_secs(5);
/// A short burst of work, which is throttled in fewer periods of an interval, is not reported.
const THROTTLED_MIN: u64 = 10;

/// Measures and warns until the member stops.
pub(crate) async fn watch() {
    let mut ticker = Ticker::every(INTERVAL);
    let mut earlier = Vec::<(PathBuf, CpuPeriods)>::new();
    while let Ok(latest) = grpc::blocking(cgroup::cpu_periods).await {
        let growth = latest.iter().filter_map(|(group, now)| {
            let (_, before) = earlier.iter().find(|(known, _)| known == group)?;
            throttled_between(*before, *now)
        });
        if let Some(worst) = growth.max_by_key(|it| it.throttled) {
            logging::warn(diagnosis::THROTTLED)
                .field("throttled-periods", &worst.throttled)
                .field("periods", &worst.all)
                .field("remedy", "raise or remove the CPU limit of its container or unit")
                .emit();
        }
        earlier = latest;
        ticker.tick().await;
    }
}

fn throttled_between(before: CpuPeriods, now: CpuPeriods) -> Option<CpuPeriods> {
    let all = now.all.checked_sub(before.all)?;
    let throttled = now.throttled.checked_sub(before.throttled)?;
    (throttled >= THROTTLED_MIN).then_some(CpuPeriods { all, throttled })
}
