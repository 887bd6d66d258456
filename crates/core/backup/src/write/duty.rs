//! Decides which member uploads and which verifies, from what the members report to each other.
//!
//! *Invariants.* The decision only saves work. If members disagree for a while, two of them upload
//! the same entries, which is harmless. A member that hears from no other uploads itself.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{LogIndex, MemberId, Moment};
use serde::{Deserialize, Serialize};

use super::state::Restorable;
use crate::bucket::{Bucket, BucketError};
use crate::name::{TimelineId, WRITERS, writer_name};

/// A member that lacks entries which this member applied so long ago is passed over.
const LAG_MAX: Duration = Duration::from_secs(3);

/// What a member with `--backup-to` tells the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The ID of the member.
    pub member: u64,
    /// The ID of its cluster.
    pub cluster: u64,
    /// The ID under which the member has announced itself in the store; `None` until it has.
    pub writer: Option<u32>,
    /// The index of its last applied entry.
    pub applied: u64,
    /// Whether it has been unable to use the store for a while.
    pub is_failing: bool,
    /// Whether it uploads the log now.
    pub is_uploading: bool,
    /// Whether it uploads, but has yet to find or to upload a current base.
    pub may_lack_base: bool,
    /// Whether it encrypts what it uploads.
    pub is_encrypting: bool,
    /// Whether it has `--backup-verify-interval`.
    pub can_verify: bool,
    /// The time of its wall clock, in milliseconds since the Unix epoch.
    pub time_ms: Option<u64>,
    /// The timeline that it knows.
    pub timeline: Option<TimelineId>,
    /// The newest entry that it knows to be restorable.
    pub restorable: Option<Restorable>,
    /// When the last successful verification ended, in milliseconds since the Unix epoch, or 0.
    pub verified_ms: u64,
    /// The newest revision whose hash that verification compared, or 0 if that is unknown.
    pub verified_revision: i64,
    /// When the last verification that found damage ended, or 0.
    pub verification_failed_ms: u64,
}

/// Who does what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) uploader: MemberId,
    pub(super) verifier: Option<MemberId>,
}

/// What this member has observed of the others.
#[derive(Debug, Default)]
pub(super) struct Roster {
    /// For each writer ID that a member reports, whether this member's store has its object. Equal
    /// URLs prove nothing: `file://` names another directory on each host.
    shares_store: BTreeMap<u32, bool>,
    /// This member's applied index at its turns during the last [`LAG_MAX`], and at one before.
    applied: VecDeque<(Moment, LogIndex)>,
}

impl Roster {
    /// Keeps the reports of the members that use the same store, or may turn out to.
    pub(super) fn retain_sharing(
        &mut self,
        bucket: &dyn Bucket,
        reports: &mut Vec<Report>,
    ) -> Result<(), BucketError> {
        let writers = || reports.iter().filter_map(|report| report.writer);
        if writers().any(|writer| !self.shares_store.contains_key(&writer)) {
            let listed = bucket.list(WRITERS)?;
            let is_listed = |writer| listed.iter().any(|it| it.name == writer_name(writer));
            self.shares_store = writers().map(|writer| (writer, is_listed(writer))).collect();
        }
        reports.retain(|it| it.writer.is_none_or(|writer| self.shares_store[&writer]));
        Ok(())
    }

    /// Makes the next call look again for the members that were not found in the store.
    pub(super) fn forget_strangers(&mut self) {
        self.shares_store.retain(|_, shares| *shares);
    }

    /// Chooses the uploader: the leader, which has every write first, or else the lowest ID. The
    /// verifier is another member if there is one. Members that fail or lag come last.
    pub(super) fn assign(
        &mut self,
        now: Moment,
        leader: MemberId,
        own: &Report,
        others: &[Report],
    ) -> Assignment {
        self.applied.push_back((now, LogIndex(own.applied)));
        while self.applied.get(1).is_some_and(|(at, _)| now.since(*at) >= LAG_MAX) {
            self.applied.pop_front();
        }
        let oldest = self.applied.front().filter(|(at, _)| now.since(*at) >= LAG_MAX);
        let expected = oldest.map_or(0, |(_, index)| index.get());
        let all = || others.iter().chain([own]);
        // A member without a key refuses to upload while another member encrypts.
        let needs_key = all().any(|it| it.is_encrypting);
        let rank = |it: &&Report| {
            let lacks_key = needs_key && !it.is_encrypting;
            (lacks_key, it.is_failing, it.applied < expected, it.member != leader.get(), it.member)
        };
        let uploader = all().min_by_key(rank).unwrap_or(own).member;
        let rank = |it: &&Report| {
            (it.is_failing, it.member == leader.get(), it.member == uploader, it.member)
        };
        let verifier = all().filter(|it| it.can_verify).min_by_key(rank);
        Assignment {
            uploader: MemberId(uploader),
            verifier: verifier.map(|it| MemberId(it.member)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_uploads_unless_it_fails_and_a_lagging_member_is_passed_over() {
        let report = |member| Report { member, applied: 9, can_verify: true, ..Report::default() };
        let assign = |leader, others: &[Report]| {
            let (mut roster, start) = (Roster::default(), Moment::default());
            roster.assign(start, MemberId(leader), &report(3), others);
            let assignment = roster.assign(start + LAG_MAX, MemberId(leader), &report(3), others);
            (assignment.uploader.get(), assignment.verifier.unwrap().get())
        };
        assert_eq!(assign(3, &[]), (3, 3));
        assert_eq!(assign(2, &[report(1), report(2)]), (2, 1));
        assert_eq!(assign(7, &[report(1), report(2)]), (1, 2));
        assert_eq!(assign(1, &[Report { is_failing: true, ..report(1) }]), (3, 3));
        assert_eq!(assign(3, &[Report { is_encrypting: true, ..report(1) }]).0, 1);
        assert_eq!(assign(7, &[Report { applied: 8, ..report(1) }]), (3, 1));
    }
}
