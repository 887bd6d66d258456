//! Remembers since when each name server has been silent, so that a process waits for a dead server
//! once instead of in every lookup. Record types are tracked separately, because some servers drop
//! only AAAA or PTR queries.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hickory_proto::op::Query;
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;

use super::{Failure, Reply, Settings, server};

/// How long a lookup still waits for a server that has timed out, in case the server is back.
const WAIT_MIN: Duration = Duration::from_millis(300);

/// The table is cleared at this size, which only changes of `resolv.conf` can reach.
const ENTRIES_MAX: usize = 256;

type Table = BTreeMap<(SocketAddr, RecordType), SilentServer>;

static SILENT: Mutex<Table> = Mutex::new(BTreeMap::new());

struct SilentServer {
    /// The time of the first query since the last response.
    since: Instant,
    /// Alive while a query runs that its lookup cannot cancel.
    detached: Weak<()>,
}

/// Like [`server::ask`], and records whether the server responds. One query at a time outlives its
/// lookup, so that a slow server is not mistaken for a silent one.
pub(super) async fn ask(server: SocketAddr, query: Query, settings: Settings) -> Reply {
    let key = (server, query.query_type());
    let permit = record_query(&mut SILENT.lock(), key);
    let is_detached = permit.is_some();
    let exchange = Box::pin(async move {
        let result = server::ask(server, &query, &settings).await;
        if !matches!(result, Err(Failure::Timeout | Failure::Transport(_))) {
            SILENT.lock().remove(&key);
        }
        drop(permit);
        result
    });
    let result = if is_detached { tokio::spawn(exchange).await } else { Ok(exchange.await) };
    (Some(server), result.unwrap_or_else(|error| Err(Failure::Transport(error.to_string()))))
}

/// Returns the permit to detach the query, unless another query holds it.
fn record_query(silent: &mut Table, key: (SocketAddr, RecordType)) -> Option<Arc<()>> {
    if silent.len() >= ENTRIES_MAX {
        silent.clear();
    }
    let silence =
        silent.entry(key).or_insert(SilentServer { since: Instant::now(), detached: Weak::new() });
    let permit = (silence.detached.strong_count() == 0).then(Arc::default)?;
    silence.detached = Arc::downgrade(&permit);
    Some(permit)
}

/// How much of its `timeout` the server has left.
pub(super) fn time_left(server: SocketAddr, kind: RecordType, timeout: Duration) -> Duration {
    let silent = SILENT.lock().get(&(server, kind)).map(|silence| silence.since.elapsed());
    timeout.saturating_sub(silent.unwrap_or_default()).max(WAIT_MIN)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_full_table_of_silent_servers_starts_again() {
        let mut table = Table::new();
        let mut record =
            |port| record_query(&mut table, (([127, 0, 0, 1], port).into(), RecordType::A));
        let _running: Vec<_> = (0..ENTRIES_MAX as u16).map(&mut record).collect();
        assert_eq!([0, 0].map(record), [Some(Arc::default()), None]);
        assert_eq!(table.len(), 1);
    }
}
