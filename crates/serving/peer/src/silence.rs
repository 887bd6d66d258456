//! Decides whether a stream that delivers nothing is dead, or only delayed.
//!
//! During a partition, TCP keeps a stream's messages and delivers them afterwards. Closing the
//! stream would lose them, including forwarded writes, and a new stream would be just as silent.
//!
//! *Invariants.*
//! 1. A silent stream counts as dead only after its member has responded on a new connection.
//! 2. The append stream is replaced after the other streams. An append makes this member send its
//!    waiting writes, which must not go into a dead stream.
//!
//! *Contract.* None; etcd closes a silent stream by a timeout alone, or never. See decision 076.

use std::pin::pin;
use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::call::Call;
use crate::limits;
use crate::probing;
use crate::read_timer::ReadTimer;
use crate::status::Link;
use crate::writer::StreamKind;

/// Waits for `read`, the next read from a stream. Returns `None` if the stream is dead. After the
/// read timeout, the member is marked as unreachable.
pub(crate) async fn unless_dead<T>(
    link: &Link,
    kind: StreamKind,
    timer: &mut ReadTimer,
    read: impl Future<Output = T>,
) -> Option<T> {
    let mut read = pin!(read);
    while let Some(end) = timer.next_wait_end() {
        let result = timeout_at(end, &mut read).await.ok();
        timer.wait_ended(result.is_some(), Instant::now());
        if result.is_some() {
            return result;
        }
    }
    link.deactivate("read", kind.name(), "i/o timeout");
    let set_silent = |is_silent| {
        if kind == StreamKind::Message {
            link.is_silent.store(is_silent, Ordering::Release);
        }
    };
    set_silent(true);
    tokio::select! {
        biased;
        result = read => {
            *timer = ReadTimer::start(link.core.timeouts.read(), Instant::now());
            set_silent(false);
            Some(result)
        }
        // Box this rare path, so that it does not enlarge the future of every read.
        () = Box::pin(wait_until_overdue(link, kind)) => None,
    }
}

/// Waits until the member is reachable, and a working stream would have delivered data.
async fn wait_until_overdue(link: &Link, kind: StreamKind) {
    sleep(limits::SILENT_STREAM_PROBE_DELAY).await;
    loop {
        let begun = Instant::now();
        if responds(link).await {
            break;
        }
        sleep_until(begun + limits::DIAL_INTERVAL).await;
    }
    sleep(limits::SILENT_STREAM_GRACE).await;
    while kind == StreamKind::App && link.is_silent.load(Ordering::Acquire) {
        sleep(limits::QUICK_DIAL_INTERVAL).await;
    }
}

/// Whether the member responds on a new connection. Dialing a stream would show that too, but the
/// member would move its messages to that stream even if its response never arrives.
async fn responds(link: &Link) -> bool {
    let probe = |url| async move {
        let mut connection = link.core.caller.connect(&url).await.map_err(drop)?;
        let request = Call::get(probing::PATH).into();
        let response = connection.request(request, limits::ERROR_BODY_BYTES_MAX);
        let response = timeout(link.core.timeouts.read(), response).await.map_err(drop)?;
        probing::read(&response.map_err(drop)?).map_err(drop)
    };
    link.with_url((), probe).await.is_ok()
}
