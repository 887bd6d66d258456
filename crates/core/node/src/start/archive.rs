//! Compares one history with the timelines at a backup location, and finds those that hold writes
//! which it lacks. A running member, a restore and a rescue all use this comparison.
//!
//! ```text
//!  Earlier   ───────┤
//!  ancestor  ────┬──────┤ Lost, unless a restore chose the branch ····► Parallel, if it went on
//!  own           └──────────┬───────●────┤ Ahead
//!  Descendant               └──────────►
//! ```
//!
//! *Invariants.* The result depends only on the [`Archive`]. Times decide how a timeline is
//! reported, but never which data is kept.
//!
//! *Absent.* Listing the location (crate `backup`). Changes that make no revision are invisible,
//! except in a timeline that the cluster has left as [`Cause::Diverged`].

#[cfg(test)]
mod tests;
mod wording;

use super::{Report, Witness};

/// A timeline counts as in use for this long after its last write.
pub const IN_USE_MS: u64 = 15 * 60 * 1000;

/// While the upload passes to a member that starts a new timeline, one cluster writes to two
/// timelines for at most this long.
const HANDOVER_MS: u64 = 5000;

/// The revision of a cluster in which no key was ever written.
const EMPTY_REVISION: i64 = 1;

/// Why a timeline has branched off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// An operator has restored a state of the parent.
    Restored,
    /// An operator has rescued the parent's cluster.
    Rescued,
    /// The database was changed while the member was stopped.
    Changed,
    /// The data directory was copied.
    Copied,
    /// The parent has log entries or data that the cluster lacked.
    Diverged,
}

impl Cause {
    /// The name in `timeline.json`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Restored => "restored",
            Self::Rescued => "rescued",
            Self::Changed => "changed",
            Self::Copied => "copied",
            Self::Diverged => "diverged",
        }
    }

    /// The cause with this name. A name from another release counts as [`Self::Changed`].
    pub fn named(name: &str) -> Self {
        let mut all = [Self::Restored, Self::Rescued, Self::Copied, Self::Diverged].into_iter();
        all.find(|cause| cause.name() == name).unwrap_or(Self::Changed)
    }

    /// Whether an operator has chosen the state, and may have raised its revision.
    pub const fn is_restore(self) -> bool {
        matches!(self, Self::Restored | Self::Rescued)
    }
}

/// The point at which a timeline has left its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Branch {
    /// The ID of the parent, which may have been removed since.
    pub timeline: u64,
    /// The last revision that both have in common, if that is known.
    pub revision: Option<i64>,
    /// Why the timeline has branched off.
    pub cause: Cause,
}

/// The summary of one timeline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeline {
    /// The ID of the timeline.
    pub id: u64,
    /// The ID of its cluster. `None` if its descriptor cannot be read.
    pub cluster: Option<u64>,
    /// Its origin, if that is known.
    pub parent: Option<Branch>,
    /// The revision of its oldest object, which includes the bump of a restore.
    pub first_revision: i64,
    /// The highest revision that it mentions.
    pub last_revision: i64,
    /// The time of its oldest object, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// The time at which it reached `last_revision`.
    pub changed_ms: u64,
}

impl Timeline {
    /// Whether the timeline shows writes that its parent lacks. A higher revision alone does not,
    /// because a restore raises the revision without any write.
    pub fn has_writes(&self) -> bool {
        let common = self.parent.filter(|it| !it.cause.is_restore()).and_then(|it| it.revision);
        common.unwrap_or(self.first_revision) < self.last_revision
    }
}

/// The timelines at a location, and the history to compare them with. The default knows nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Archive {
    /// All timelines, including `own`.
    pub timelines: Vec<Timeline>,
    /// The timeline that the cluster writes to, or from which its data is being restored. Without
    /// one, nothing is found.
    pub own: Option<u64>,
    /// The revision at which the history ends. `None` stands for the end of `own`. A member that
    /// may lag behind its cluster must not pass its own revision.
    pub revision: Option<i64>,
    /// Whether the history began with a restore, even if no parent shows that.
    pub is_restored: bool,
    /// The revision of the restored data before any bump, if that is known.
    pub source_revision: Option<i64>,
    /// The time of the listing, in milliseconds since the Unix epoch.
    pub listed_ms: u64,
}

/// How a timeline relates to the history that lacks some of its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Relation {
    /// It is the history's own timeline, and goes further.
    Ahead,
    /// The cluster has left it because its log differed, and nobody has restored since.
    Lost,
    /// It has branched off the history's own timeline.
    Descendant,
    /// It is no descendant, and had writes after the history's own timeline began.
    Parallel,
    /// It is no ancestor, and ended before the history's own timeline began.
    Earlier,
}

/// A timeline that holds writes which the history lacks, or may hold some.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Finding {
    /// The timeline.
    pub timeline: Timeline,
    /// How it relates to the history.
    pub relation: Relation,
    /// Whether it is probably intended, and nobody writes to the timeline any more.
    pub is_advice: bool,
}

impl Archive {
    /// The findings, worded for a running member.
    pub fn reports(&self) -> Vec<Report> {
        let Some(own) = self.own.and_then(|id| self.timeline(id)) else { return Vec::new() };
        let revision = self.revision.unwrap_or(own.last_revision);
        let report = |finding: Finding| Report {
            witness: Witness::Backup,
            subject: format!("timeline {:016x}", finding.timeline.id),
            is_advice: finding.is_advice,
            finding: format!(
                "in the backup, {finding}; this cluster has timeline {:016x} and revision \
                 {revision}",
                own.id
            ),
            remedy: finding.remedy(),
        };
        self.findings().into_iter().map(report).collect()
    }

