//! Groups findings into incidents, so that one fault is told once.
//!
//! ```text
//!  no-quorum ──► unreachable m3 ──► m3 has exited      one incident; its root is on the right
//!  recent-link ─┘
//!  lag m1 ──► disk-slow m1                             another one
//! ```
//!
//! *Invariants.*
//! 1. A finding joins another only as its symptom, or as a log line that repeats it. Both must be
//!    about the same member, or one about the whole cluster.
//! 2. Grouping changes neither the findings' order nor their severities.

use proto::quorate::v1::{Diagnosis, Finding, RemedyStep};

use crate::check::Severity::Advice;
use crate::check::{Problem, group};

/// The topic of a member that does not run, or whose machine is out of reach.
pub(crate) const GONE: &str = "gone";
/// The topic of a member's report that a peer has exited because of an error.
pub(crate) const EXITED: &str = "exited";
/// The topic of a member that was throttled in a large share of its periods.
pub(crate) const STARVED: &str = "starved";
/// The topic of a process that the system has not run for a while.
pub(crate) const PAUSED: &str = "paused";
/// The topic of a peer port that rejects connections while members have trouble with each other.
pub(crate) const PEER_REJECTED: &str = "peer-rejected";
/// The topic of a peer port that rejects a certificate, if nothing else explains the lost links.
pub(crate) const PEER_REFUSING: &str = "peer-refusing";
/// The topic of settings that differ only in the trusted CAs.
pub(crate) const OTHER_CAS: &str = "other-cas";

const EXPIRED: &str = "certificate-expired";
const STALLED: &str = "disk-stalled";
const LINK: &str = "recent-link";
const LOGGED: &str = "recent-warning";

/// The topics that can cause a symptom, the most likely first. No chain of causes is a circle.
fn causes(symptom: &str) -> &'static [&'static str] {
    match symptom {
        "no-quorum" => {
            &[STALLED, "peer-url", "link-down", GONE, "unreachable", "unstarted", STARVED]
        }
        "no-leader" => &[STALLED, "peer-url", "link-down", STARVED, LINK, PAUSED],
        "lag" => &[STALLED, "peer-url", "link-down", STARVED, "disk-slow", "link-slow", PAUSED],
        "leader-changes" => &[STALLED, STARVED, "disk-slow", "link-down", "link-slow", PAUSED],
        "link-down" => &[EXPIRED, "peer-url", LINK, PEER_REFUSING],
        "peer-connection" => &[EXPIRED, "peer-url", "link-down", LINK],
        "unreachable" | "unstarted" => &[EXPIRED, STARVED, LOGGED, LINK],
        GONE => &[EXITED],
        LINK => &[GONE, EXITED, EXPIRED, "peer-url", STALLED, STARVED, PAUSED, PEER_REFUSING, LINK],
        "backup-behind" | "backup-unverified" => &["backup-failing"],
        OTHER_CAS => &["old-ca"],
        PEER_REFUSING => &[EXPIRED],
        PEER_REJECTED => &[EXPIRED, LINK, "unreachable", "unstarted"],
        LOGGED => &[GONE],
        "disk-slow" | PAUSED => &[STARVED],
        "link-slow" => &[STARVED, PAUSED],
        "recent-disk" => &[STALLED, "disk-slow", STARVED],
        "recent-slowness" | "recent-counters" => &[
            "no-quorum",
            STALLED,
            STARVED,
            "disk-slow",
            "no-space",
            GONE,
            "unreachable",
            "link-down",
            "link-slow",
            "lag",
            "recent-disk",
            PAUSED,
            LINK,
        ],
        _ => &[],
    }
}

/// The index of the problem that explains the one at `index`.
fn parent(problems: &[Problem], index: usize) -> Option<usize> {
    let symptom = &problems[index];
    let shares_member = |other: &Problem| {
        // These say nothing about the member that is at fault.
        matches!(symptom.topic, "recent-slowness" | "recent-counters")
            || symptom.members.is_empty()
            || other.members.is_empty()
            || other.members.iter().any(|id| symptom.members.contains(id))
    };
    // A member also logs most faults that a check finds, and then uses a word of the check's kind.
    let is_repeated = |other: &Problem| {
        matches!(symptom.topic, LOGGED | "recent-rejection" | "recent-start")
            && other.severity != Advice
            && causes(other.topic).is_empty()
            && shares_member(other)
            && words(other).any(|word| word.len() > 3 && symptom.summary.contains(word))
    };
    let explains = |other: &Problem| {
        let is_in_time = other.is_current || !symptom.is_current;
        // A difference that is only advice does no harm.
        is_in_time && shares_member(other) && (other.severity != Advice || other.kind != "peer-url")
    };
    let find = |topic: &&str| {
        let candidates = if *topic == symptom.topic { &problems[..index] } else { problems };
        candidates.iter().position(|it| it.topic == *topic && explains(it))
    };
    problems.iter().position(is_repeated).or_else(|| causes(symptom.topic).iter().find_map(find))
}

fn words(problem: &Problem) -> impl Iterator<Item = &str> {
    let is_full = matches!(problem.kind, "no-space" | "quota");
    problem.kind.split('-').chain(is_full.then_some("database is full"))
}

/// For each problem, the index of the last one in its chain of causes.
pub(crate) fn roots(problems: &[Problem]) -> Vec<usize> {
    let root = |index| {
        let chain = std::iter::successors(Some(index), |it| parent(problems, *it));
        chain.take(problems.len()).last().unwrap_or(index)
    };
    (0..problems.len()).map(root).collect()
}

/// What is told about one fault, unless the reader asks for the details.
pub struct Incident<'a> {
    /// The worst finding.
    pub headline: &'a Finding,
    /// Why it has happened, as far as that is known.
    pub cause: String,
    /// The first step against the cause.
    pub step: Option<&'a RemedyStep>,
}

/// The incidents of a diagnosis, the worst first.
pub fn incidents(diagnosis: &Diagnosis) -> Vec<Incident<'_>> {
    let groups = group(diagnosis.findings.iter().map(|it| (it.root, it)));
    let incidents = groups.into_iter().map(|(root, all)| {
        let headline = all[0];
        let root = diagnosis.findings.get(root as usize).unwrap_or(headline);
        let cause = match std::ptr::eq(root, headline) {
            true => root.cause.clone(),
            false => format!("Likely cause: {} {}", root.summary, root.cause),
        };
        Incident { headline, cause, step: root.remedy.first().filter(|it| !it.is_last_resort) }
    });
    incidents.collect()
}
