//! Reloads the configuration file on SIGHUP.
//!
//! ```text
//!  SIGHUP ─► Config::reload ─┬─ invalid ────► a warning; nothing changes
//!                            ├─ live ───────► applied to Live, the log level and the quota; logged
//!                            └─ the rest ───► logged; applied at the next start
//! ```
//!
//! *Invariants.* A file with invalid values changes nothing. Certificates, ports, log outputs and
//! the data directory are checked only at startup, not on reload.
//!
//! *Absent.* Certificates and keys, which are reloaded automatically when their files change.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use base::Retention;
use config::{Config, Reloaded};
use logging::Level;
use parking_lot::Mutex;
use store::Shared;
use telemetry::trace::slow::Thresholds;
use tokio::sync::{Notify, watch};

use crate::settings::notices::log_notices;
use crate::settings::start_error::StartError;

/// The slow-request threshold if the flag is 0 (etcd's `DefaultWarningUnaryRequestDuration`).
const SLOW_REQUEST: Duration = Duration::from_millis(300);

/// The settings that may change while the member runs.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// The durations above which a request is logged as slow.
    pub(crate) thresholds: Arc<Thresholds>,
    quota_backend_bytes: AtomicI64,
    retention: watch::Sender<Option<Retention>>,
    shared: Mutex<Vec<(&'static str, String)>>,
}

impl Live {
    /// Takes the initial values from `config`. Fails if the compaction retention is invalid.
    pub(crate) fn of(config: &Config) -> Result<Self, StartError> {
        let live = Self::default();
        live.set(config)?;
        *live.shared.lock() = config.shared_settings().collect();
        Ok(live)
    }

    fn set(&self, config: &Config) -> Result<(), StartError> {
        let retention = config.retention().map_err(StartError::Config)?;
        let slow_request = match config.warning_unary_request_duration {
            Duration::ZERO => SLOW_REQUEST,
            given => given,
        };
        self.thresholds.set(config.warning_apply_duration, slow_request);
        self.quota_backend_bytes.store(config.quota_backend_bytes, Ordering::Relaxed);
        self.retention.send_if_modified(|now| std::mem::replace(now, retention) != retention);
        Ok(())
    }

    /// The value of `--quota-backend-bytes`; 0 means the default quota.
    pub(crate) fn quota_backend_bytes(&self) -> i64 {
        self.quota_backend_bytes.load(Ordering::Relaxed)
    }

    /// [`Config::shared_settings`] of the configuration in effect.
    pub(crate) fn shared_settings(&self) -> Vec<(&'static str, String)> {
        self.shared.lock().clone()
    }

    /// Subscribes to the retention setting of automatic compaction.
    pub(crate) fn retention(&self) -> watch::Receiver<Option<Retention>> {
        self.retention.subscribe()
    }
}

/// Reloads the configuration file each time `requested` is notified.
pub(crate) async fn follow(
    requested: Arc<Notify>,
    mut running: Config,
    live: Arc<Live>,
    store: Arc<Shared>,
) {
    loop {
        requested.notified().await;
        if running.config_file.is_empty() {
            logging::info("received SIGHUP; there is no configuration file to read again").emit();
            continue;
        }
        let asked = running.clone();
        // Use the blocking pool, because the file may be on a stalled disk.
        let Ok(reloaded) = tokio::task::spawn_blocking(move || asked.reload()).await else {
            continue;
        };
        let reloaded = reloaded.map_err(StartError::Config);
        match reloaded.and_then(|reloaded| live.set(&reloaded.config).map(|()| reloaded)) {
            Ok(reloaded) => {
                running.adopt(&reloaded.config);
                *live.shared.lock() = running.shared_settings().collect();
                store.set_quota(running.quota());
                log_changes(&running, &reloaded);
            }
            Err(reason) => logging::warn(
                "failed to reload the configuration file; keeping the previous settings",
            )
            .field("path", &running.config_file)
            .text("error", &reason)
            .emit(),
        }
    }
}

/// Logs the changes and sets the new log level. The lines are written while the more verbose of the
/// old and the new level is in effect.
fn log_changes(running: &Config, reloaded: &Reloaded) {
    log_notices(&reloaded.notices);
    let level = Level::parse(&running.log.level);
    let lines = || {
        for change in &reloaded.live {
            logging::info("configuration changed")
                .field("key", &change.key)
                .field("from", &change.from)
                .field("to", &change.to)
                .emit();
        }
        for key in &reloaded.at_restart {
            logging::warn("configuration will change with the next start").field("key", key).emit();
        }
        logging::info("read the configuration file again")
            .field("path", &running.config_file)
            .field("changed", &reloaded.live.len())
            .field("with-next-start", &reloaded.at_restart.len())
            .emit();
    };
    let is_quieter = level.is_some_and(logging::is_enabled);
    if is_quieter {
        lines();
    }
    if let Some(level) = level {
        logging::set_level(level);
    }
    if !is_quieter {
        lines();
    }
}
