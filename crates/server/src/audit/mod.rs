//! The audit log: user, time, operation and result, one line of JSON for each.
//!
//! ```text
//!  pipeline ─► Record ─► approve ─► (execute) ─► end ─► policy ─► line ─► queue ─► thread ─► file
//!                           └─ strict mode: refuses, or makes a first line of a write durable
//! ```
//!
//! *Invariants.*
//! 1. By default no request waits for the file. A line that does not fit is counted, and the count
//!    is written when the queue has capacity again.
//! 2. With `--audit-strict`, a write is proposed only after a line about it is durable, and
//!    operations are refused while the file takes no lines.
//! 3. No password, token or secret is in a line, whatever the policy asks for.
//!
//! *Absent.* Responses: what was read can be read again.

mod line;
mod policy;
mod record;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use base::LeaseId;
use bytes::Bytes;
use config::Config;
use grpc::method::Method;
use node::requests::{Code, Rejected};
use telemetry::log::{self, Entry, Level, Output, Overflow, Sink};

use crate::auth::Throttle;
use policy::{Detail, Policy};

pub(crate) use record::{Name, Outcome, Record, Source};

/// How long the end of the process waits for the last lines.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Why operations are refused in strict mode.
const REFUSAL: &str = "etcdserver: the audit log takes no more lines";

/// Writes the audit log.
pub(crate) struct Auditor {
    policy: Policy,
    output: Arc<Output>,
    is_strict: bool,
    next_id: AtomicU64,
}

impl Auditor {
    /// By the flags; `None` without `--audit-log-path`.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, String> {
        let refuse = |flag: &str, why: &str| format!("{flag}: {why}");
        if config.audit_log_path.is_empty() {
            let set = [
                ("--audit-policy", !config.audit_policy.is_empty()),
                ("--audit-strict", config.audit_strict),
            ];
            return match set.iter().find(|(_, is_set)| *is_set) {
                Some((flag, _)) => Err(refuse(flag, "there is no --audit-log-path")),
                None => Ok(None),
            };
        }
        let policy = match &*config.audit_policy {
            "" => Policy::default(),
            path => Policy::read(path).map_err(|why| refuse("--audit-policy", &why))?,
        };
        let sink = log::rotated(&config.log, &config.audit_log_path)
            .map_err(|why| refuse("--audit-log-path", &why))?;
        let overflow = if config.audit_strict { Overflow::Retain } else { Overflow::Drop };
        let sink = Box::new(ReportingSink { sink, throttle: Throttle::default() });
        let output = Output::start(sink, overflow, missing)
            .ok_or_else(|| refuse("--audit-log-path", "no thread can be started for it"))?;
        Ok(Some(Self {
            policy,
            output,
            is_strict: config.audit_strict,
            next_id: AtomicU64::new(1),
        }))
    }

    /// Lets an authorized operation begin. In strict mode, refuses one that cannot be logged.
    pub(crate) async fn approve(&self, record: &mut Record) -> Result<(), Rejected> {
        let detail = if self.is_strict { self.policy.detail(record) } else { Detail::None };
        if detail == Detail::None {
            return Ok(());
        }
        let refusal = || Rejected::Other(Code::Unavailable, REFUSAL.to_owned());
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

    /// Fails while operations are refused.
    pub(crate) fn check_ready(&self) -> Result<(), &'static str> {
        if self.output.has_capacity() { Ok(()) } else { Err(REFUSAL) }
    }

    /// Writes the line with the outcome, if the policy asks for one.
    pub(crate) fn end(&self, record: &Record, outcome: &Outcome<'_>) {
        let detail = self.policy.detail(record);
        if detail == Detail::None {
            return;
        }
        // Refusals can come without end, and would fill the memory.
        if record.is_approved || self.output.has_capacity() {
            self.output.push(entry(line::of(record, Some(outcome), detail)));
        } else {
            self.output.count_lost();
        }
    }

    /// Writes the line of a lease that the leader revokes because it has expired.
    pub(crate) fn lease_expired(&self, lease: LeaseId) {
        let name = Name { source: Source::Expiry, method: Method::LeaseRevoke };
        let record = Record::without_caller(name);
        let record = Record { about_lease: lease.0, is_approved: true, ..record };
        self.end(&record, &Outcome::default());
    }

    /// Lines that were lost since the start.
    pub(crate) fn lost(&self) -> u64 {
        self.output.lost_ever()
    }

    /// Waits for the last lines, but not for long, and reports those that are missing.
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
    Entry { level: Level::Info, package: Arc::from("audit"), bytes }
}

/// Reports in the log of the process that the audit log cannot be written.
struct ReportingSink {
    sink: Box<dyn Sink>,
    throttle: Throttle,
}

impl ReportingSink {
    fn report(&self, error: &io::Error) {
        let error = base::go::error_text(error);
        if self.throttle.is_due(&error) {
            log::error("cannot write the audit log").field("error", &error).emit();
        }
    }
}

impl Sink for ReportingSink {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        self.sink.write(entry).inspect_err(|error| self.report(error))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sink.sync().inspect_err(|error| self.report(error))
    }
}

/// The line that reports how many are missing.
fn missing(count: u64) -> Entry {
    log_lost(count);
    entry(line::missing(SystemTime::now(), count))
}

fn log_lost(count: u64) {
    log::warn("audit lines were lost").field("count", &count).emit();
}
