//! Collects metrics and renders them in the Prometheus text format.
//!
//! ```text
//!  handlers, workers ──► Metrics (atomics) ──┐
//!  status, store     ────────────────────────┴─► text::Page ─► /metrics
//! ```
//!
//! *Invariants.*
//! 1. Every exported value is real. An etcd metric that has no meaning in Quorate is omitted
//!    instead of being reported as 0.
//! 2. Updating a per-request metric takes no lock, allocates nothing and formats no text.
//! 3. Rendering only reads, so it blocks no request.
//!
//! *Contract.* Names, labels and buckets match etcd v3.7. Metrics that only Quorate has begin with
//! `quorate_`.

mod cold;
mod declare;
mod disk;
pub mod families;
mod network;
mod number;
pub mod process;
mod proxy;
mod scrape;
mod text;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::MemberId;
use base::grpc::Code;
use grpc::method::{METHODS, Method};
use grpc::plain::response;
use http::StatusCode;
use member::Member;
use parking_lot::Mutex;
use proto::etcdserverpb::AlarmType;
use store::{Applied, ApplyError, Counts, Operation, Response, Swept};

use declare::declare_metrics;
use text::Render as _;
use versions::Versions;

pub use cold::ColdReads;
pub use disk::Measured;
pub use number::{Counter, Gauge, Histogram, Outcomes};
pub use proxy::{Dropped, ProxyMetrics};
pub use scrape::scrape;
pub use text::{Kind, Page};

/// The data sources from which `/metrics` is rendered.
pub struct Scraped {
    /// The running member.
    pub member: Member,
    /// The member's replicated state.
    pub store: Arc<store::Shared>,
    /// The counters and histograms that the server updates.
    pub metrics: Arc<Metrics>,
    /// Whether to export the latency histogram of each gRPC method (`--metrics extensive`).
    pub are_calls_timed: bool,
    /// The name and the stage of each feature gate, and whether the gate is enabled.
    pub gates: Vec<(&'static str, &'static str, bool)>,
    /// Adds the metrics of components that keep their own counters.
    pub others: Box<dyn Fn(&mut Page) + Send + Sync>,
}

/// The maximum number of distinct reasons that label failed learner promotions.
const REASONS_MAX: usize = 64;

/// The type of a stream that failed because its client sent an invalid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Broken {
    /// A watch stream.
    Watch,
    /// A lease keepalive stream.
    Lease,
}

impl Broken {
    const ALL: [Self; 2] = [Self::Watch, Self::Lease];

    /// Returns the value of the `API` label that etcd uses for this type of stream.
    const fn name(self) -> &'static str {
        match self {
            Self::Watch => "watch",
            Self::Lease => "lease-keepalive",
        }
    }
}

/// The metrics of one gRPC method.
#[derive(Debug)]
pub struct MethodMetrics {
    /// The number of calls started.
    pub started: Counter,
    /// The number of messages received from clients.
    pub received: Counter,
    /// The number of messages sent to clients.
    pub sent: Counter,
    handled: [Counter; 17],
    /// The duration of calls. It is exported only with `--metrics extensive`.
    handling_seconds: Histogram,
}

impl Default for MethodMetrics {
    fn default() -> Self {
        let (started, received, sent) =
            (Counter::default(), Counter::default(), Counter::default());
        let (handled, handling_seconds) = (Default::default(), Histogram::with_default_buckets());
        Self { started, received, sent, handled, handling_seconds }
    }
}

declare_metrics! {
    /// The time that watch streams take to move messages from their queue to the connection.
    pub struct WatchLoop {
        /// Time to send a watch response that contains events.
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds" =>
            pub events: Histogram(0.001, 14),
        /// Time to send a watch response, divided by its number of events.
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds" =>
            pub per_event: Histogram(0.001, 14),
        /// Time to send a watch response without events, such as a confirmation.
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds" =>
            pub control: Histogram(0.001, 14),
        /// Time to find the watchers that are due for a progress notification.
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds" =>
            pub progress: Histogram(0.001, 14),
    }
    custom {}
}

