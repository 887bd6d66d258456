//! The state that request handlers share: the core, authentication, the audit log and the limits.
//! Entry points reach this state only through `pipeline`.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use base::limits::SNAPSHOTS_SERVED_MAX;
use config::Config;
use net::Executor;
use parking_lot::Mutex;
use process::tls::Tls;
use telemetry::metrics::{Gauge, Kind, Page, Scraped};
use tokio::sync::Semaphore;

use crate::access::audit::Auditor;
use crate::access::auth::Authenticator;
use crate::access::limits::Limits;
use crate::features::backup;
use crate::features::future_watch::FutureWatches;
use crate::features::native::Native;
use crate::features::overview_state::reports::Reports;
use crate::features::overview_state::{self, Overview};
use crate::features::rehearsal::Rehearsal;
use crate::features::top::Top;
use crate::resources::certificates::Certificates;
use crate::resources::disk_space::DiskSpace;
use crate::resources::memory::{self, Memory};
use crate::settings::start_error::StartError;
use crate::state::core::Core;

/// The maximum number of calls that wait for a lock or an election. Each waiter holds a call, a key
/// and a lease.
const LOCK_WAITERS_MAX: usize = if cfg!(test) { 2 } else { 65_536 };

/// The checks that a request passes before it reaches the core: authentication, audit log, limits.
pub(crate) struct Guards {
    pub(crate) auth: Authenticator,
    pub(crate) auditor: Option<Arc<Auditor>>,
    pub(crate) limits: Option<Limits>,
}

impl Guards {
    /// Builds the guards from the flags, and reads the files that the flags name.
    pub(crate) fn new(config: &Config) -> Result<Self, StartError> {
        let auth = Authenticator::new(config)?;
        Ok(Self {
            auth,
            auditor: Auditor::new(config)?.map(Arc::new),
            limits: Limits::new(config)?,
        })
    }
}

/// The state that all request handlers share.
pub(crate) struct Api {
    pub(crate) core: Arc<Core>,
    /// The data sources of `/metrics`.
    pub(crate) scraped: Arc<Scraped>,
    pub(crate) auth: Authenticator,
    /// The audit log, if it is enabled.
    pub(crate) auditor: Option<Arc<Auditor>>,
    /// The limits on users and prefixes, if `--limits` is set.
    pub(crate) limits: Option<Arc<Limits>>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) disk_space: Arc<DiskSpace>,
    pub(crate) certificates: Arc<Certificates>,
    /// The continuous backup, if `--backup-to` is set.
    pub(crate) backup: Option<backup::Service>,
    /// Limits the number of calls that wait for a lock or an election.
    pub(crate) lock_waiters: Semaphore,
    /// Each waiter holds a receiver until its key is kept or deleted. A stop waits for them.
    pub(crate) guarded_keys: tokio::sync::watch::Sender<()>,
    /// Each keepalive stream holds a receiver. A stop waits for them.
    pub(crate) keepalive_streams: tokio::sync::watch::Sender<()>,
    /// Limits the number of snapshots that are sent to clients at the same time.
    pub(crate) snapshots: Semaphore,
    /// The number of snapshot requests that wait for a permit or for memory.
    pub(crate) waiting_snapshots: Gauge,
    /// Tracks whether the cluster accepts requests that etcd does not support (the v2 API).
    pub(crate) native: Arc<Native>,
    /// The executors of client connections, for the liveness check.
    pub(crate) executors: Vec<Executor>,
    /// The viewers of this member's traffic.
    pub(crate) top: Top,
    /// The recent state of all members.
    pub(crate) overview: Overview,
    /// What the witnesses know of other histories. It never changes the member's health.
    pub(crate) reports: Mutex<Reports>,
    /// What would keep this member from coming back. It never changes the member's health either.
    pub(crate) rehearsal: Rehearsal,
    pub(crate) future_watches: Arc<FutureWatches>,
}

impl Deref for Api {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}

impl Api {
    pub(crate) fn new(
        core: Arc<Core>,
        guards: Guards,
        backup: Option<backup::Service>,
        executors: &[Executor],
        tls: Tls,
        config: &Config,
    ) -> Arc<Self> {
        let Guards { auth, auditor, limits } = guards;
        let capacities = &core.options.capacities;
        let memory = Memory::new(memory::limit(config), capacities, Arc::clone(&core.store));
        let tls = Arc::new(tls);
        Arc::new_cyclic(|api| Self {
            scraped: Arc::new(scraped(&core, api.clone())),
            core,
            auth,
            auditor,
            limits: limits.map(Arc::new),
            memory: Arc::new(memory),
            disk_space: Arc::default(),
            certificates: Arc::new(Certificates::new(Arc::clone(&tls))),
            backup,
            lock_waiters: Semaphore::new(LOCK_WAITERS_MAX),
            keepalive_streams: tokio::sync::watch::Sender::new(()),
            guarded_keys: tokio::sync::watch::Sender::new(()),
            snapshots: Semaphore::new(SNAPSHOTS_SERVED_MAX),
            waiting_snapshots: Gauge::default(),
            native: Arc::default(),
            executors: executors.to_vec(),
            top: Top::default(),
            rehearsal: Rehearsal::new(Arc::clone(&tls)),
            overview: Overview::new(tls, config),
            reports: Mutex::default(),
            future_watches: Arc::default(),
        })
    }

