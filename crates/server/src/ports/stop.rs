//! The order in which a member stops.
//!
//! Open-ended streams, such as watches and keepalives, end last. A client with a single endpoint
//! cannot reconnect before the member has restarted, so its leases would expire while another
//! client delays the exit. For the same reason, and as in etcd, gRPC connections without TLS accept
//! new calls until the HTTP/1 requests have finished.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::requests::api::Api;
use crate::state::core::Phase;

/// How long a stop waits for the TLS handshake of a new connection, and then for its first bytes.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long gRPC clients get to move to another member when a stalled HTTP/1 request has delayed
/// their GOAWAY. This time is taken from the end of the grace period.
const MOVE_TIME: Duration = Duration::from_millis(500);

/// How long streams may take to finish by themselves.
const WIND_DOWN_MAX: Duration = Duration::from_secs(1);

/// How long streams may take to finish if other requests have used up the grace period.
const LATE_WIND_DOWN_MAX: Duration = Duration::from_millis(250);

/// The last part of the grace period of a stop, in which lock waiters get their error.
const ABORT_TIME: Duration = Duration::from_millis(250);

/// How long a stop then waits for the keys of these waiters to be deleted. They block the lock.
const KEY_REMOVAL_MAX: Duration = Duration::from_secs(3);

/// What each client connection holds, so that a stop can wait for it. Nothing is sent on these
/// channels; each closes when its last sender is dropped.
#[derive(Clone)]
pub(crate) struct ConnectionGuards {
    /// Held until the connection has only open-ended streams left.
    pub(crate) busy: mpsc::Sender<()>,
    /// Held like `busy`, but only while the connection may be HTTP/1 without TLS.
    pub(crate) http1: mpsc::Sender<()>,
    /// Held until the connection has closed.
    pub(crate) open: mpsc::Sender<()>,
}

/// The receiving side of [`ConnectionGuards`].
pub(crate) struct Connections {
    http1_drained: mpsc::Receiver<()>,
    all_drained: mpsc::Receiver<()>,
    all_closed: mpsc::Receiver<()>,
}

pub(crate) fn track_connections() -> (ConnectionGuards, Connections) {
    let (busy, all_drained) = mpsc::channel(1);
    let (open, all_closed) = mpsc::channel(1);
    let (http1, http1_drained) = mpsc::channel(1);
    (ConnectionGuards { busy, http1, open }, Connections { http1_drained, all_drained, all_closed })
}

impl Connections {
    /// Makes the stop skip all waits for clients.
    pub(crate) fn abandon(&mut self) {
        self.http1_drained.close();
        self.all_drained.close();
        self.all_closed.close();
    }
}

/// Completes when a stop no longer waits for a connection that has not begun a request.
pub(crate) async fn opening_deadline(mut phase: watch::Receiver<Phase>) {
    Phase::Stopping.reached(&mut phase).await;
    tokio::time::sleep(OPENING_WAIT_MAX).await;
}

/// Stops serving clients, and closes the member's files. The peers are served until `released` has
/// completed too.
pub(crate) async fn run(
    phase: &watch::Sender<Phase>,
    connections: Connections,
    api: &Api,
    released: impl Future<Output = ()>,
) {
    tokio::join!(close_clients(phase, connections, api), released);
    if let Some(lasting) = api.auth.lasting() {
        lasting.save(&api.core, true).await;
    }
    api.member.stop().await;
}

/// Transfers leadership, waits for open requests, and ends streams.
async fn close_clients(phase: &watch::Sender<Phase>, connections: Connections, api: &Api) {
    let Connections { mut http1_drained, mut all_drained, mut all_closed } = connections;
    let member = &api.member;

    phase.send_replace(Phase::Closing);
    // Open requests get the same grace period as in etcd, which includes the later phases.
    let drain_max = member.request_timeout().saturating_sub(LATE_WIND_DOWN_MAX + ABORT_TIME);
    let drain = async {
        // A load balancer needs seconds to notice the closed port. A client that reconnected sooner
        // would be sent here again, and could lose its leases. A single member has no alternative.
        if api.store.members().len() > 1 {
            tokio::select! {
                _ = timeout(drain_max, api.keepalive_streams.closed()) => {}
                () = member.removed() => {}
                _ = all_closed.recv() => {}
            }
        }
        phase.send_replace(Phase::Stopping);
        let until = Instant::now() + drain_max;
        let _stalled = timeout_at(until - MOVE_TIME, http1_drained.recv()).await;
        phase.send_replace(Phase::Draining);
        timeout_at(until, all_drained.recv()).await
    };
    // Transfer leadership concurrently, so that the cluster need not wait for this member's
    // clients.
    let (drained, ()) = tokio::join!(drain, member.hand_over());

    phase.send_replace(Phase::WindingDown);
    let wind_down_max = if drained.is_ok() { WIND_DOWN_MAX } else { LATE_WIND_DOWN_MAX };
    let _still_open = timeout(wind_down_max, all_closed.recv()).await;

    phase.send_replace(Phase::Aborting);
    if timeout(ABORT_TIME, all_closed.recv()).await.is_err() {
        logging::warn("closing client connections whose requests did not finish in time").emit();
    }
    if timeout(KEY_REMOVAL_MAX, api.guarded_keys.closed()).await.is_err() {
        logging::warn("the keys of some lock waiters remain until their leases expire").emit();
    }
}
