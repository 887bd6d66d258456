//! The side of the backup that runs in a member.
//!
//! Four workers share one [`Backup`]. Each has a method `turn`, which blocks while it uses the
//! store and returns how long to wait before the next call. They are separate so that a large
//! upload or a verification never delays the next segment.
//!
//! | worker | work |
//! |---|---|
//! | [`Uploader`] | decides whether this member uploads, and uploads the log |
//! | [`Upkeep`] | bases, hashes, merged segments and retention |
//! | [`Verifier`] | regular trial restores |
//! | [`Surveyor`] | summaries of the other timelines at the location |

mod base;
mod clocks;
mod continuity;
mod destination;
mod duty;
mod keys;
mod log_reader;
mod marks;
mod retention;
mod state;
mod stream;
mod surveyor;
mod tail;
mod upkeep;
mod uploader;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use ::base::{Clock, ClusterId, LogIndex, MemberId};
use storage::datadir::DataDir;
use storage::disk::Disk;

pub use destination::Destination;
pub use duty::Report;
pub use log_reader::LogReader;
pub use marks::Mark;
pub use state::{Activity, Backup, Restorable, Status};
pub use surveyor::Surveyor;
pub use upkeep::Upkeep;
pub use uploader::Uploader;
pub use verifier::Verifier;

use crate::name::{Base, TimelineId};
use crate::read::Verified;
use crate::timeline::Parent;

/// Segments are merged once they span this many upload intervals.
const MERGE_INTERVALS: u32 = 300;

/// The bounds on the time between two listings of the timeline.
const REVIEW_INTERVAL_MIN: Duration = Duration::from_millis(100);
const REVIEW_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The settings from the flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The time between two uploads of the log.
    pub interval: Duration,
    /// The time between two bases.
    pub base_interval: Duration,
    /// A larger base is followed by one `base_interval` for each this many of its bytes.
    pub base_bytes_per_interval: u64,
    /// How far back a restore must be able to go. `None` keeps everything.
    pub retention: Option<Duration>,
    /// The time between two verifications. `None` if this member does not verify.
    pub verify_interval: Option<Duration>,
    /// `--max-learners`. It counts for an entry that adds a learner and carries no limit.
    pub max_learners: u64,
}

impl Settings {
    fn merge_interval(&self) -> Duration {
        self.interval.saturating_mul(MERGE_INTERVALS)
    }

    /// The time after which a base of `bytes` is followed by another.
    fn base_interval_for(&self, bytes: u64) -> Duration {
        let factor = bytes.div_ceil(self.base_bytes_per_interval).max(1);
        self.base_interval.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX))
    }

    /// The time between two listings, which is short enough for every periodic task.
    fn review_interval(&self) -> Duration {
        let halved = self.retention.map(|retention| retention / 2);
        let all = [halved, self.verify_interval, Some(self.base_interval)].into_iter().flatten();
        let shortest = all.fold(self.merge_interval(), Duration::min);
        shortest.clamp(REVIEW_INTERVAL_MIN, REVIEW_INTERVAL_MAX)
    }
}

/// What a [`Backup`] is created from.
pub struct Setup {
    /// The settings from the flags.
    pub settings: Settings,
    /// The disk with the data directory.
    pub disk: Arc<dyn Disk>,
    /// The member's data directory.
    pub dir: DataDir,
    /// The member's clock.
    pub clock: Arc<dyn Clock>,
    /// A random number, from which the IDs of the writer and of new timelines are derived.
    pub seed: u64,
}

/// The running member that is backed up.
pub trait Source: Send + Sync {
    /// The IDs of the member and of its cluster.
    fn identity(&self) -> (MemberId, ClusterId);
    /// The current leader, or [`MemberId::NONE`].
    fn leader(&self) -> MemberId;
    /// An index at or above every entry that the cluster had committed when the call began. `None`
    /// if no leader confirms it now.
    fn committed(&self) -> Option<LogIndex>;
    /// The newest state of the keys. `None` after the member has stopped.
    fn view(&self) -> Option<Arc<store::View>>;
    /// The inode number of the directory `member`, which tells it from its copies.
    fn inode(&self) -> Option<u64>;
    /// The free space on the disk of the data directory, if it is known.
    fn free_bytes(&self) -> Option<u64>;
    /// Receives an event for the member's log.
    fn event(&self, event: Event);
}

/// Something that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// This member has written to the store for the first time.
    Connected,
    /// This member has started a timeline.
    Began {
        /// The new timeline.
        timeline: TimelineId,
        /// Its origin, if known.
        parent: Option<Parent>,
    },
    /// This member has taken over the upload, and continues after this entry.
    Resumed(TimelineId, LogIndex),
    /// Another member has taken over the upload.
    StandingBy(MemberId),
    /// The entries from the first index to the second are no longer in this member's WAL.
    Gap(LogIndex, LogIndex),
    /// Objects that this member has relied on are gone from the store.
    ObjectsLost(TimelineId),
    /// A base of this size was uploaded.
    BaseUploaded(Base, u64),
    /// This many objects were deleted.
    Pruned(usize),
    /// A verification has succeeded.
    Verified(Verified),
    /// An activity has failed. While it keeps failing, this is repeated only now and then.
    Failed(Activity, String),
    /// An activity that had failed works again.
    Recovered(Activity),
}

/// The reason why a worker's turn failed: one line for the operator.
#[derive(Debug)]
struct Failure(String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
