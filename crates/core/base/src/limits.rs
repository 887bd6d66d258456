//! Limits that no flag configures. Each name includes its unit, and each comment gives the reason
//! for the limit.

use std::time::Duration;

/// The maximum number of committed entries waiting to be applied. Beyond it, new proposals are
/// rejected with `too many requests` (etcd v3.7, `server/etcdserver/v3_server.go`).
pub const APPLY_BACKLOG_MAX: u64 = 5_000;

/// The number of bytes by which a gRPC message may exceed `--max-request-bytes`, to allow for
/// framing and the fields around the value (etcd v3.7, `server/etcdserver/api/v3rpc/grpc.go`).
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The space quota that applies when `--quota-backend-bytes` is 0.
pub const QUOTA_DEFAULT_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// The major and minor version of the oldest etcd that can share a cluster with Quorate. Older
/// releases crash on its log entries.
pub const PEER_VERSION_MIN: (u64, u64) = (3, 5);

/// The maximum TTL of a lease, in seconds.
pub const LEASE_TTL_MAX_SECONDS: i64 = 9_000_000_000;

/// The longest time that a database change waits to be committed to disk.
pub const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// The number of uncommitted database changes that triggers an immediate commit.
pub const COMMIT_CHANGES_MAX: usize = 10_000;

/// The maximum number of expired leases that one expiry scan selects for revocation.
pub const LEASE_EXPIRE_BATCH_MAX: usize = 100;

/// The maximum nesting depth of transactions. A deeper request is rejected before it is decoded.
/// The limit is above the default of `--max-txn-ops`, so that ordinary rejections still carry
/// etcd's error text.
pub const TXN_DEPTH_MAX: usize = 512;

/// The time in which the background scrub reads the entire database to find corrupt pages.
pub const SCRUB_PASS: Duration = Duration::from_secs(24 * 60 * 60);

/// The maximum read rate of the background scrub, regardless of the database size. It is a small
/// fraction of a disk's throughput, and covers 360 GB a day.
pub const SCRUB_BYTES_PER_SECOND_MAX: u64 = 4 << 20;

/// The longest pause between two reads of the background scrub. A small database is therefore
/// scrubbed more often than once per [`SCRUB_PASS`].
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The maximum number of snapshots streamed to clients concurrently. Further requests wait.
pub const SNAPSHOTS_SERVED_MAX: usize = 8;

/// The maximum number of snapshots sent to other members concurrently. Each snapshot pins the pages
/// of one database state until its transfer completes.
pub const SNAPSHOTS_SENDING_MAX: usize = 8;

/// The TTL of a simple auth token after its last use, unless `--auth-token-ttl` overrides it.
pub const TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(300);

/// The size of the database page cache. With a memory limit, the cache takes at most an eighth of
/// that limit.
pub const PAGE_CACHE_BYTES: usize = 64 << 20;

/// The part of the memory limit that is reserved for the member itself: log entries for slow
/// followers, uncommitted changes, code, threads and connection buffers.
pub const MEMORY_OWN_BYTES: usize = 128 << 20;

/// The minimum memory budget for client requests. It applies even if the key index leaves less than
/// this below the memory limit.
pub const MEMORY_BUDGET_BYTES_MIN: usize = 32 << 20;

/// The memory that an idle member needs. A single large sort may use the rest of the memory limit.
pub const MEMORY_OWN_BYTES_MIN: usize = 48 << 20;

/// The timeout for connecting to another member is the election timeout plus this, as in etcd.
pub const PEER_DIAL_TIMEOUT_EXTRA: Duration = Duration::from_secs(1);
