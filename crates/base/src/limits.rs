//! Every bound that is not a flag, with its unit in its name and its reason.

use std::time::Duration;

/// Committed entries that may wait to be applied before new proposals are refused with
/// `too many requests` (etcd v3.7, `server/etcdserver/v3_server.go`).
pub const APPLY_BACKLOG_MAX: u64 = 5_000;

/// Bytes that a gRPC message may exceed `--max-request-bytes` by, for its framing and the fields
/// around the value (etcd v3.7, `server/etcdserver/api/v3rpc/grpc.go`).
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The quota that `--quota-backend-bytes=0` stands for.
pub const QUOTA_DEFAULT_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// The major and minor version of the oldest etcd that can share a cluster with Quorate. Older
/// releases crash on its log entries.
pub const PEER_VERSION_MIN: (u64, u64) = (3, 5);

/// The longest lease, in seconds.
pub const LEASE_TTL_MAX_SECONDS: i64 = 9_000_000_000;

/// How long uncommitted changes of the database may wait for their commit.
pub const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// How many uncommitted changes of the database force a commit.
pub const COMMIT_CHANGES_MAX: usize = 10_000;

/// Expired leases that one scan of the lessor hands to be revoked.
pub const LEASE_EXPIRE_BATCH_MAX: usize = 100;

/// Nested transactions that a request may hold before it is refused undecoded. Above the
/// default of `--max-txn-ops` so that the refusal has etcd's text.
pub const TXN_DEPTH_MAX: usize = 512;

/// Log entries retained behind the applied index for followers that lag
/// (`--snapshot-catchup-entries`).
pub const CATCHUP_ENTRIES: u64 = 5_000;

/// In how long a member reads all of its database to find damaged pages.
pub const SCRUB_PASS: Duration = Duration::from_secs(24 * 60 * 60);

/// Bytes a second that this may read, however large the database is: little beside what a disk can
/// do, and 360 GB a day.
pub const SCRUB_BYTES_PER_SECOND_MAX: u64 = 4 << 20;

/// The longest pause between two reads: a small database is read more often than once in that time.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Snapshots on their way to clients at once; more wait.
pub const SNAPSHOTS_SERVED_MAX: usize = 8;

/// Snapshots on their way to other members at once. Each holds the pages of one state of the
/// database until it has arrived.
pub const SNAPSHOTS_SENDING_MAX: usize = 8;

/// How long a simple token lives after its last use, unless `--auth-token-ttl` is given.
pub const TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(300);

/// Bytes of database pages in memory. Under a memory limit they are an eighth of it at most.
pub const PAGE_CACHE_BYTES: usize = 64 << 20;

/// The part of a memory limit that the member itself needs: log entries for followers that lag,
/// changes that are not committed, code, threads, buffers of connections.
pub const MEMORY_OWN_BYTES: usize = 128 << 20;

/// What clients' requests may use even where the index leaves less of the memory limit.
pub const MEMORY_BUDGET_BYTES_MIN: usize = 32 << 20;

/// What an idle member needs for itself. One large sort may use all that this leaves of the limit.
pub const MEMORY_OWN_BYTES_MIN: usize = 48 << 20;
