//! Derives the state of the continuous backup from the members' metrics.
//!
//! *Invariants.* This state affects neither the health of a member nor the quorum,
//! because a cluster serves its clients without a backup.

use std::time::Duration;

use proto::quorate::v1::BackupState;
use serde_json::{Value, json};

use crate::Observed;
use crate::metrics::Page;
use crate::text::{age, safe};

/// A larger lag is a problem. The alert `quorateBackupBehind` has the same limit.
const LAG_MAX: Duration = Duration::from_secs(60);

/// How late a verification may be after two intervals, as in `quorateBackupVerificationOverdue`.
const VERIFICATION_TIME_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Problem {
    Failing,
    Behind,
    Damaged,
    Unverified,
}

/// What the metrics of one member say about the backup.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Reported {
    is_uploading: bool,
    timeline: Option<String>,
    revision: Option<u64>,
    /// The age of the oldest change that cannot be restored yet.
    lag: Duration,
    /// When the last successful verification ended, as the time since the Unix epoch.
    verified: Option<Duration>,
    /// The newest revision whose hash that verification compared.
    verified_revision: Option<u64>,
    /// When the last failed verification ended.
    verification_failed: Option<Duration>,
    /// `None` unless the member verifies regularly.
    verify_interval: Option<Duration>,
    /// Whether the last verification found damage.
    is_damaged: bool,
    /// The activities whose last attempt failed.
    failing: Vec<String>,
}

impl Reported {
    /// `None` if the member has no `--backup-to`.
    pub(crate) fn from_metrics(page: Page<'_>) -> Option<Self> {
        let seconds = |name| Duration::try_from_secs_f64(page.number(name)?).ok();
        let time = |name| seconds(name).filter(|time| !time.is_zero());
        let verified = time("quorate_backup_verified_timestamp_seconds");
        let verification_failed = time("quorate_backup_verification_failed_timestamp_seconds");
        let revision = |name| page.number(name).filter(|it| *it > 0.0).map(|it| it as u64);
        Some(Self {
            is_uploading: page.number("quorate_backup_is_uploading")? > 0.0,
            timeline: page.label("quorate_backup_timeline", "timeline").map(str::to_owned),
            revision: revision("quorate_backup_restorable_revision"),
            verified_revision: revision("quorate_backup_verified_revision"),
            lag: seconds("quorate_backup_lag_seconds")?,
            verified,
            verification_failed,
            verify_interval: time("quorate_backup_verify_interval_seconds"),
            is_damaged: verification_failed > verified,
            failing: page.labels("quorate_backup_failing", "activity"),
        })
    }

    /// The same state in the form of the `Overview` call.
    pub(crate) fn into_state(self) -> BackupState {
        let seconds = |time: Option<Duration>| time.map_or(0, |time| time.as_secs() as i64);
        BackupState {
            is_uploading: self.is_uploading,
            lag_ms: self.lag.as_millis() as i64,
            restorable_revision: self.revision.unwrap_or_default() as i64,
            failing: self.failing,
            verified_at: seconds(self.verified),
            verified_revision: self.verified_revision.unwrap_or_default() as i64,
            verification_failed_at: seconds(self.verification_failed),
        }
    }
}

/// The state of the cluster's backup.
pub struct Backup {
    /// The members that have `--backup-to`, by their IDs.
    members: Vec<(u64, Reported)>,
    /// Whether the members have different data, so that the backup may have the wrong data.
    is_diverged: bool,
    /// The time since the Unix epoch.
    now: Duration,
}

impl Backup {
    /// `None` if no member reports a backup.
    pub fn of(observed: &[Observed], now: Duration) -> Option<Self> {
        let members: Vec<_> = observed
            .iter()
            .filter_map(|it| Some((it.id(), Reported::from_metrics(it.metrics())?)))
            .collect();
        let is_diverged = observed.iter().any(|it| !it.diverged.is_empty());
        (!members.is_empty()).then_some(Self { members, is_diverged, now })
    }

    /// The members that upload. There are several if they use different stores. If there is none,
    /// this is the member that has waited longest for a change to become restorable.
    fn sources(&self) -> Vec<(u64, &Reported)> {
        let all = self.members.iter().map(|(id, it)| (*id, it));
        let uploaders: Vec<_> = all.clone().filter(|(_, it)| it.is_uploading).collect();
        match uploaders.is_empty() {
            true => all.max_by_key(|(_, it)| it.lag).into_iter().collect(),
            false => uploaders,
        }
    }

    /// The members that write to the same timeline as `source`. The one that verifies knows the
    /// result before the others.
    fn sharing(&self, source: &Reported) -> impl Iterator<Item = &Reported> {
        self.members.iter().map(|(_, it)| it).filter(|it| it.timeline == source.timeline)
    }

