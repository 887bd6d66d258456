//! Takes elements from a queue so that each is completed exactly once, even if consumers crash.
//!
//! ```text
//!  NAME/17665…       a waiting element; `take` atomically replaces it with the two keys below
//!  __NAME/taken/…    the element, while a consumer works on it
//!  __NAME/held/…     the consumer's claim, which is deleted with the consumer's lease
//! ```
//!
//! An element with a `taken` key but no `held` key has lost its consumer, and is taken again first.
//!
//! *Invariants.* At every revision, an element is stored under exactly one key. Go consumers see
//! only the waiting elements, and take them in their usual way.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::{Event, KeyValue};
use rpc::events::is_deletion;

use crate::entry::{Entry, Token, now_nanos};
use crate::error::{Error, Result};
use crate::limits;
use crate::lock::write_held;
use crate::session::{Session, run_to_completion};
use crate::txn::{Committed, Condition, Txn, one, under};

/// The upper bound of a revision filter that accepts all elements.
const ANY_REVISION: i64 = 0;

/// How many times the transaction that takes an element names one of the queue's keys.
const CLAIM_KEYS: usize = 6;

/// The size of each such key beyond its prefix, with room for framing and for a longer user name.
const CLAIM_BYTES_PER_KEY: usize = 128;

/// The order in which elements leave a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// The oldest element comes first.
    Age,
    /// The element with the lowest key comes first.
    Key,
}

/// The consumers' side of a queue.
#[derive(Clone)]
pub(crate) struct Consumer {
    pub(crate) session: Session,
    /// The key prefix of waiting elements.
    pub(crate) prefix: String,
    taken: String,
    held: String,
    order: Order,
}

/// A queue element that this consumer has taken.
///
/// The element returns to the queue if it is dropped without a call to [`done`](Element::done), or
/// if the session ends.
#[must_use = "the element goes back to the queue when this is dropped"]
pub struct Element {
    value: Bytes,
    entry: Entry,
    taken: String,
}

/// An available element: its name under `taken/`, and its queue entry. The entry is `None` if the
/// element was taken before and its consumer has died.
type Found = (String, Option<KeyValue>);

impl Element {
    /// The value that the producer put into the queue.
    pub fn value(&self) -> &Bytes {
        &self.value
    }

    /// A fencing token that proves that this consumer still owns the element.
    pub fn token(&self) -> Token {
        self.entry.token()
    }

    /// Returns the element to the queue, and waits until others can take it.
    pub async fn give_back(self) -> Result<()> {
        self.entry.leave().await
    }

    /// Marks the element as processed and deletes it. [`Error::Lost`] means that the session has
    /// ended and another consumer will get the element.
    pub async fn done(self) -> Result<()> {
        self.done_with(Txn::new()).await.map(drop)
    }

    /// Like [`done`](Element::done), and atomically applies `txn`, which therefore takes effect
    /// exactly once per element. If a condition of `txn` fails, the element returns to the queue.
    pub async fn done_with(self, txn: Txn) -> Result<Committed> {
        run_to_completion(async move {
            let txn = txn.delete(&self.entry.token().key).delete(&self.taken);
            let done = write_held(&self.entry, txn).await?;
            if done.succeeded {
                self.entry.forget();
            }
            Ok(done)
        })
        .await
    }
}

impl Consumer {
    pub(crate) fn new(session: &Session, name: &str, order: Order) -> Consumer {
        Consumer {
            session: session.clone(),
            prefix: format!("{name}/"),
            taken: format!("__{name}/taken/"),
            held: format!("__{name}/held/"),
            order,
        }
    }

    /// Starts the transaction that puts `value` into the queue. Taking an element sends the value
    /// again with more keys, so the put of a large value is padded to at least that size. The
    /// cluster then refuses the put of an element that would otherwise block the queue.
    pub(crate) fn begin_put(&self, value: &[u8]) -> Txn {
        if value.len() < limits::LARGE_ELEMENT_BYTES {
            return Txn::new();
        }
        let padding = "-".repeat(CLAIM_KEYS * (self.taken.len() + CLAIM_BYTES_PER_KEY));
        Txn::new().when(Condition::absent(self.prefix.clone() + &padding))
    }

    /// Waits for an element, and takes it.
    pub(crate) async fn take(&self) -> Result<Element> {
        loop {
            match self.take_or_revision(ANY_REVISION).await? {
                Ok(element) => return Ok(element),
                Err(now) => self.session.unless_lost(self.wait_for_element(now + 1)).await?,
            }
        }
    }

    /// Takes an element if there is one.
    pub(crate) async fn try_take(&self) -> Result<Option<Element>> {
        self.try_take_up_to(ANY_REVISION).await
    }

    /// Takes an element, but no waiting element that was put after the revision `newest`.
    pub(crate) async fn try_take_up_to(&self, newest: i64) -> Result<Option<Element>> {
        Ok(self.take_or_revision(newest).await?.ok())
    }