declare_metrics! {
    /// All counters, gauges and histograms that the server updates.
    pub struct Metrics {
        // Consensus.
        /// Leader changes that this member has observed.
        "etcd_server_leader_changes_seen_total" => pub leader_changes: Counter,
        /// Proposals that failed without a result, for example by timing out.
        "etcd_server_proposals_failed_total" => pub proposals_failed: Counter,
        /// Linearizable reads that failed to get a read index.
        "etcd_server_read_indexes_failed_total" => pub reads_failed: Counter,
        /// Linearizable reads that did not get a read index in time.
        "etcd_server_slow_read_indexes_total" => pub reads_slow: Counter,
        /// Heartbeats that this member sent too late while it was the leader.
        "etcd_server_heartbeat_send_failures_total" => pub heartbeats_late: Counter,
        /// Requests that took longer to apply than the warning threshold.
        "etcd_server_slow_apply_total" => pub slow_applies: Counter,
        /// Learners that this member promoted to voting members.
        "etcd_server_learner_promote_successes" => pub promotions: Counter,
        /// 1 while a snapshot from another member is being installed, otherwise 0.
        "etcd_server_snapshot_apply_in_progress_total" => pub installing: Gauge,
        /// Old WAL and snapshot files that wait for their removal.
        "quorate_purge_backlog_files" => pub obsolete_files: Gauge,
        /// Compactions that this member made because its database was nearly full.
        "quorate_compactions_when_full_total" => pub compactions_when_full: Counter,
        /// Leadership transfers that this member started because its disk stalled.
        "quorate_disk_stalls_total" => pub disk_stalls: Counter,
        /// Leadership transfers that this member started because its links were broken.
        "quorate_leader_relocations_total" => pub relocations: Counter,
        /// Leadership transfers that this member started because another has a higher priority.
        "quorate_leader_priority_transfers_total" => pub priority_transfers: Counter,
        /// Times that this member found its database corrupt and requested a copy from a peer.
        "quorate_database_damages_total" => pub damages: Counter,
        /// Times that this leader found acknowledged entries missing from a follower's log.
        "quorate_peer_logs_lost_total" => pub logs_lost: Counter,

        // Clients.
        /// Bytes of gRPC requests received from clients.
        "etcd_network_client_grpc_received_bytes_total" => pub received_bytes: Counter,
        /// Bytes of gRPC responses sent to clients.
        "etcd_network_client_grpc_sent_bytes_total" => pub sent_bytes: Counter,
        /// Requests to /health that reported a healthy member.
        "etcd_server_health_success" => pub health_success: Counter,
        /// Requests to /health that reported an unhealthy member.
        "etcd_server_health_failures" => pub health_failures: Counter,

        // Keys and leases.
        /// Put operations on this member.
        "etcd_mvcc_put_total" => pub puts: Counter,
        /// Range operations on this member.
        "etcd_mvcc_range_total" => pub ranges: Counter,
        /// Delete operations on this member.
        "etcd_mvcc_delete_total" => pub deletes: Counter,
        /// Transactions with more than one operation on this member.
        "etcd_mvcc_txn_total" => pub txns: Counter,
        /// Bytes of all keys and values written by put operations.
        "etcd_debugging_mvcc_total_put_size_in_bytes" => put_bytes: Gauge,
        /// Time to serve a range request.
        "etcd_server_range_duration_seconds" => pub range_seconds: Outcomes(0.0001, 20),
        /// Time to hash the entire database.
        "etcd_mvcc_hash_duration_seconds" => pub hash_seconds: Histogram(0.01, 15),
        /// Time to hash the keys up to a revision.
        "etcd_mvcc_hash_rev_duration_seconds" => pub hash_rev_seconds: Histogram(0.01, 15),
        /// Leases that were granted.
        "etcd_debugging_lease_granted_total" => pub leases_granted: Counter,
        /// Lease renewals that this member processed.
        "etcd_debugging_lease_renewed_total" => pub leases_renewed: Counter,
        /// Leases that were revoked, including expired ones.
        "etcd_debugging_lease_revoked_total" => pub leases_revoked: Counter,
        /// Expired leases that this member revoked while it was the leader.
        "etcd_debugging_server_lease_expired_total" => pub leases_expired: Counter,
        /// TTLs of the granted leases, in seconds.
        "etcd_debugging_lease_ttl_total" => lease_ttls: Histogram(1.0, 24),

        // Compaction.
        /// Total time that a compaction took to remove old revisions.
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds" =>
            compaction_millis: Histogram(100.0, 14),
        /// Time of one compaction step that removes revisions from the key index.
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds" =>
            index_slice_millis: Histogram(0.5, 14),
        /// Time of one compaction step that removes rows from the database.
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds" =>
            row_slice_millis: Histogram(1.0, 13),
        /// Database rows removed by compactions.
        "etcd_debugging_mvcc_db_compaction_keys_total" => rows_removed: Counter,
        /// Unix time at which the last compaction finished, or 0 if none has since the start.
        "etcd_debugging_mvcc_db_compaction_last" => compacted_at: Gauge,

        // Disk.
        /// Time to sync the write-ahead log to disk.
        "etcd_disk_wal_fsync_duration_seconds" => pub wal_sync_seconds: Histogram(0.001, 14),
        /// Time of one write to the write-ahead log.
        "etcd_disk_wal_write_duration_seconds" => wal_write_seconds: Histogram(0.001, 14),
        /// Bytes written to the write-ahead log.
        "etcd_disk_wal_write_bytes_total" => wal_write_bytes: Gauge,
        /// Time to commit a batch of changes to the database.
        "etcd_disk_backend_commit_duration_seconds" => pub commit_seconds: Histogram(0.001, 14),
        /// Time that a database commit spends building its pages.
        "etcd_debugging_disk_backend_commit_spill_duration_seconds" =>
            commit_spill_seconds: Histogram(0.001, 14),
        /// Time that a database commit spends writing and syncing its pages.
        "etcd_debugging_disk_backend_commit_write_duration_seconds" =>
            commit_write_seconds: Histogram(0.001, 14),
        /// Time to serve a defragmentation request.
        "etcd_disk_backend_defrag_duration_seconds" => defragment_seconds: Histogram(0.1, 13),
        /// Defragmentation requests in progress.
        "etcd_disk_defrag_inflight" => defragmenting: Gauge,

        // Snapshots.
        /// Time to send a database snapshot to a client.
        "etcd_disk_backend_snapshot_duration_seconds" => pub snapshot_seconds: Histogram(0.01, 17),
        /// Time to encode a raft snapshot file.
        "etcd_debugging_snap_save_marshalling_duration_seconds" =>
            snap_marshal_seconds: Histogram(0.001, 14),
        /// Time to encode and save a raft snapshot file.
        "etcd_debugging_snap_save_total_duration_seconds" =>
            snap_save_seconds: Histogram(0.001, 14),
        /// Time to sync a raft snapshot file to disk.
        "etcd_snap_fsync_duration_seconds" => snap_sync_seconds: Histogram(0.001, 14),
        /// Time to sync a database received from another member to disk.
        "etcd_snap_db_fsync_duration_seconds" => received_sync_seconds: Histogram(0.001, 14),
        /// Time to receive and save a database from another member.
        "etcd_snap_db_save_total_duration_seconds" => pub received_save_seconds: Histogram(0.1, 10),
    }
    custom {
        methods: Vec<MethodMetrics> = METHODS.iter().map(|_| MethodMetrics::default()).collect(),
        client_requests: Versions,
        health_checks: Mutex<BTreeMap<(&'static str, &'static str), HealthCheck>>,
        /// The number of failed learner promotions for each reason.
        promotions_failed: Mutex<BTreeMap<String, u64>>,
        /// The number of watch streams opened.
        pub watch_streams: Counter,
        /// The number of watch streams closed.
        pub watch_streams_ended: Counter,
        /// The number of watchers created.
        pub watchers: Counter,
        /// The number of watchers canceled or closed.
        pub watchers_ended: Counter,
        /// The send times of watch streams.
        pub watch_loop: WatchLoop,
        broken_streams: [Counter; 2],
        /// The durations of requests that go through raft, indexed by operation.
        request_seconds: Vec<Outcomes> = by_operation(|| Outcomes::exponential(0.001, 14)),
        /// The durations of range requests.
        pub read_seconds: Outcomes = Outcomes::exponential(0.001, 14),
        /// The durations of read-only transactions.
        pub read_txn_seconds: Outcomes = Outcomes::exponential(0.001, 14),
        /// The times to apply log entries, indexed by operation.
        apply_seconds: Vec<Outcomes> = by_operation(|| Outcomes::exponential(0.0001, 20)),
        scrapes: scrape::Scrapes,
        /// The disk writes and syncs that are in progress.
        disk: disk::InFlight,
        /// The nanoseconds spent writing and syncing the database since its last commit.
        database_writes: AtomicU64,
        /// The reads of the database that wait for the disk.
        pub cold_reads: ColdReads,
        /// All alarms raised since the start. A cleared alarm is still exported, with the value 0.
        alarms_seen: Mutex<BTreeSet<(MemberId, AlarmType)>>,
        /// The time of the last leader change, in milliseconds since the Unix epoch.
        pub leader_since_ms: AtomicU64,
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct HealthCheck {
    is_ok: bool,
    successes: u64,
    errors: u64,
}

fn by_operation(histograms: impl Fn() -> Outcomes) -> Vec<Outcomes> {
    Operation::ALL.iter().map(|_| histograms()).collect()
}

impl Metrics {
    /// Records the duration of a request that went through raft. As in etcd, the request counts as
    /// successful if it was proposed, regardless of its result.
    pub fn requested(&self, operation: Operation, is_proposed: bool, took: Duration) {
        self.request_seconds[operation as usize].observe(is_proposed, took);
    }

    /// Records the metrics of an applied log entry.
    pub fn applied(&self, applied: &Applied, took: Duration) {
        let Some(operation) = applied.operation else { return };
        let is_ok = matches!(applied.result, Ok(_) | Err(ApplyError::Compacted));
        self.apply_seconds[operation as usize].observe(is_ok, took);
        self.count(applied.counts);
        match &applied.result {
            Ok(Response::LeaseGrant(granted)) => {
                self.leases_granted.increment();
                self.lease_ttls.observe_value(granted.ttl as f64);
            }
            Ok(Response::LeaseRevoke(_)) => self.leases_revoked.increment(),
            Ok(Response::Alarm(response)) => {
                let seen = |alarm: &proto::etcdserverpb::AlarmMember| {
                    let kind = AlarmType::try_from(alarm.alarm).unwrap_or_default();
                    (MemberId(alarm.member_id), kind)
                };
                self.alarms_seen.lock().extend(response.alarms.iter().map(seen));
            }
            _ => {}
        }
    }

    /// Records the duration of a database commit, split into building the pages and writing them.
    pub fn committed(&self, took: Duration) {
        self.commit_seconds.observe(took);
        let written = Duration::from_nanos(self.database_writes.swap(0, Ordering::Relaxed));
        self.commit_write_seconds.observe(written);
        self.commit_spill_seconds.observe(took.saturating_sub(written));
    }

    /// Adds a database write or sync to the I/O time of the current commit.
    fn database_written(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.database_writes.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Records how long a snapshot file took to encode, and how long it took to save in total.
    pub fn snapshot_saved(&self, marshalled: Duration, took: Duration) {
        self.snap_marshal_seconds.observe(marshalled);
        self.snap_save_seconds.observe(took);
    }

    /// Records one incremental step of a compaction.
    pub fn slice_swept(&self, swept: Swept, took: Duration) {
        let millis = took.as_millis() as f64;
        match swept {
            Swept::Nothing | Swept::Hash => {}
            Swept::Index => self.index_slice_millis.observe_value(millis),
            Swept::Rows { removed } => {
                self.row_slice_millis.observe_value(millis);
                self.rows_removed.add(removed);
            }
        }
    }

    /// Runs a defragmentation and records its duration.
    pub async fn defragment<T>(&self, work: impl Future<Output = T>) -> T {
        let (begun, _underway) = (std::time::Instant::now(), self.defragmenting.enter());
        let done = work.await;
        self.defragment_seconds.observe(begun.elapsed());
        done
    }

    /// Counts a stream that failed because its client sent an invalid message.
    pub fn broken(&self, what: Broken) {
        self.broken_streams[what as usize].increment();
    }

    /// Counts the key-value operations that a request performed.
    pub fn count(&self, counts: Counts) {
        for (counter, count) in [
            (&self.ranges, counts.ranges),
            (&self.puts, counts.puts),
            (&self.deletes, counts.deletes),
            (&self.txns, counts.txns),
        ] {
            if count > 0 {
                counter.add(count);
            }
        }
        if counts.put_bytes > 0 {
            self.put_bytes.add(counts.put_bytes);
        }
    }

    /// Records a range request that is not part of a transaction.
    pub fn ranged(&self, is_ok: bool, took: Duration) {
        self.ranges.increment();
        self.range_seconds.observe(is_ok, took);
    }

    /// Records that a compaction has finished removing its rows.
    pub fn compacted(&self, took: Duration) {
        self.compacted_at.set(jiff::Timestamp::now().as_second().try_into().unwrap_or(0));
        self.compaction_millis.observe_value(took.as_millis() as f64);
    }

    /// Returns the metrics of a gRPC method.
    pub fn method(&self, method: Method) -> &MethodMetrics {
        &self.methods[method as usize]
    }

    /// Counts a finished gRPC call by its status code, and records its duration if it was timed.
    pub fn handled(&self, method: Method, code: usize, took: Option<Duration>) {
        let counted = &self.methods[method as usize];
        counted.handled[code.min(Code::ALL.len() - 1)].increment();
        if let Some(took) = took {
            counted.handling_seconds.observe(took);
        }
    }

    /// Counts a gRPC call by the API version of its client.
    pub fn client_request(&self, is_stream: bool, version: &str) {
        self.client_requests.count(is_stream, version);
    }

    /// Counts a failed learner promotion by its reason.
    pub fn promotion_failed(&self, reason: String) {
        let mut all = self.promotions_failed.lock();
        if all.len() < REASONS_MAX || all.contains_key(&reason) {
            *all.entry(reason).or_default() += 1;
        }
    }

    /// Counts the result of a `/health` request, logs a failure, and returns the response.
    pub fn health(&self, probed: Result<(), String>) -> http::Response<grpc::Body> {
        let Err(reason) = probed else {
            self.health_success.increment();
            return response::with_type(response::PLAIN, response::health(true, ""));
        };
        self.health_failures.increment();
        let body = response::health(false, &reason);
        logging::warn("/health error").field("output", &body).field("status-code", &503).emit();
        response::error(StatusCode::SERVICE_UNAVAILABLE, &body)
    }

    /// Records the result of a health check, identified by its type and name. A quiet check is not
    /// exported until it has failed once.
    pub fn health_check(&self, check: (&'static str, &'static str), is_ok: bool, is_quiet: bool) {
        let mut all = self.health_checks.lock();
        if is_quiet && is_ok && !all.contains_key(&check) {
            return;
        }
        let check = all.entry(check).or_default();
        check.is_ok = is_ok;
        if is_ok { check.successes += 1 } else { check.errors += 1 }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_full_table_of_reasons_still_counts_the_known_ones() {
        let metrics = Metrics::default();
        (0..=REASONS_MAX).chain([0]).for_each(|it| metrics.promotion_failed(it.to_string()));
        let counted = metrics.promotions_failed.lock();
        assert_eq!((counted.len(), counted["0"]), (REASONS_MAX, 2));
    }
}