    /// Damage withdraws what was known about a timeline, until a verification succeeds.
    fn is_damaged(&self, source: &Reported) -> bool {
        self.sharing(source).any(|it| it.is_damaged)
    }

    fn revision(&self, source: &Reported) -> Option<u64> {
        source.revision.filter(|_| !self.is_diverged && !self.is_damaged(source))
    }

    fn verification_age(&self, source: &Reported) -> Option<Duration> {
        let verified = self.sharing(source).filter_map(|it| it.verified).max()?;
        (!self.is_damaged(source)).then(|| self.now.saturating_sub(verified))
    }

    fn verified_revision(&self, source: &Reported) -> Option<u64> {
        let last = self.sharing(source).max_by_key(|it| (it.verified, it.verified_revision))?;
        last.verified_revision.filter(|_| !self.is_damaged(source))
    }

    /// Whether every timeline has been verified.
    pub(crate) fn is_verified(&self) -> bool {
        self.sources().into_iter().all(|(_, it)| self.verification_age(it).is_some())
    }

    pub(crate) fn problems(&self) -> Vec<(Problem, String)> {
        let mut problems = Vec::new();
        for (id, member) in &self.members {
            problems.extend(member.failing.iter().map(|activity| {
                let activity = safe(activity);
                let log = "see \"backup: failed\" in its log";
                (Problem::Failing, format!("{activity} fails on member {id:x}; {log}"))
            }));
        }
        if let Some(lag) = self.sources().iter().map(|(_, it)| it.lag).max()
            && lag > LAG_MAX
        {
            let problem = format!("the changes of the last {} cannot be restored", age(lag));
            problems.push((Problem::Behind, problem));
        }
        if self.members.iter().any(|(_, it)| it.is_damaged) {
            let problem = "the last verification found damage; run \"quorate backup verify --all\"";
            problems.push((Problem::Damaged, problem.to_owned()));
        }
        for (_, source) in self.sources() {
            let interval = self.sharing(source).filter_map(|it| it.verify_interval).max();
            if let Some((time, interval)) = self.verification_age(source).zip(interval)
                && time.saturating_sub(VERIFICATION_TIME_MAX) / 2 > interval
            {
                let problem = format!("no verification has succeeded for {}", age(time));
                problems.push((Problem::Unverified, problem));
            }
        }
        problems
    }

    /// One line for each problem.
    pub fn problem_lines(&self) -> Vec<String> {
        self.problems().iter().map(|(_, text)| format!("Backup problem: {text}.")).collect()
    }

    /// One line for each member that uploads.
    pub fn lines(&self) -> Vec<String> {
        let line = |(id, it): (u64, &Reported)| {
            let who = if it.is_uploading { format!("member {id:x}") } else { "no member".into() };
            let timeline = it.timeline.as_deref().map(|id| format!(" to timeline {}", safe(id)));
            let restorable = match self.revision(it) {
                None if self.is_diverged => {
                    "Nothing is known to be restorable while the members' data differs.".to_owned()
                }
                None => "Nothing is known to be restorable.".to_owned(),
                Some(revision) if it.lag.is_zero() => {
                    format!("Restorable up to now (revision {revision}).")
                }
                Some(revision) => {
                    format!("Restorable up to {} ago (revision {revision}).", age(it.lag))
                }
            };
            let verified = match self.verification_age(it) {
                Some(time) => {
                    let reach =
                        self.verified_revision(it).map(|it| format!(", up to revision {it}"));
                    format!("Verified {} ago{}.", age(time), reach.unwrap_or_default())
                }
                None if self.is_damaged(it) => "The last verification failed.".to_owned(),
                None => "Never verified.".to_owned(),
            };
            let timeline = timeline.unwrap_or_default();
            format!("Backup: {who} uploads{timeline}. {restorable} {verified}")
        };
        self.sources().into_iter().map(line).collect()
    }

