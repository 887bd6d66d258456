//! The limits and timeouts of this crate. Each name includes its unit.
//!
//! *Contract.* `server/etcdserver/api/rafthttp` of etcd v3.7, for the limits that name an etcd
//! constant.

use std::time::Duration;

/// How long a read or write may make no progress before the connection counts as broken (etcd:
/// `ConnReadTimeout`, `ConnWriteTimeout`).
pub const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a stream sends a heartbeat. This is a third of [`CONNECTION_TIMEOUT`], as in etcd.
pub const LINK_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(5_000 / 3);

/// The time between the read timeout of a stream and the first probe of its member. It lets the
/// stream outlast TCP's fifth retransmission, which comes about 6.5 s after the first loss.
pub(crate) const SILENT_STREAM_PROBE_DELAY: Duration = Duration::from_millis(1_500);

/// How long a silent stream stays open after its member has responded on a new connection.
pub(crate) const SILENT_STREAM_GRACE: Duration = Duration::from_millis(500);

/// The minimum time between two attempts to dial a stream (etcd: `DialRetryFrequency`).
pub const DIAL_INTERVAL: Duration = Duration::from_millis(100);

/// How many attempts after the loss of a stream follow each other at [`QUICK_DIAL_INTERVAL`]. The
/// port of a process that is exiting may accept connections for a moment after its streams end.
pub const QUICK_DIALS_MAX: u32 = 5;

/// The minimum time between the first attempts to dial a stream again.
pub const QUICK_DIAL_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum size of one message, or of all entries in one append (etcd: `readBytesLimit`).
/// Buffers grow only as bytes arrive, so a false length cannot exhaust memory.
pub const MESSAGE_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// The maximum size of the message that precedes a snapshot's database (etcd: `snapshotLimitByte`).
pub const SNAPSHOT_MESSAGE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The maximum total size of all `POST /raft` bodies that are being read.
pub const POSTS_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// The maximum number of entries and configuration members in one message. An entry of six bytes on
/// the wire takes about 80 in memory. A correct member sends at most 1 MiB of entries.
pub const MESSAGE_PARTS_MAX: u64 = 1 << 20;

/// The initial buffer size for a message, whatever length its sender announces.
pub(crate) const PIECE_BYTES: usize = 64 * 1024;

/// The maximum number of messages queued for a stream (etcd: `streamBufSize`).
pub const STREAM_MESSAGES_MAX: usize = 4_096;

/// The maximum size of the messages queued for a stream. etcd has no such limit. The entries are
/// shared with the log, but a member that stops reading must not keep them in memory.
pub const STREAM_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The maximum number of messages taken from a stream's queue at once.
pub(crate) const BATCH_MESSAGES_MAX: usize = 256;

/// The size at which a batch of messages for one chunk of a stream is complete.
pub(crate) const BATCH_BYTES: usize = 128 * 1024;

/// The number of messages that stay queued when a `POST /raft` fails (etcd: `pipelineBufSize`).
pub const PIPELINE_MESSAGES_MAX: usize = 64;

/// The maximum number of concurrent `POST /raft` requests to one member (etcd: `connPerPipeline`).
pub const PIPELINE_POSTS_MAX: usize = 4;

/// The timeout for one `POST /raft` request, not counting the time to connect and to send its body.
pub const POST_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a `POST /raft` request gets the time that it takes at this rate, 0.4 Mbit/s.
pub(crate) const POST_BYTES_PER_SECOND_MIN: u64 = 50_000;

/// While an append above this size is being posted, later appends wait.
pub(crate) const LARGE_APPEND_BYTES: usize = 16 * 1024;

/// How long an idle connection stays reusable. etcd closes it after [`CONNECTION_TIMEOUT`].
pub(crate) const IDLE_MAX: Duration = Duration::from_millis(4_500);

/// How long a connection with a borrowed descriptor may be idle while clients wait for descriptors.
pub(crate) const BORROWED_IDLE_MAX: Duration = Duration::from_millis(250);

/// The maximum number of requests in progress over the pooled connections to one address.
pub(crate) const REQUESTS_PER_ADDRESS_MAX: usize = 1_024;

/// The maximum number of unfinished dials to one address that are younger than [`DIAL_PACING`]. A
/// burst of requests must not delay the other member's heartbeats with hundreds of TLS handshakes.
pub const DIALS_PER_ADDRESS_MAX: usize = 32;

/// How long a dial may delay the next one, so that a pool also grows quickly on a slow link.
pub const DIAL_PACING: Duration = Duration::from_millis(100);

/// The maximum number of addresses in the connection pool.
pub(crate) const ADDRESSES_MAX: usize = 1_024;

/// The maximum number of members known only from their requests. Each has its own pipeline.
pub const REMOTES_MAX: usize = 64;

/// The maximum number of URLs used for one member.
pub const URLS_MAX: usize = 64;

/// The maximum number of snapshots being sent to one member.
pub const SNAPSHOTS_TO_MEMBER_MAX: usize = 1;

/// The maximum number of snapshots being received at once.
pub const SNAPSHOTS_RECEIVING_MAX: usize = 2;

/// The size of one read from the database while a snapshot is sent.
pub const SNAPSHOT_PIECE_BYTES: usize = 256 * 1024;

/// The number of snapshot chunks that are read ahead.
pub const SNAPSHOT_PIECES_MAX: usize = 4;

/// How long the receiver of a snapshot may stop reading before the transfer fails.
pub const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(30);

/// How often the progress of a snapshot is checked.
pub(crate) const SNAPSHOT_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How often the progress of a snapshot is logged.
pub(crate) const SNAPSHOT_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long the receiver may take to save a snapshot after it has received all of it. It also gets
/// the duration of the transfer, because it may have to read all that it has written.
pub const SNAPSHOT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// How often each of a member's two probers runs, as in etcd.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// How long a probe may take.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the result of probing is reported while a member is healthy.
pub const PROBE_REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// How often the result of probing is reported while a member is unhealthy.
pub const PROBE_REPORT_INTERVAL_FAILING: Duration = Duration::from_secs(5);

/// The clock difference to another member above which a warning is logged.
pub const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(1);

/// The minimum time between two reports of the same rate-limited event about one member.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum size of an error response's body.
pub(crate) const ERROR_BODY_BYTES_MAX: u64 = 64 * 1024;

/// The maximum size of a lease response, which may list keys (etcd: `maxLeaseHTTPResponseSize`).
pub const LEASE_RESPONSE_BYTES_MAX: u64 = 100 * 1024 * 1024;

/// The maximum size of any other response.
pub const RESPONSE_BYTES_MAX: u64 = 4 * 1024 * 1024;

const _: () = {
    assert!(LINK_HEARTBEAT_INTERVAL.as_millis() * 2 < CONNECTION_TIMEOUT.as_millis());
    assert!(IDLE_MAX.as_millis() < CONNECTION_TIMEOUT.as_millis());
    assert!(SNAPSHOT_MESSAGE_BYTES_MAX <= MESSAGE_BYTES_MAX);
};
