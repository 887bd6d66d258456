//! Health checks: `/health`, `/livez` and `/readyz`.
//!
//! *Invariants.* Every check terminates: reads within the request timeout, other checks
//! immediately. A stalled disk fails `/readyz`, because writes wait for the disk, but not `/livez`,
//! because a restart would not help. No check uses the pools for client reads, so overload alone
//! fails no check.
//!
//! *Contract.* `server/etcdserver/api/etcdhttp/health.go` of etcd v3.7.

use std::sync::Arc;
use std::time::Duration;

use base::MemberId;
use grpc::Body;
use grpc::plain::{Query, response};
use http::{Response, StatusCode};
use node::requests::Rejected;
use proto::etcdserverpb::{AlarmType, RangeRequest};

use crate::requests::api::Api;

/// Why a check fails. The texts in capitals are those of `/health`.
#[derive(Debug, thiserror::Error)]
enum Unhealthy {
    #[error("alarm activated: CORRUPT")]
    Corrupt,
    #[error("not supported for learner")]
    Learner,
    #[error("{0}")]
    Rejected(Rejected),
    #[error("{0}")]
    Read(std::borrow::Cow<'static, str>),
    #[error("a disk write has been in progress for {} s", .0.as_secs())]
    DiskBusy(Duration),
    #[error("queued {} work has made no progress for {} s", .0, .1.as_secs())]
    Stalled(&'static str, Duration),
    #[error("{0}")]
    AuditLog(&'static str),
    #[error("ALARM {0}")]
    Alarm(&'static str),
    #[error("RAFT NO LEADER")]
    NoLeader,
    #[error("DISK STALLED")]
    DiskStalled,
    #[error("RANGE ERROR:{0}")]
    Range(Box<Self>),
}

/// The member is unhealthy if one log write or database commit takes longer than this. The value is
/// above the latency of a busy disk and below typical client timeouts.
const DISK_BUSY_MAX: Duration = Duration::from_secs(5);

/// A single health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    Disk,
    /// Checks that queued work in the pools and executors makes progress.
    Progress,
    /// Checks that a strict audit log can still be written.
    AuditLog,
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
            Self::Disk => "disk",
            Self::Progress => "progress",
            Self::AuditLog => "audit_log",
        }
    }

    /// Whether the response lists this check. Checks that etcd lacks are listed only when they
    /// fail.
    const fn is_listed(self, is_ok: bool) -> bool {
        !(is_ok && matches!(self, Self::Disk | Self::Progress | Self::AuditLog))
    }

    async fn run(self, api: &Arc<Api>) -> Result<(), Unhealthy> {
        match self {
            Self::DataCorruption if api.store.is_raised(AlarmType::Corrupt) => {
                Err(Unhealthy::Corrupt)
            }
            Self::NonLearner if !api.serves_clients() => Err(Unhealthy::Learner),
            Self::LinearizableRead => api.bounded_read_index().await.map_err(Unhealthy::Rejected),
            Self::SerializableRead => read(api).await,
            Self::Disk => disk(api).map_err(Unhealthy::DiskBusy),
            Self::Progress => progress(api),
            Self::AuditLog => api
                .auditor
                .as_ref()
                .map_or(Ok(()), |it| it.check_ready().map_err(Unhealthy::AuditLog)),
            Self::DataCorruption | Self::NonLearner => Ok(()),
        }
    }
}

/// Reads one key from the local state. Times out if the state stays locked.
async fn read(api: &Arc<Api>) -> Result<(), Unhealthy> {
    let reading = Arc::clone(api);
    let read = grpc::blocking(move || {
        let request = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        match reading.store.view().short_range(&request, 1, 1, &mut |_| {}) {
            // A liveness probe must not restart a member that is installing a snapshot.
            Ok(_) | Err(store::ReadError::Installing) => Ok(()),
            Err(error) => Err(error),
        }
    });
    match tokio::time::timeout(api.options.request_timeout, read).await {
        Err(_) => Err(Unhealthy::Rejected(Rejected::Timeout)),
        Ok(Err(stopped)) => Err(Unhealthy::Read(stopped.message)),
        Ok(Ok(result)) => result.map_err(|error| Unhealthy::Read(api.damage.status(error).message)),
    }
}

/// Fails when a pool or an executor has queued work and has made no progress for too long.
fn progress(api: &Api) -> Result<(), Unhealthy> {
    let pools =
        [&api.pool, &api.cold_reads, &api.scans].map(|pool| (pool.name(), pool.stalled_for()));
    let executors = api.executors.iter().map(|executor| ("connection", executor.stalled_for()));
    first_stalled(pools.into_iter().chain(executors), api.options.capacities.stall_max)
}

fn first_stalled(
    mut queues: impl Iterator<Item = (&'static str, Duration)>,
    stall_max: Duration,
) -> Result<(), Unhealthy> {
    queues
        .find(|(_, stalled)| *stalled > stall_max)
        .map_or(Ok(()), |(name, stalled)| Err(Unhealthy::Stalled(name, stalled)))
}

/// Fails with the elapsed time if a disk write has been running for too long.
fn disk(api: &Api) -> Result<(), Duration> {
    in_time(api.member.disk_busy(api.now()))
}

fn in_time(busy: Duration) -> Result<(), Duration> {
    if busy > DISK_BUSY_MAX { Err(busy) } else { Ok(()) }
}

/// The probes, each with its path, its name in the metrics, and its checks.
const PROBES: [(&str, &str, &[Check]); 2] = [
    ("/livez", "livez", &[Check::SerializableRead, Check::Progress]),
    (
        "/readyz",
        "readyz",
        &[
            Check::DataCorruption,
            Check::SerializableRead,
            Check::LinearizableRead,
            Check::NonLearner,
            Check::Disk,
            Check::Progress,
            Check::AuditLog,
        ],
    ),
];

/// Finds the probe for a path, and returns all of its checks or the single check that the path
/// names.
fn find(path: &str) -> Option<(&'static str, &'static [Check])> {
    PROBES.iter().find_map(|(root, kind, checks)| {
        let rest = path.strip_prefix(root)?;
        if rest.is_empty() {
            return Some((*kind, *checks));
        }
        let name = rest.strip_prefix('/')?;
        let at = checks.iter().position(|check| check.name() == name)?;
        Some((*kind, &checks[at..=at]))
    })
}

/// Whether a path is `/livez`, `/readyz` or one of their checks.
pub fn is_probe(path: &str) -> bool {
    find(path).is_some()
}

/// Serves `/livez`, `/readyz` and their individual checks.
pub(super) async fn check(api: &Arc<Api>, path: &str, query: &Query) -> Response<Body> {
    let Some((kind, checks)) = find(path) else { return response::not_found() };
    let is_root = !path[1..].contains('/');
    let (mut lines, mut is_ok) = (String::new(), true);
    for check in checks {
        let name = check.name();
        if is_root && query.has_value("exclude", name) {
            continue;
        }
        let result = check.run(api).await;
        let is_quiet = !check.is_listed(true);
        api.metrics.health_check((kind, name), result.is_ok(), is_quiet);
        match result {
            Ok(()) if !check.is_listed(true) => {}
            Ok(()) => lines.push_str(&format!("[+]{name} ok\n")),
            Err(reason) => {
                lines.push_str(&format!("[-]{name} failed: {reason}\n"));
                is_ok = false;
            }
        }
    }
    if !is_ok {
        logging::error("Health check error")
            .field("path", path)
            .field("reason", &lines)
            .field("status-code", &503)
            .emit();
        return response::error(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    let body = if query.has("verbose") { format!("{lines}ok\n") } else { "ok\n".to_owned() };
    response::text(StatusCode::OK, body)
}

/// Serves `/health`, the older endpoint that reports a single result.
pub(super) async fn health(api: &Arc<Api>, query: &Query) -> Response<Body> {
    let is_serializable = query.first("serializable") == Some("true");
    api.metrics.health(probe(api, query, is_serializable).await.map_err(|error| error.to_string()))
}

async fn probe(api: &Arc<Api>, query: &Query, is_serializable: bool) -> Result<(), Unhealthy> {
    for alarm in api.store.alarms() {
        let name = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name());
        if !query.has_value("exclude", name) {
            return Err(Unhealthy::Alarm(name));
        }
    }
    if is_serializable {
        return read(api).await.map_err(range_error);
    }
    if api.member.status().leader == MemberId::NONE {
        return Err(Unhealthy::NoLeader);
    }
    disk(api).map_err(|_| Unhealthy::DiskStalled)?;
    api.bounded_read_index().await.map_err(|error| range_error(Unhealthy::Rejected(error)))?;
    read(api).await.map_err(range_error)
}

fn range_error(error: Unhealthy) -> Unhealthy {
    Unhealthy::Range(Box::new(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_have_their_checks_by_name() {
        assert_eq!(find("/livez").map(|(_, checks)| checks.len()), Some(2));
        assert_eq!(find("/readyz").map(|(_, checks)| checks.len()), Some(7));
        assert_eq!(find("/readyz/non_learner"), Some(("readyz", &[Check::NonLearner][..])));
        for path in ["/livez/linearizable_read", "/readyz/", "/livez/", "/readyzz", "/readyz/x"] {
            assert!(!is_probe(path), "{path}");
        }
    }

    #[test]
    fn a_busy_disk_is_listed_only_when_it_takes_too_long() {
        assert_eq!(in_time(DISK_BUSY_MAX), Ok(()));
        let late = DISK_BUSY_MAX + Duration::from_millis(1);
        assert_eq!(in_time(late), Err(late));
        assert!(!Check::Disk.is_listed(true) && Check::Disk.is_listed(false));
        assert!(Check::NonLearner.is_listed(true));
    }

    #[test]
    fn a_queue_that_is_stalled_for_too_long_is_named() {
        let queues = [("read", Duration::from_secs(60)), ("scan", Duration::from_secs(61))];
        let check = |seconds| {
            first_stalled(queues.into_iter(), Duration::from_secs(seconds))
                .map_err(|error| error.to_string())
        };
        assert_eq!(check(61), Ok(()));
        assert_eq!(check(60), Err("queued scan work has made no progress for 61 s".to_owned()));
    }

    #[test]
    fn the_old_response_is_etcds_json() {
        assert_eq!(response::health(true, ""), "{\"health\":\"true\",\"reason\":\"\"}");
        assert_eq!(
            response::health(false, "ALARM NOSPACE"),
            "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}"
        );
    }
}