    /// Adds the metrics that the server keeps outside `telemetry` to `/metrics`.
    fn show(&self, page: &mut Page) {
        let core = &self.core;
        core.divergence.show(&core.store.members(), page);
        let help = "Time for which the oldest expired lease has waited for its revocation.";
        let backlog = core.store.lessor().backlog(core.now());
        page.gauge("quorate_lease_expiry_backlog_seconds", help, backlog.as_secs_f64());
        let (help, labels) =
            ("The release of Quorate, as a label.", [("version", env!("CARGO_PKG_VERSION"))]);
        page.sample("quorate_build_info", help, Kind::Gauge, &labels, 1.0);
        let help = "1 if the member runs with --restore-from, otherwise 0.";
        page.gauge("quorate_restore_flag_set", help, f64::from(core.options.has_restore_flag));
        let help = "1 if the member runs with --replica, otherwise 0.";
        page.gauge("quorate_replica_flag_set", help, f64::from(core.options.has_replica_flag));
        self.memory.show(page);
        self.disk_space.show(page);
        self.certificates.show(page);
        self.backup.iter().for_each(|backup| backup.show(page));
        if let Some(auditor) = &self.auditor {
            let help = "Audit log lines that were lost.";
            page.count("quorate_audit_lines_lost_total", help, &[], auditor.lost());
        }
        if let Some(limits) = &self.limits {
            let help = "Requests rejected by a user's rate limit or a prefix's storage limit.";
            page.counter("quorate_requests_limited_total", help, &limits.refused);
            limits.each_account(|user, requests| {
                let help = "Requests charged to a user with a limit.";
                page.count("quorate_user_requests_total", help, &[("user", user)], requests);
            });
            limits.stored.each(|prefix, keys, bytes| {
                let labels = [("prefix", prefix)];
                let (name, help) = ("quorate_prefix_keys", "Keys under a prefix with a limit.");
                page.sample(name, help, Kind::Gauge, &labels, keys as f64);
                let (name, help) = ("quorate_prefix_bytes", "Bytes under a prefix with a limit.");
                page.sample(name, help, Kind::Gauge, &labels, bytes as f64);
            });
        }
        overview_state::reports::show(&self.reports.lock(), page);
    }
}

/// The data sources of `/metrics`. `api` is weak, because it owns them.
fn scraped(core: &Core, api: Weak<Api>) -> Scraped {
    Scraped {
        member: core.member.clone(),
        store: Arc::clone(&core.store),
        metrics: Arc::clone(&core.metrics),
        are_calls_timed: core.options.are_calls_timed,
        gates: core.options.gates.clone(),
        others: Box::new(move |page| api.upgrade().iter().for_each(|api| api.show(page))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::JoinSet;
    use tokio::time::timeout;

    use super::LOCK_WAITERS_MAX;
    use crate::{Config, Server};

    /// Shorter than the lease of a waiter, whose expiry would hide a key that was left behind.
    const TIMEOUT: Duration = Duration::from_secs(50);

    async fn post(address: String, method: &str, body: String) -> Value {
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let head = format!("POST /v3/lock/{method} HTTP/1.0\r\nContent-Length: {}", body.len());
        socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        let mut response = String::new();
        timeout(TIMEOUT, socket.read_to_string(&mut response)).await.unwrap().unwrap();
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    #[tokio::test]
    async fn one_lock_waiter_too_many_is_rejected_and_blocks_no_other() {
        let directory = tempfile::tempdir().unwrap();
        crate::set_log_level(crate::LogLevel::Error);
        let server = Server::start(Config::loopback(directory.path().join("data"))).unwrap();
        server.wait_ready(TIMEOUT).unwrap();
        let address = &server.client_addresses()[0];
        let lock = || post(address.clone(), "lock", json!({ "name": "YQ==" }).to_string());
        let mut holder = lock().await;
        for _round in 0..2 {
            let mut waiters: JoinSet<_> = (0..=LOCK_WAITERS_MAX).map(|_| lock()).collect();
            let rejected = waiters.join_next().await.unwrap().unwrap();
            assert_eq!(rejected["message"], "etcdserver: too many requests");
            while !waiters.is_empty() {
                post(address.clone(), "unlock", json!({ "key": holder["key"] }).to_string()).await;
                holder = waiters.join_next().await.unwrap().unwrap();
                assert!(holder["key"].is_string(), "{holder}");
            }
        }
    }
}
