//! Work queues with many producers and many consumers.
//!
//! *Contract.* `client/v3/experimental/recipes/{queue,priority_queue,key}.go` of etcd v3.7: waiting
//! elements have the same keys. In Go, an element is lost if its consumer crashes. Here a consumer
//! first takes an [`Element`] and later marks it as done.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::consumer::{Consumer, Element, Order};
use crate::entry::now_nanos;
use crate::error::{Error, Result};
use crate::limits;
use crate::session::Session;
use crate::txn::{Condition, under};

/// A first-in, first-out queue.
#[derive(Clone)]
pub struct Queue {
    pub(crate) consumer: Consumer,
}

/// A queue that returns the lowest priority number first, and equal priorities oldest first.
#[derive(Clone)]
pub struct PriorityQueue {
    consumer: Consumer,
}

impl Queue {
    /// Creates a handle for the queue with this name.
    pub fn new(session: &Session, name: &str) -> Queue {
        Queue { consumer: Consumer::new(session, name, Order::Age) }
    }

    /// Appends an element to the queue, exactly once.
    pub async fn put(&self, value: impl AsRef<[u8]>) -> Result<()> {
        loop {
            let key = format!("{}{}", self.consumer.prefix, now_nanos());
            let txn = self.consumer.begin_put(value.as_ref());
            let txn = txn.when(Condition::absent(&key)).put(&key, &value);
            // Retry if another process used the same timestamp.
            if self.consumer.session.write(txn).await?.succeeded {
                return Ok(());
            }
        }
    }

    /// Takes the first element, waiting while the queue is empty.
    pub async fn take(&self) -> Result<Element> {
        self.consumer.take().await
    }

    /// Takes the first element, if there is one.
    pub async fn try_take(&self) -> Result<Option<Element>> {
        self.consumer.try_take().await
    }
}

impl PriorityQueue {
    /// Creates a handle for the queue with this name.
    pub fn new(session: &Session, name: &str) -> PriorityQueue {
        PriorityQueue { consumer: Consumer::new(session, name, Order::Key) }
    }

    /// Adds an element exactly once. It goes behind all elements with an equal or lower `priority`.
    pub async fn put(&self, value: impl AsRef<[u8]>, priority: u16) -> Result<()> {
        let prefix = format!("{}{priority:05}", self.consumer.prefix);
        // Every put writes this key, so that concurrent puts cannot get the same sequence number.
        let last_put = format!("__{prefix}");
        for _ in 0..limits::CONFLICTS_MAX {
            let last = pb::RangeRequest {
                sort_order: SortOrder::Descend as i32,
                sort_target: SortTarget::Key as i32,
                keys_only: true,
                ..under(prefix.as_bytes())
            };
            let (last, now) = self.consumer.session.client().first(last).await?;
            let number = last.map_or(Ok(0), |kv| next_number(&kv.key))?;
            let txn = self
                .consumer
                .begin_put(value.as_ref())
                .when(Condition::unchanged_since(&last_put, now + 1))
                .put(&last_put, "")
                .put(format!("{prefix}/{number:016}"), &value);
            if self.consumer.session.write(txn).await?.succeeded {
                return Ok(());
            }
        }
        Err(Error::Conflicts(limits::CONFLICTS_MAX))
    }

    /// Takes the first element, waiting while the queue is empty.
    pub async fn take(&self) -> Result<Element> {
        self.consumer.take().await
    }

    /// Takes the first element, if there is one.
    pub async fn try_take(&self) -> Result<Option<Element>> {
        self.consumer.try_take().await
    }
}

fn next_number(key: &[u8]) -> Result<u64> {
    let key = String::from_utf8_lossy(key);
    let number = key.rsplit('/').next().and_then(|number| number.parse::<u64>().ok());
    let next = number.and_then(|number| number.checked_add(1));
    next.ok_or_else(|| {
        Error::Invalid(format!("key {key:?} is in a priority queue, but has no sequence number"))
    })
}