    /// Takes an element, or returns the revision at which the queue was empty.
    async fn take_or_revision(&self, newest: i64) -> Result<std::result::Result<Element, i64>> {
        let mut width = 1;
        loop {
            let (mut found, now) = self.find(width, newest).await?;
            if found.is_empty() {
                return Ok(Err(now));
            }
            let drawn = usize::try_from(now_nanos()).unwrap_or(0) % found.len();
            if let Some(element) = self.claim(found.swap_remove(drawn)).await? {
                return Ok(Ok(element));
            }
            // Another consumer was faster. Pick among more elements to make conflicts rarer.
            width = (width * 2).min(limits::NEIGHBOURS_MAX);
        }
    }

    /// Returns up to `width` available elements in queue order, and the revision of the read.
    async fn find(&self, width: usize, newest: i64) -> Result<(Vec<Found>, i64)> {
        let keys_under = |prefix: &str| pb::RangeRequest {
            limit: limits::TAKEN_MAX,
            keys_only: true,
            ..under(prefix.as_bytes())
        };
        let target = match self.order {
            Order::Age => SortTarget::Mod,
            Order::Key => SortTarget::Key,
        };
        let first = pb::RangeRequest {
            limit: i64::try_from(width).unwrap_or(1),
            sort_order: SortOrder::Ascend as i32,
            sort_target: target as i32,
            max_mod_revision: newest,
            ..under(self.prefix.as_bytes())
        };
        let reads = [keys_under(&self.taken), keys_under(&self.held), first];
        let all = reads.into_iter().fold(Txn::new(), |txn, r| txn.then(Request::RequestRange(r)));
        let response = self.session.client().read(all).await?;
        let Ok([taken, held, first]) = <[Vec<KeyValue>; 3]>::try_from(response.found) else {
            return Err(Error::Refused("the response does not match the transaction".to_owned()));
        };
        let held: BTreeSet<&[u8]> = held.iter().map(|kv| &kv.key[self.held.len()..]).collect();
        let taken = taken.iter().map(|kv| &kv.key[self.taken.len()..]);
        let orphans = taken.filter(|name| !held.contains(name));
        let orphans = orphans.map(|name| (String::from_utf8_lossy(name).into_owned(), None));
        let waiting = first.into_iter().map(|kv| (self.name(&kv), Some(kv)));
        // In age order, abandoned elements always come before elements that were never taken.
        let mut found: Vec<Found> = orphans.chain(waiting).collect();
        if self.order == Order::Key {
            found.sort_by(|a, b| a.0.cmp(&b.0));
        }
        found.truncate(width);
        Ok((found, response.revision))
    }

    /// The name of an element under `taken/` and `held/`. Names sort in queue order, and include
    /// the revision because queue keys can be reused.
    fn name(&self, waiting: &KeyValue) -> String {
        let key = String::from_utf8_lossy(&waiting.key[self.prefix.len()..]).into_owned();
        match self.order {
            Order::Age => format!("{:016x}/{key}", waiting.mod_revision),
            Order::Key => format!("{key}/{:016x}", waiting.mod_revision),
        }
    }

    /// Takes an available element. Returns `None` if another consumer was faster.
    async fn claim(&self, (name, waiting): Found) -> Result<Option<Element>> {
        let taken = self.taken.clone() + &name;
        let (value, txn) = match waiting {
            None => {
                let (there, _) = self.session.client().first(one(&taken)).await?;
                let Some(there) = there else { return Ok(None) };
                let condition = Condition::changed_at(&there.key, there.mod_revision);
                (there.value, Txn::new().when(condition))
            }
            Some(kv) => {
                let txn = Txn::new().when(Condition::changed_at(&kv.key, kv.mod_revision));
                let txn = txn.delete(&kv.key).put(&taken, &kv.value);
                (kv.value, txn)
            }
        };
        let held = self.held.clone() + &name;
        // Another task of this session is already taking this element, so look for another element.
        let Some(held) = self.session.try_name(held.as_bytes()) else { return Ok(None) };
        let entry = Entry::create(held, b"", txn).await?;
        Ok(entry.map(|entry| Element { value, entry, taken }))
    }

    /// Waits until an element is put into the queue, or loses its consumer.
    pub(crate) async fn wait_for_element(&self, from: i64) -> Result<()> {
        let client = self.session.client();
        let mut waiting = client.watch(under(self.prefix.as_bytes()), from);
        let own = &self.held[..self.held.len() - "held/".len()];
        let mut taken = client.watch(under(own.as_bytes()), from);
        loop {
            let update = tokio::select! {
                update = waiting.next() => update,
                update = taken.next() => update,
            };
            match update.map_err(Error::from) {
                Ok(Some(response)) if !self.adds_element(&response.events) => {}
                // Keep waiting: no element can be taken while the cluster is unavailable.
                Err(Error::Unavailable(_)) => {}
                update => return update.map(drop),
            }
        }
    }

    fn adds_element(&self, events: &[Event]) -> bool {
        let under = |prefix: &str, deleted: bool| -> BTreeSet<Vec<u8>> {
            let keys = events.iter().filter(|event| is_deletion(event) == deleted);
            let keys =
                keys.filter_map(|event| event.kv.as_ref()?.key.strip_prefix(prefix.as_bytes()));
            keys.map(<[u8]>::to_vec).collect()
        };
        let done = under(&self.taken, true);
        !under(&self.prefix, false).is_empty()
            || under(&self.held, true).iter().any(|name| !done.contains(name))
    }
}
