//! The memory budget for client requests: reads, watchers and snapshots.
//!
//! ```text
//!  limit (--memory-limit, control group) − the member itself, cached pages, index = budget
//!   ├─ 2/8 selections: which rows an unfinished response has
//!   ├─ 2/8 buffers:    rows that were read and wait for their client
//!   ├─ 2/8 sorts:      working memory while a sort runs
//!   ├─ 1/8 snapshots
//!   └─ 1/8 watchers:   unsent events, their send buffers, and views kept for them
//! ```
//!
//! *Invariants.*
//! 1. Writes, leases and short reads never wait for a selection or a sort.
//! 2. A request acquires resources in this order: selection, then sort or buffer, then a pool
//!    thread. It never waits for a resource while it holds a later one.
//! 3. Every queue makes progress, so no wait needs a timeout. A sort finishes by itself, a buffer
//!    is reclaimed from a client that does not read, and a stalled response or snapshot is aborted.
//! 4. Without a memory limit, only buffers are bounded.
//!
//! *Absent.* The key index and the leases are not limited, because requests need them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::limits::{
    MEMORY_BUDGET_BYTES_MIN, MEMORY_OWN_BYTES, MEMORY_OWN_BYTES_MIN, PAGE_CACHE_BYTES,
};
use base::mapped::BlockCache;
use config::Config;
use grpc::Status;
use grpc::blocks::BLOCK_BYTES;
use node::requests::Code;
use parking_lot::Mutex;
use platform::cgroup;
use store::Shared;
use telemetry::metrics::{Counter, Gauge, Page};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::resources::periodic::Ticker;
use crate::settings::capacities::Capacities;

/// The number of bytes that one semaphore permit represents.
const UNIT_BYTES: usize = 1024;

/// The number of freed buffer blocks that are cached for reuse (8 MiB).
const SPARE_BLOCKS_MAX: usize = 512;

/// How often a waiting request checks whether the share has shrunk below the requested amount.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the cgroup's limit is read. It changes when a pod or a unit is resized.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);

/// The first and the longest pause between two attempts to reserve memory for a selection.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(250);

/// When no request waits for a buffer, a client may hold its buffer this many times longer.
pub(crate) const UNCONTENDED_HOLD_FACTOR: u32 = 10;

/// The memory limit of this process in bytes: the lower of `--memory-limit` and 90 % of the cgroup
/// limit. The margin matters because the kernel kills a process at the cgroup limit.
pub(crate) fn limit(config: &Config) -> Option<u64> {
    limit_with(config.memory_limit)
}

fn limit_with(flag_bytes: u64) -> Option<u64> {
    let given = Some(flag_bytes).filter(|bytes| *bytes > 0);
    let allowed = cgroup::memory_limit().map(|bytes| bytes / 10 * 9);
    [given, allowed].into_iter().flatten().min()
}

/// How many bytes of database pages to cache.
pub(crate) fn page_cache_bytes(limit: Option<u64>) -> usize {
    let most = limit.map_or(usize::MAX, |limit| usize::try_from(limit / 8).unwrap_or(usize::MAX));
    PAGE_CACHE_BYTES.min(most)
}

/// The purpose of a reservation. Each purpose has its own share of the budget and its own queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Selection,
    Buffer,
    Sort,
    Snapshot,
}

/// A memory reservation that is released on drop.
#[derive(Debug, Default)]
pub(crate) struct Reserved(Option<OwnedSemaphorePermit>);

impl Reserved {
    /// Releases the part of the reservation that exceeds `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if let Some(permit) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes.div_ceil(UNIT_BYTES))));
        }
    }
}

/// One purpose's share of the budget, and the queue of requests that wait for it.
#[derive(Debug)]
struct Share {
    free: Arc<Semaphore>,
    /// The total number of permits, whether in use or free.
    permits: Mutex<usize>,
    waiting: Gauge,
}

impl Share {
    fn new() -> Self {
        let free = Arc::new(Semaphore::new(0));
        Self { free, permits: Mutex::new(0), waiting: Gauge::default() }
    }

