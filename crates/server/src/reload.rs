//! Reloads the configuration file on SIGHUP.
//!
//! ```text
//!  SIGHUP ─► Config::reload ─┬─ refused ────► one line, nothing changes
//!                            ├─ live ───────► Live, the log, the store's quota: a line each
//!                            └─ the rest ───► a line each: with the next start
//! ```
//!
//! *Invariants.* A file whose values a start would refuse changes nothing at all. What a start
//! checks besides (certificates, ports, the log's outputs, the data directory) is not checked.
//!
//! *Absent.* Certificates and keys: those are reloaded automatically when their files change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use config::{Config, Reloaded};
use node::requests::compactor::Retention;
use store::Shared;
use telemetry::log::{self, Level};
use telemetry::trace::slow::Thresholds;
use tokio::sync::{Notify, watch};

use crate::log_notices;

/// The threshold of slow requests where the configuration has 0 (etcd:
/// `DefaultWarningUnaryRequestDuration`).
const SLOW_REQUEST: Duration = Duration::from_millis(300);

/// The settings that may change while the member runs.
#[derive(Debug)]
pub(crate) struct Live {
    /// The thresholds of slow requests.
    pub(crate) thresholds: Arc<Thresholds>,
    quota_backend_bytes: AtomicI64,
    retention: watch::Sender<Option<Retention>>,
    is_retention_given: AtomicBool,
}

impl Live {
    /// By the configuration. Fails when the retention is invalid.
    pub(crate) fn of(config: &Config) -> Result<Self, String> {
        let live = Self {
            thresholds: Arc::default(),
            quota_backend_bytes: AtomicI64::new(0),
            retention: watch::Sender::new(None),
            is_retention_given: AtomicBool::new(false),
        };
        live.set(config)?;
        Ok(live)
    }

    fn set(&self, config: &Config) -> Result<(), String> {
        let retention = config.retention()?;
        let slow_request = match config.warning_unary_request_duration {
            Duration::ZERO => SLOW_REQUEST,
            given => given,
        };
        self.thresholds.set(config.warning_apply_duration, slow_request);
        self.quota_backend_bytes.store(config.quota_backend_bytes, Ordering::Relaxed);
        self.is_retention_given.store(config.is_retention_given, Ordering::Relaxed);
        self.retention.send_if_modified(|now| {
            let is_other = *now != retention;
            *now = retention;
            is_other
        });
        Ok(())
    }

    /// The space quota as it was given: 0 is the default.
    pub(crate) fn quota_backend_bytes(&self) -> i64 {
        self.quota_backend_bytes.load(Ordering::Relaxed)
    }

    /// Whether the operator has decided how much history to keep, even if that is all of it.
    pub(crate) fn is_retention_given(&self) -> bool {
        self.is_retention_given.load(Ordering::Relaxed)
    }

    /// The retention of the history, now and after each change.
    pub(crate) fn retention(&self) -> watch::Receiver<Option<Retention>> {
        self.retention.subscribe()
    }
}

/// Reads the file of `running` again whenever that is requested.
pub(crate) async fn follow(
    requested: Arc<Notify>,
    mut running: Config,
    live: Arc<Live>,
    store: Arc<Shared>,
) {
    loop {
        requested.notified().await;
        if running.config_file.is_empty() {
            log::info("received SIGHUP; there is no configuration file to read again").emit();
            continue;
        }
        let asked = running.clone();
        // The file may be on a disk that blocks.
        let Ok(reloaded) = tokio::task::spawn_blocking(move || asked.reload()).await else {
            continue;
        };
        match reloaded.and_then(|reloaded| live.set(&reloaded.config).map(|()| reloaded)) {
            Ok(reloaded) => {
                running.adopt(&reloaded.config);
                store.set_quota(running.quota());
                log_changes(&running, &reloaded);
            }
            Err(reason) => log::warn("the configuration file is refused; nothing is changed")
                .field("path", &running.config_file)
                .field("error", &reason)
                .emit(),
        }
    }
}

/// Logs what changed, and sets the log level, such that the lines are written under the more
/// verbose of both.
fn log_changes(running: &Config, reloaded: &Reloaded) {
    log_notices(&reloaded.notices);
    let level = Level::parse(&running.log.level);
    let lines = || {
        for change in &reloaded.live {
            log::info("configuration changed")
                .field("key", &change.key)
                .field("from", &change.from)
                .field("to", &change.to)
                .emit();
        }
        for key in &reloaded.at_restart {
            log::warn("configuration will change with the next start").field("key", key).emit();
        }
        log::info("read the configuration file again")
            .field("path", &running.config_file)
            .field("changed", &reloaded.live.len())
            .field("with-next-start", &reloaded.at_restart.len())
            .emit();
    };
    let is_quieter = level.is_some_and(log::is_enabled);
    if is_quieter {
        lines();
    }
    if let Some(level) = level {
        log::set_level(level);
    }
    if !is_quieter {
        lines();
    }
}