    /// The same facts as [`Self::lines`]. Unknown values are `null`.
    pub fn json(&self) -> Value {
        let timeline = |(id, it): (u64, &Reported)| {
            json!({
                "id": it.timeline,
                "uploader": it.is_uploading.then(|| format!("{id:x}")),
                "restorableRevision": self.revision(it),
                "lagSeconds": it.lag.as_secs_f64(),
                "verifiedRevision": self.verified_revision(it),
                "verifiedSecondsAgo": self.verification_age(it).map(|age| age.as_secs()),
            })
        };
        let timelines: Value = self.sources().into_iter().map(timeline).collect();
        let problems: Value = self.problems().into_iter().map(|(_, text)| text).collect();
        json!({ "timelines": timelines, "problems": problems })
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use proto::etcdserverpb as pb;

    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    /// A member with these samples, which are given without the prefix of their names.
    fn member(id: u64, samples: &[&str]) -> Observed {
        let defaults = [
            "is_uploading 0",
            "lag_seconds 0",
            "restorable_revision 0",
            "verified_timestamp_seconds 0",
            "verification_failed_timestamp_seconds 0",
            "failing{activity=\"delete\"} 0",
        ];
        let lines = samples.iter().chain(&defaults).map(|it| format!("quorate_backup_{it}\n"));
        let mut member = Observed::of(pb::Member { id, ..pb::Member::default() });
        member.readings.get_or_insert_default().metrics = lines.collect();
        member
    }

    fn text(members: &[Observed]) -> String {
        let backup = Backup::of(members, NOW).unwrap();
        let problems =
            backup.problems().into_iter().map(|(_, it)| format!("Backup problem: {it}.\n"));
        backup.lines().join("\n") + "\n" + &problems.collect::<String>()
    }

    #[test]
    fn nothing_is_called_restorable_while_members_differ() {
        let mut members = [member(1, &["is_uploading 1", "restorable_revision 7"]), member(2, &[])];
        assert!(text(&members).contains("Restorable up to now"));
        members[1].diverged = vec!["1".to_owned()];
        assert!(text(&members).contains("Nothing is known to be restorable while"));
    }

    #[test]
    fn members_without_the_metrics_have_no_backup() {
        assert_eq!(Reported::from_metrics(Page("etcd_server_has_leader 1\n")), None);
        assert!(Backup::of(&[Observed::default()], NOW).is_none());
    }

    #[test]
    fn the_uploader_knows_the_lag_and_the_verifier_the_verification() {
        let timeline = "timeline{timeline=\"00000000000000aa\"} 1";
        let verified = "verified_timestamp_seconds 1.7999892e+09";
        let earlier_damage = "verification_failed_timestamp_seconds 1.7e+09";
        let members = [
            member(10, &[timeline, "is_uploading 1", "lag_seconds 0.4", "restorable_revision 7"]),
            member(
                11,
                &[timeline, "lag_seconds 900", verified, "verified_revision 5", earlier_damage],
            ),
            Observed::default(),
        ];
        expect![[r#"
            Backup: member a uploads to timeline 00000000000000aa. Restorable up to 0.4 s ago (revision 7). Verified 3 hours ago, up to revision 5.
        "#]].assert_eq(&text(&members));
        expect![[r#"{"problems":[],"timelines":[{"id":"00000000000000aa","lagSeconds":0.4,"restorableRevision":7,"uploader":"a","verifiedRevision":5,"verifiedSecondsAgo":10800}]}"#]]
            .assert_eq(&Backup::of(&members, NOW).unwrap().json().to_string());
    }

    #[test]
    fn damage_withdraws_the_revision_and_the_earlier_verification() {
        let verified = "verified_timestamp_seconds 1.6e+09";
        let members = [
            member(1, &["is_uploading 1", "restorable_revision 7", verified]),
            member(2, &["verification_failed_timestamp_seconds 1.7e+09", verified]),
        ];
        expect![[r#"
            Backup: member 1 uploads. Nothing is known to be restorable. The last verification failed.
            Backup problem: the last verification found damage; run "quorate backup verify --all".
        "#]].assert_eq(&text(&members));
        let json = &Backup::of(&members, NOW).unwrap().json()["timelines"][0];
        assert!(json["restorableRevision"].is_null() && json["verifiedSecondsAgo"].is_null());
    }

    #[test]
    fn each_store_has_a_line() {
        let first = ["timeline{timeline=\"a\"} 1", "is_uploading 1", "restorable_revision 7"];
        let verified = "verified_timestamp_seconds 1.9e+09";
        let second = ["timeline{timeline=\"\u{1b}\"} 1", "is_uploading 1", verified];
        expect![[r#"
            Backup: member 1 uploads to timeline a. Restorable up to now (revision 7). Never verified.
            Backup: member 2 uploads to timeline "\x1b". Nothing is known to be restorable. Verified 0.0 s ago.
        "#]].assert_eq(&text(&[member(1, &first), member(2, &second)]));
    }

    #[test]
    fn failures_a_long_lag_and_damage_are_problems() {
        let failing = "failing{activity=\"upload\"} 1";
        let members = [
            member(1, &[failing, "lag_seconds 300", "restorable_revision 7"]),
            member(
                2,
                &["timeline{timeline=\"b\"} 1", "verification_failed_timestamp_seconds 1.7e+09"],
            ),
        ];
        expect![[r#"
            Backup: no member uploads. Restorable up to 5 minutes ago (revision 7). Never verified.
            Backup problem: upload fails on member 1; see "backup: failed" in its log.
            Backup problem: the changes of the last 5 minutes cannot be restored.
            Backup problem: the last verification found damage; run "quorate backup verify --all".
        "#]]
        .assert_eq(&text(&members));
    }
}
