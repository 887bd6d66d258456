//! The backup location, to which every cluster with a quorum writes.
//!
//! *Absent.* Objects, retention, and delays: the location has each write at once.

use node::start::archive::{Archive, Branch, Cause, Timeline};

use super::log::{Keys, Log, unique};

/// The time between two events. It is longer than the handover between two uploaders.
const TICK_MS: u64 = 60_000;

/// By how much `--restore-from` and a rescue raise the revision.
pub(super) const BUMP: i64 = 1_000;

/// What a restore has read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Source {
    pub(super) keys: Keys,
    pub(super) timeline: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Line {
    pub(super) summary: Timeline,
    /// Ground truth: its newest state.
    pub(super) keys: Keys,
    /// Whether a restore has read that state, so that the next write makes a difference.
    is_read: bool,
}

/// The timelines, in the order of their creation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Location(pub(super) Vec<Line>);

impl Location {
    /// A snapshot file that was saved after the very first write.
    pub(super) fn old_snapshot(&self) -> Option<Keys> {
        Some(Keys { writes: vec![*self.0.first()?.keys.writes.first()?], bump: 0 })
    }

    /// Reads the newest state of the timeline that has changed last.
    pub(super) fn read(&mut self) -> Option<Source> {
        let line = self.0.iter_mut().max_by_key(|it| it.summary.changed_ms)?;
        line.is_read = true;
        Some(Source { keys: line.keys.clone(), timeline: line.summary.id })
    }

    fn line(&self, log: &Log) -> Option<usize> {
        self.0.iter().position(|it| Some(it.summary.id) == log.timeline)
    }

    /// Whether one more write in `log` would change how it compares with the location.
    pub(super) fn awaits_write(&self, log: &Log) -> bool {
        self.line(log).is_none_or(|at| self.0[at].is_read || self.0[at].keys != log.keys)
    }

    /// The time of the next event.
    pub(super) fn now(&self) -> u64 {
        self.0.iter().map(|it| it.summary.changed_ms).max().unwrap_or(0) + TICK_MS
    }

    /// Uploads the writes of a cluster that serves at the time `now`.
    pub(super) fn upload(&mut self, cluster: u64, log: &mut Log, now: u64) {
        let own = self.line(log).filter(|at| log.keys.include(&self.0[*at].keys));
        let at = own.unwrap_or_else(|| {
            let diverged = |timeline| Branch { timeline, revision: None, cause: Cause::Diverged };
            let summary = Timeline {
                id: unique(("timeline", &log.keys)),
                cluster: Some(cluster),
                parent: log.timeline.map(diverged).or(log.parent),
                // The first base is taken before the write that the cluster has just made.
                first_revision: log.keys.revision() - 1,
                began_ms: now,
                ..Timeline::default()
            };
            log.timeline = Some(summary.id);
            self.0.push(Line { summary, keys: Keys::default(), is_read: false });
            self.0.len() - 1
        });
        let line = &mut self.0[at];
        line.is_read &= line.keys == log.keys;
        line.keys = log.keys.clone();
        (line.summary.last_revision, line.summary.changed_ms) =
            (log.keys.revision(), now + TICK_MS);
    }

    /// Closes the gaps between all times, of which only the order matters.
    pub(super) fn renumber(&mut self) {
        let times = self.0.iter().flat_map(|it| [it.summary.began_ms, it.summary.changed_ms]);
        let times = std::collections::BTreeSet::from_iter(times);
        for Line { summary, .. } in &mut self.0 {
            for time in [&mut summary.began_ms, &mut summary.changed_ms] {
                *time = times.range(..=*time).count() as u64 * TICK_MS;
            }
        }
    }

    /// What a member with this log lists.
    pub(super) fn archive(&self, log: &Log) -> Archive {
        Archive {
            timelines: self.0.iter().map(|it| it.summary).collect(),
            own: log.timeline,
            is_restored: log.is_restored(),
            listed_ms: self.now(),
            ..Archive::default()
        }
    }
}
