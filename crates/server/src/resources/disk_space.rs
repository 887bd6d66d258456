//! Announces a disk that is filling up. A member exits when it cannot write, so the warning has to
//! come while there is still time to act.

use std::sync::Arc;
use std::time::Duration;

use logging::Throttle;
use parking_lot::Mutex;
use storage::datadir::DataDir;
use store::Shared;
use telemetry::metrics::{Kind, Page};

use crate::resources::periodic::Ticker;

/// The free space that the log needs to grow to its usual size. The data directory also needs room
/// for a second database, because a snapshot from the leader arrives beside the old one.
const LOG_BYTES: u64 = 512 << 20;

const INTERVAL: Duration = Duration::from_secs(5);

struct Space {
    directory: &'static str,
    free: u64,
    needed: u64,
}

/// The latest measurement. A scrape does not measure, because a hung disk would block it.
#[derive(Default)]
pub(crate) struct DiskSpace(Mutex<Vec<Space>>);

impl DiskSpace {
    /// Measures and warns until the member stops.
    pub(crate) async fn watch(self: Arc<Self>, dir: DataDir, store: Arc<Shared>) {
        let (mut ticker, throttle) = (Ticker::every(INTERVAL), Throttle::default());
        loop {
            let directories = [
                ("data", dir.member(), LOG_BYTES + store.db_size()),
                ("wal", dir.wal().to_owned(), LOG_BYTES),
            ];
            let measured = directories.into_iter().filter_map(|(directory, path, needed)| {
                Some(Space { directory, free: platform::free_bytes(&path).ok()?, needed })
            });
            let Ok(all) = grpc::blocking(|| Vec::from_iter(measured)).await else { return };
            for space in
                all.iter().filter(|it| it.free < it.needed && throttle.is_due(it.directory))
            {
                logging::warn("the disk is almost full; enlarge it, or the member will exit")
                    .field("directory", space.directory)
                    .field("free-bytes", &space.free)
                    .field("needed-bytes", &space.needed)
                    .emit();
            }
            *self.0.lock() = all;
            ticker.tick().await;
        }
    }

    pub(crate) fn show(&self, page: &mut Page) {
        for space in self.0.lock().iter() {
            let labels = [("directory", space.directory)];
            let help = "Free space on the disk of the data or WAL directory.";
            page.sample("quorate_disk_free_bytes", help, Kind::Gauge, &labels, space.free as f64);
            let help = "The free space below which the member warns.";
            page.sample(
                "quorate_disk_needed_bytes",
                help,
                Kind::Gauge,
                &labels,
                space.needed as f64,
            );
        }
    }
}