    /// The timelines that hold writes which the history lacks, in the order of `timelines`.
    pub fn findings(&self) -> Vec<Finding> {
        let Some(own) = self.own.and_then(|id| self.timeline(id)) else { return Vec::new() };
        let find = |timeline: &Timeline| {
            let (relation, is_advice) = self.compare(own, timeline)?;
            Some(Finding { timeline: *timeline, relation, is_advice })
        };
        self.timelines.iter().filter_map(find).collect()
    }

    /// The findings for a restore or a rescue whose data comes from `timeline`, up to `revision`.
    pub fn left_behind(&self, timeline: u64, revision: i64) -> Vec<Finding> {
        let (own, revision) = (Some(timeline), Some(revision));
        // The descriptors do not show whether a timeline began with the restore of a snapshot.
        Self { own, revision, is_restored: true, ..self.clone() }.findings()
    }

    /// The timeline with this ID.
    pub fn timeline(&self, id: u64) -> Option<&Timeline> {
        self.timelines.iter().find(|timeline| timeline.id == id)
    }

    /// The parent of timeline `id`, the parent of that, and so on, as far as they are known.
    pub fn ancestors(&self, id: u64) -> impl Iterator<Item = Branch> {
        let parent = |id| self.timeline(id)?.parent;
        // The limit ends a cycle of parents.
        std::iter::successors(parent(id), move |it| parent(it.timeline)).take(self.timelines.len())
    }

    /// Whether `ancestor` is the parent of timeline `id`, or an ancestor of that parent.
    pub fn descends(&self, id: u64, ancestor: u64) -> bool {
        self.ancestors(id).any(|branch| branch.timeline == ancestor)
    }

    /// The relation of `other` and whether it is only advice, unless `own` has all its writes.
    fn compare(&self, own: &Timeline, other: &Timeline) -> Option<(Relation, bool)> {
        let revision = self.revision.unwrap_or(own.last_revision);
        let is_in_use = self.listed_ms.saturating_sub(other.changed_ms) < IN_USE_MS;
        if other.id == own.id {
            return (revision < own.last_revision).then_some((Relation::Ahead, false));
        }
        if let Some(branch) = self.ancestors(own.id).find(|it| it.timeline == other.id) {
            return self.compare_ancestor(own, other, branch).map(|relation| (relation, false));
        }
        if self.descends(other.id, own.id) {
            // A descendant that has branched off earlier can have newer writes at lower revisions.
            let common = other.parent.and_then(|it| it.revision).unwrap_or(other.first_revision);
            let is_lacking = revision.min(common) < other.last_revision;
            return is_lacking
                .then_some((Relation::Descendant, !(is_in_use && other.has_writes())));
        }
        if other.last_revision <= EMPTY_REVISION {
            return None;
        }
        if other.changed_ms <= own.began_ms {
            return self.compare_earlier(own, other).map(|advice| (Relation::Earlier, advice));
        }
        let is_advice = !(is_in_use && other.has_writes());
        (!is_handover(own, other)).then_some((Relation::Parallel, is_advice))
    }

    fn compare_ancestor(
        &self,
        own: &Timeline,
        other: &Timeline,
        branch: Branch,
    ) -> Option<Relation> {
        let mut later = self.ancestors(own.id).take_while(|it| it.timeline != other.id);
        let has_gone_on = other.changed_ms > own.began_ms
            && branch.revision.is_none_or(|common| common < other.last_revision)
            && (branch.cause.is_restore() || !is_handover(own, other));
        if has_gone_on {
            return Some(Relation::Parallel);
        }
        let is_lost = branch.cause == Cause::Diverged && !later.any(|it| it.cause.is_restore());
        is_lost.then_some(Relation::Lost)
    }

    /// Whether an earlier timeline that is no ancestor is only advice. `None` if it is no finding.
    fn compare_earlier(&self, own: &Timeline, other: &Timeline) -> Option<bool> {
        if self.ancestors(own.id).any(|it| self.descends(other.id, it.timeline)) {
            return other.has_writes().then_some(true);
        }
        // No parent links a timeline to the snapshots of its cluster, so the revisions must tell.
        let listed = self.ancestors(own.id).filter_map(|it| self.timeline(it.timeline));
        let root = listed.last().unwrap_or(own);
        let first = root.first_revision.min(self.source_revision.unwrap_or(i64::MAX));
        let is_below = other.last_revision <= first && other.changed_ms <= root.began_ms;
        let is_restored =
            self.is_restored || self.ancestors(own.id).any(|it| it.cause.is_restore());
        // A cluster that began empty may have passed `other` before its first upload.
        (!(is_below && is_restored)).then_some(is_below || is_restored)
    }
}

/// Whether the last writes in `other` may be those of the cluster that has begun `own`.
fn is_handover(own: &Timeline, other: &Timeline) -> bool {
    own.cluster.zip(other.cluster).is_none_or(|(own, other)| own == other)
        && other.changed_ms.saturating_sub(own.began_ms) <= HANDOVER_MS
        && other.last_revision <= own.last_revision
}
