//! Limits the number of open connections.
//!
//! A gate has its own permits. When they are all taken, it may borrow the unused permits of another
//! gate. A borrowed permit goes back to the lender when its connection closes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// The number of open connections of each remote host. The gate's permits bound its size.
type Hosts = Arc<Mutex<BTreeMap<IpAddr, usize>>>;

/// Limits the number of open connections of one kind. Clones share their permits.
#[derive(Debug, Clone)]
pub struct Gate {
    own: Arc<Semaphore>,
    lender: Option<Lender>,
    /// Counts the tasks in [`Self::enter`], each of which holds a receiver. No value is ever sent.
    waiters: watch::Sender<()>,
    hosts: Hosts,
}

/// Lends the unused permits of a [`Gate`] to other gates. Clones share their limit.
#[derive(Debug, Clone)]
pub struct Lender {
    permits: Arc<Semaphore>,
    /// Limits the number of permits that are lent at once.
    loans: Arc<Semaphore>,
    /// The waiters of the lending gate.
    waiters: watch::Sender<()>,
}

/// The permission for one connection, which is released when it is dropped.
#[derive(Debug)]
pub struct GatePermit {
    _permit: OwnedSemaphorePermit,
    loan: Option<OwnedSemaphorePermit>,
}

impl GatePermit {
    /// Whether the permit belongs to the gate's lender.
    pub fn is_borrowed(&self) -> bool {
        self.loan.is_some()
    }
}

/// Counts a connection for its remote host until it is dropped.
#[derive(Debug)]
pub struct HostCount {
    hosts: Hosts,
    host: IpAddr,
}

impl Drop for HostCount {
    fn drop(&mut self) {
        let mut hosts = self.hosts.lock();
        match hosts.get_mut(&self.host) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = hosts.remove(&self.host),
        }
    }
}

impl Gate {
    /// Creates a gate that admits `places` connections at a time.
    pub fn of(places: usize) -> Self {
        Self::borrowing(places, None)
    }

    /// Creates a gate with `places` permits of its own, which borrows further ones from `lender`.
    pub fn borrowing(places: usize, lender: Option<Lender>) -> Self {
        let (waiters, hosts) = (watch::Sender::new(()), Hosts::default());
        Self { own: semaphore(places), lender, waiters, hosts }
    }

    /// Notes the remote host of a connection that has a permit.
    pub fn count(&self, host: IpAddr) -> HostCount {
        *self.hosts.lock().entry(host).or_default() += 1;
        HostCount { hosts: Arc::clone(&self.hosts), host }
    }

    /// The host that has the most open connections, and their number.
    pub fn busiest_host(&self) -> Option<(IpAddr, usize)> {
        self.hosts.lock().iter().map(|(host, count)| (*host, *count)).max_by_key(|it| it.1)
    }

    /// Offers up to `max` of this gate's own permits to other gates.
    pub fn lend(&self, max: usize) -> Lender {
        Lender {
            permits: Arc::clone(&self.own),
            loans: semaphore(max),
            waiters: self.waiters.clone(),
        }
    }

    /// Whether the lending gate has run out of permits, and a task is waiting for one there.
    pub fn is_lender_waiting(&self) -> bool {
        self.lender.as_ref().is_some_and(|lender| {
            lender.permits.available_permits() == 0 && lender.waiters.receiver_count() > 0
        })
    }

    /// Takes a permit if one is free.
    pub fn try_enter(&self) -> Option<GatePermit> {
        if let Some(permit) = try_acquire(&self.own) {
            return Some(GatePermit { _permit: permit, loan: None });
        }
        let lender = self.lender.as_ref()?;
        let loan = try_acquire(&lender.loans)?;
        Some(GatePermit { _permit: try_acquire(&lender.permits)?, loan: Some(loan) })
    }

    /// How many permits are free, including those that can be borrowed.
    pub fn places(&self) -> usize {
        let borrowable = self.lender.as_ref().map_or(0, |lender| {
            lender.loans.available_permits().min(lender.permits.available_permits())
        });
        self.own.available_permits() + borrowable
    }

    /// Waits for a permit.
    pub async fn enter(&self) -> GatePermit {
        let _waiting = self.waiters.subscribe();
        let borrow = async {
            let lender = self.lender.as_ref()?;
            let loan = acquire(&lender.loans).await;
            Some(GatePermit { _permit: acquire(&lender.permits).await, loan: Some(loan) })
        };
        tokio::select! {
            biased;
            permit = acquire(&self.own) => GatePermit { _permit: permit, loan: None },
            Some(borrowed) = borrow => borrowed,
        }
    }
}

fn semaphore(permits: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)))
}

fn try_acquire(semaphore: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    Arc::clone(semaphore).try_acquire_owned().ok()
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("a gate never closes its semaphores")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(gate: &Gate) -> Vec<GatePermit> {
        std::iter::from_fn(|| gate.try_enter()).collect()
    }

    #[test]
    fn the_busiest_host_is_judged_by_its_open_connections() {
        let (gate, host) = (Gate::of(5), |last: u8| IpAddr::from([10, 0, 0, last]));
        let mut open = Vec::from([2, 2, 1, 1, 1].map(|last| gate.count(host(last))));
        assert_eq!(gate.busiest_host(), Some((host(1), 3)));
        open.truncate(3);
        assert_eq!(gate.busiest_host(), Some((host(2), 2)));
        open.clear();
        assert_eq!(gate.busiest_host(), None);
    }

    #[tokio::test]
    async fn a_gate_borrows_only_what_it_needs_up_to_the_limit() {
        let clients = Gate::of(10);
        let peers = Gate::borrowing(1, Some(clients.lend(7)));
        let _own = peers.enter().await;
        assert_eq!((clients.places(), peers.places()), (10, 7));
        let borrowed = fill(&peers);
        assert_eq!((borrowed.len(), clients.places(), peers.places()), (7, 3, 0));
        drop(borrowed);
        assert_eq!((clients.places(), peers.places()), (10, 7));
    }

    #[tokio::test]
    async fn a_waiting_connection_gets_the_first_permit_of_either_gate() {
        for released in 0..2 {
            let clients = Gate::of(1);
            let peers = Gate::borrowing(1, Some(clients.lend(1)));
            let mut held = [fill(&clients), fill(&peers)];
            let waiting = tokio::spawn(async move { peers.enter().await });
            tokio::task::yield_now().await;
            assert!(!waiting.is_finished());
            held[released].clear();
            let _permit = waiting.await.unwrap();
            assert_eq!(clients.places(), 0);
        }
    }

    #[tokio::test]
    async fn a_borrower_sees_when_the_lender_needs_its_permits() {
        let clients = Gate::of(1);
        let peers = Gate::borrowing(0, Some(clients.lend(1)));
        let permit = peers.enter().await;
        assert!(permit.is_borrowed() && !peers.is_lender_waiting());
        let client = tokio::spawn(async move { clients.enter().await });
        tokio::task::yield_now().await;
        assert!(peers.is_lender_waiting());
        drop(permit);
        let permit = client.await.unwrap();
        assert!(!permit.is_borrowed() && !peers.is_lender_waiting());
    }
}
