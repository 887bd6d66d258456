//! The audit log: one line of JSON per operation, with the user, the time and the result.
//!
//! ```text
//!  pipeline ─► Record ─► approve ─► (execute) ─► end ─► policy ─► line ─► queue ─► thread ─► file
//!                           └─ strict mode: refuses, or makes a first line of a write durable
//! ```
//!
//! *Invariants.*
//! 1. By default, no request waits for the file. A line that does not fit in the queue is counted
//!    as lost, and the count is logged once the queue has room again.
//! 2. With `--audit-strict`, a write is proposed only after its audit line is durable, and
//!    operations are rejected while the file cannot be written.
//! 3. A line never contains a password, a token or a secret, regardless of the policy.
//!
//! *Absent.* Responses are not logged, because a read can be repeated.

mod line;
mod policy;
mod record;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use crate::settings::start_error::StartError;
use base::LeaseId;
use bytes::Bytes;
use config::Config;
use grpc::method::Method;
use logging::{Entry, Level, Output, Overflow, Sink, Throttle};
use node::requests::{Code, Rejected};

use policy::{Detail, Policy};

pub(crate) use policy::check_policy;
pub(crate) use record::{Name, Outcome, Record, Source};

/// How long the process waits at exit for the last lines to be written.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Writes the audit log.
pub(crate) struct Auditor {
    policy: Policy,
    output: Arc<Output>,
    is_strict: bool,
    next_id: AtomicU64,
}

impl Auditor {
    /// Builds the auditor from the flags. Returns `None` without `--audit-log-path`.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, StartError> {
        let refuse = |flag: &str, why: &str| {
            StartError::Config(
                config.locate(flag.trim_start_matches('-'), &format!("{flag}: {why}")),
            )
        };
        if config.audit_log_path.is_empty() {
            return Ok(None);
        }
        let policy = match &*config.audit_policy {
            "" => Policy::default(),
            path => Policy::read(path).map_err(|why| refuse("--audit-policy", &why.to_string()))?,
        };
        let sink = logging::rotated(&config.log, &config.audit_log_path)
            .map_err(|why| refuse("--audit-log-path", &why))?;
        let overflow = if config.audit_strict { Overflow::Retain } else { Overflow::Drop };
        let sink = Box::new(ReportingSink { sink, throttle: Throttle::default() });
        let output = Output::start(sink, overflow, missing).ok_or_else(|| {
            refuse("--audit-log-path", "cannot start the thread that writes the log")
        })?;
        Ok(Some(Self {
            policy,
            output,
            is_strict: config.audit_strict,
            next_id: AtomicU64::new(1),
        }))
    }

    /// A text that is equal on members with equal policies.
    pub(crate) fn meaning(&self) -> String {
        self.policy.meaning()
    }

    /// Allows an authorized operation to run. In strict mode, rejects an operation that cannot be
    /// logged.
    pub(crate) async fn approve(&self, record: &mut Record) -> Result<(), Rejected> {
        let detail = if self.is_strict { self.policy.detail(record) } else { Detail::None };
        if detail == Detail::None {
            return Ok(());
        }
        let refusal = || Rejected::Other(Code::Unavailable, grpc::AUDIT_OUTAGE.to_owned());
        self.check_ready().map_err(|_| refusal())?;
        record.is_approved = true;
        if record.is_write {
            record.id = self.next_id.fetch_add(1, Ordering::Relaxed);
            if !self.output.push_durably(entry(line::of(record, None, detail))).await {
                return Err(refusal());
            }
        }
        Ok(())
    }

    /// Fails while the queue of the audit log is full.
    pub(crate) fn check_ready(&self) -> Result<(), &'static str> {
        if self.output.has_capacity() { Ok(()) } else { Err(grpc::AUDIT_OUTAGE) }
    }

    /// Logs the outcome of an operation, if the policy requires a line for it.
    pub(crate) fn end(&self, record: &Record, outcome: &Outcome<'_>) {
        let detail = self.policy.detail(record);
        if detail == Detail::None {
            return;
        }
        // Rejected requests can arrive without limit, so their lines must not queue up in memory.
        if record.is_approved || self.output.has_capacity() {
            self.output.push(entry(line::of(record, Some(outcome), detail)));
        } else {
            self.output.count_lost();
        }
    }

    /// Logs that the leader has revoked an expired lease.
    pub(crate) fn lease_expired(&self, lease: LeaseId) {
        let name = Name { source: Source::Expiry, method: Method::LeaseRevoke };
        let record = Record::without_caller(name);
        let record = Record { about_lease: lease.0, is_approved: true, ..record };
        self.end(&record, &Outcome::default());
    }

    /// The number of lines lost since the process started.
    pub(crate) fn lost(&self) -> u64 {
        self.output.lost_ever()
    }

    /// Waits up to [`FLUSH_MAX`] for queued lines, and reports how many were not written.
    pub(crate) fn flush(&self) {
        let missing = self.output.flush(Instant::now() + FLUSH_MAX);
        if missing > 0 {
            log_lost(missing);
        }
    }
}

impl Drop for Auditor {
    fn drop(&mut self) {
        self.output.close();
    }
}

fn entry(bytes: Bytes) -> Entry {
    Entry { level: Level::Info, package: Arc::default(), bytes }
}

/// A sink that reports write errors of the audit log in the process's main log.
struct ReportingSink {
    sink: Box<dyn Sink>,
    throttle: Throttle,
}

impl ReportingSink {
    fn report(&self, error: &io::Error) {
        let error = base::go::error_text(error);
        if self.throttle.is_due(&error) {
            logging::error("cannot write the audit log").field("error", &error).emit();
        }
    }
}

impl Sink for ReportingSink {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        self.sink.write(entry).inspect_err(|error| self.report(error))
    }

    fn write_some(&mut self, entries: &[Entry]) -> io::Result<usize> {
        self.sink.write_some(entries).inspect_err(|error| self.report(error))
    }

    /// Waking the writer for each line would cost more than the request that it describes.
    fn gather_time(&self) -> Duration {
        Duration::from_millis(2)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sink.sync().inspect_err(|error| self.report(error))
    }
}

/// Logs a warning about lost lines, and returns the audit line that records their number.
fn missing(count: u64) -> Entry {
    log_lost(count);
    entry(line::missing(SystemTime::now(), count))
}

fn log_lost(count: u64) {
    logging::warn("audit lines were lost").field("count", &count).emit();
}