    /// Resizes the share. Permits in use cannot be revoked, so shrinking may take several calls.
    fn resize(&self, bytes: usize) {
        let wanted = (bytes / UNIT_BYTES).clamp(1, u32::MAX as usize);
        let mut permits = self.permits.lock();
        if wanted > *permits {
            self.free.add_permits(wanted - *permits);
            *permits = wanted;
        } else {
            *permits -= self.free.forget_permits(*permits - wanted);
        }
    }

    fn used_bytes(&self) -> usize {
        self.permits.lock().saturating_sub(self.free.available_permits()) * UNIT_BYTES
    }

    /// The number of permits for `bytes`. A huge request takes just over half of the share. That
    /// excludes other huge requests, but does not require all small requests to finish first.
    fn permits_for(&self, bytes: usize) -> u32 {
        let most = *self.permits.lock() / 2 + 1;
        u32::try_from(bytes.div_ceil(UNIT_BYTES).min(most)).unwrap_or(u32::MAX)
    }

    /// Waits in the queue for memory. If the share shrinks meanwhile, retries with fewer permits.
    async fn acquire(&self, bytes: usize) -> Reserved {
        loop {
            let asked = self.permits_for(bytes);
            let has_shrunk = async {
                while self.permits_for(bytes) >= asked {
                    tokio::time::sleep(RECHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                // The semaphore is never closed.
                permit = Arc::clone(&self.free).acquire_many_owned(asked) => {
                    return Reserved(permit.ok());
                }
                () = has_shrunk => {}
            }
        }
    }
}

/// The memory budget of a member.
pub(crate) struct Memory {
    /// The memory limit, or `usize::MAX` if there is none.
    limit_bytes: AtomicUsize,
    capacities: Capacities,
    store: Arc<Shared>,
    /// The shares, indexed by [`Purpose`].
    shares: [Share; 4],
    refused: Counter,
    /// Provides the memory for buffers. The general allocator would retain that memory after a
    /// burst of large reads.
    pub(crate) blocks: BlockCache,
}

impl Memory {
    /// Creates the budget for this memory limit.
    pub(crate) fn new(limit: Option<u64>, capacities: &Capacities, store: Arc<Shared>) -> Self {
        let memory = Self {
            limit_bytes: usize::MAX.into(),
            capacities: capacities.clone(),
            store,
            shares: std::array::from_fn(|_| Share::new()),
            refused: Counter::default(),
            blocks: BlockCache::new(BLOCK_BYTES, SPARE_BLOCKS_MAX),
        };
        memory.shares[Purpose::Buffer as usize].resize(capacities.buffer_bytes);
        memory.set_limit(limit);
        memory
    }

    /// Follows the cgroup's limit until the member stops. `flag_bytes` is `--memory-limit`.
    pub(crate) async fn follow_limit(self: Arc<Self>, flag_bytes: u64) {
        let mut ticker = Ticker::every(LIMIT_INTERVAL);
        while let Ok(limit) = grpc::blocking(move || limit_with(flag_bytes)).await {
            if self.set_limit(limit) {
                let bytes = limit.unwrap_or(0);
                logging::info("the memory limit has changed").field("limit-bytes", &bytes).emit();
            }
            // An installed database starts with the cache size that the member had at its start.
            self.store.view().database().resize_cache(page_cache_bytes(limit));
            ticker.tick().await;
        }
    }

    /// Sets the memory limit, and returns whether it has changed.
    fn set_limit(&self, limit: Option<u64>) -> bool {
        let bytes = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let has_changed = self.limit_bytes.swap(bytes, Ordering::Relaxed) != bytes;
        if has_changed {
            self.divide(self.budget_bytes());
        }
        has_changed
    }

    fn limit_bytes(&self) -> Option<usize> {
        Some(self.limit_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes < usize::MAX)
    }

    /// Whether the process has a memory limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.limit_bytes().is_some()
    }

    /// The share for a purpose, or `None` if that purpose is unlimited.
    fn share(&self, purpose: Purpose) -> Option<&Share> {
        (self.is_limited() || purpose == Purpose::Buffer).then(|| &self.shares[purpose as usize])
    }

    /// The memory that the limit leaves for clients if the member itself uses `own_bytes`.
    fn left_for_clients(&self, own_bytes: usize) -> usize {
        let Some(limit) = self.limit_bytes() else { return usize::MAX };
        let needed = own_bytes + page_cache_bytes(Some(limit as u64)) + self.store.index_bytes();
        limit.saturating_sub(needed).max(MEMORY_BUDGET_BYTES_MIN)
    }

    fn budget_bytes(&self) -> usize {
        self.left_for_clients(MEMORY_OWN_BYTES).min(self.capacities.budget_bytes_max)
    }

    /// Recomputes the shares, because the budget shrinks as the key index grows.
    fn resize(&self) {
        if self.is_limited() {
            self.divide(self.budget_bytes());
        }
    }

    fn divide(&self, budget_bytes: usize) {
        let eighth = budget_bytes / 8;
        self.store.hub().memory().set_limit(eighth);
        let [selections, buffers, sorts, snapshots] = &self.shares;
        selections.resize(2 * eighth);
        buffers.resize(self.capacities.buffer_bytes.min(2 * eighth));
        sorts.resize(2 * eighth);
        snapshots.resize(eighth);
    }

    /// The bytes that could be reserved now.
    pub(crate) fn free_bytes(&self, purpose: Purpose) -> usize {
        self.share(purpose).map_or(usize::MAX, |share| share.free.available_permits() * UNIT_BYTES)
    }

    /// Whether any request is waiting for memory for this purpose.
    pub(crate) fn is_awaited(&self, purpose: Purpose) -> bool {
        self.share(purpose).is_some_and(|share| share.waiting.get() > 0)
    }

    /// Whether a buffer that a client has held for this long must be reclaimed.
    pub(crate) fn is_buffer_overdue(&self, held: Duration) -> bool {
        let factor = if self.is_awaited(Purpose::Buffer) { 1 } else { UNCONTENDED_HOLD_FACTOR };
        held >= self.capacities.buffer_hold * factor
    }

    /// Reserves memory if it is available without waiting.
    pub(crate) fn try_reserve(&self, purpose: Purpose, bytes: usize) -> Option<Reserved> {
        let Some(share) = self.share(purpose) else { return Some(Reserved::default()) };
        self.resize();
        let permit = Arc::clone(&share.free).try_acquire_many_owned(share.permits_for(bytes));
        Some(Reserved(Some(permit.ok()?)))
    }

    /// Reserves optional memory, but only if half of the share stays free afterwards.
    pub(crate) fn try_reserve_spare(&self, purpose: Purpose, bytes: usize) -> Option<Reserved> {
        let half = self.share(purpose).map_or(0, |share| *share.permits.lock() * UNIT_BYTES / 2);
        let is_spare = self.free_bytes(purpose).saturating_sub(bytes) > half;
        is_spare.then(|| self.try_reserve(purpose, bytes))?
    }

    /// Waits for memory. Fails only if the amount would exceed the limit even on an idle member.
    pub(crate) async fn reserve(&self, purpose: Purpose, bytes: usize) -> Result<Reserved, Status> {
        if bytes > self.left_for_clients(MEMORY_OWN_BYTES_MIN) {
            return Err(self.refuse(&format!("a response that takes {bytes} bytes of memory")));
        }
        let Some(share) = self.share(purpose) else { return Ok(Reserved::default()) };
        if let Some(reserved) = self.try_reserve(purpose, bytes) {
            return Ok(reserved);
        }
        let _waiting = share.waiting.enter();
        // Selections are held for as long as slow clients take to read. In a FIFO queue, one large
        // request would block the smaller requests behind it. So a request joins the queue only
        // after it has been overtaken for too long.
        if purpose == Purpose::Selection
            && let Some(reserved) = self.retry_outside_queue(purpose, bytes).await
        {
            return Ok(reserved);
        }
        Ok(share.acquire(bytes).await)
    }

    /// Polls for memory without joining the queue, for as long as smaller selections may overtake
    /// one that is waiting.
    async fn retry_outside_queue(&self, purpose: Purpose, bytes: usize) -> Option<Reserved> {
        let (since, mut pause) = (Instant::now(), RETRY_PAUSE_MIN);
        while since.elapsed() < self.capacities.contended_stall_max {
            tokio::time::sleep(pause).await;
            if let Some(reserved) = self.try_reserve(purpose, bytes) {
                return Some(reserved);
            }
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
        None
    }

    /// Counts a request that was rejected for lack of memory, and returns its status.
    pub(crate) fn refuse(&self, what: &str) -> Status {
        self.refused.increment();
        let limit = self.limit_bytes().unwrap_or(usize::MAX);
        let text = format!("etcdserver: too little memory for {what}: the limit is {limit} bytes");
        Status::new(Code::ResourceExhausted, text)
    }

    /// Adds the budget to `/metrics`, if there is a limit.
    pub(crate) fn show(&self, page: &mut Page) {
        let Some(limit) = self.limit_bytes() else { return };
        self.resize();
        let used: usize = self.shares.iter().map(Share::used_bytes).sum();
        let used = used + self.store.hub().memory().bytes();
        let waiting: f64 = self.shares.iter().map(|share| share.waiting.get() as f64).sum();
        page.gauge("quorate_memory_limit_bytes", "The memory limit.", limit as f64);
        let help = "Bytes available for reads, watchers and snapshots under the memory limit.";
        page.gauge("quorate_memory_budget_bytes", help, self.budget_bytes() as f64);
        let help = "Bytes of the memory budget that are in use.";
        page.gauge("quorate_memory_budget_used_bytes", help, used as f64);
        page.gauge("quorate_memory_waiting_requests", "Reads that wait for memory.", waiting);
        let help = "Reads refused for lack of memory.";
        page.counter("quorate_memory_refused_total", help, &self.refused);
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tests::with_member;

    #[tokio::test]
    async fn the_budget_is_what_the_member_leaves_of_the_limit() {
        with_member(<_>::default(), async |api| {
            let of = |limit| Memory::new(Some(limit), &<_>::default(), Arc::clone(&api.store));
            assert_eq!(of(1 << 20).budget_bytes(), MEMORY_BUDGET_BYTES_MIN);
            let memory = of(1 << 30);
            let rest = (1 << 30) - PAGE_CACHE_BYTES - api.store.index_bytes();
            assert_eq!(memory.budget_bytes(), rest - MEMORY_OWN_BYTES);
            let largest = rest - MEMORY_OWN_BYTES_MIN;
            assert!(memory.reserve(Purpose::Sort, largest + 1).await.is_err());
            assert!(memory.reserve(Purpose::Sort, largest).await.is_ok());

            let lease = base::LeaseId(1);
            api.store.lessor().grant(lease, 600, api.core.now()).unwrap();
            api.store.lessor().attach(lease, &vec![b'k'; 1 << 20]);
            assert!(memory.budget_bytes() < rest - MEMORY_OWN_BYTES - (1 << 20));
        })
        .await;
    }

    #[tokio::test]
    async fn the_shares_follow_a_limit_that_appears_changes_and_disappears() {
        with_member(<_>::default(), async |api| {
            let memory = Memory::new(None, &<_>::default(), Arc::clone(&api.store));
            let free = || [Purpose::Sort, Purpose::Buffer].map(|it| memory.free_bytes(it));
            let unlimited = free();
            assert!(memory.set_limit(Some(1 << 30)) && !memory.set_limit(Some(1 << 30)));
            let (large, held) = (free(), memory.try_reserve(Purpose::Sort, 100 << 20).unwrap());
            memory.set_limit(Some(1 << 20));
            assert!(memory.try_reserve(Purpose::Sort, 1).is_none(), "more than the share is held");
            assert!(memory.reserve(Purpose::Sort, 100 << 20).await.is_err());
            drop(held);
            memory.resize();
            assert_eq!(free(), [MEMORY_BUDGET_BYTES_MIN / 4; 2]);
            memory.set_limit(Some(1 << 30));
            assert_eq!(free(), large);
            memory.set_limit(Some(1 << 20));
            memory.set_limit(None);
            assert_eq!(free(), unlimited);
        })
        .await;
    }
}
