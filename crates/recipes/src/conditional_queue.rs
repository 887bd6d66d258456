//! A queue that holds its elements back until a condition is true.
//!
//! ```text
//!  NAME/17665…       a waiting element, as in a plain queue
//!  __NAME/released   written at each release; the elements that are older than it can be taken
//! ```
//!
//! *Invariants.* A release is one write, which the cluster applies only while the condition is
//! true. It is never undone, so consumers that crash or start later get the same elements.

use proto::etcdserverpb as pb;

use crate::consumer::Element;
use crate::entry::retry_while_alive;
use crate::error::{Error, Result};
use crate::queue::Queue;
use crate::session::Session;
use crate::txn::{Condition, Txn, one, under};

/// The condition under which a [`ConditionalQueue`] releases the elements that it holds back.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Release {
    /// At least this many elements are held back.
    Count(usize),
    /// This key does not exist. A task that must finish first keeps the key while it runs.
    Absent(String),
    /// This key exists. Writing the key is the start signal.
    Signal(String),
}

/// A first-in, first-out queue whose elements can be taken only after they have been released.
///
/// A consumer that finds no released element checks the condition, and if it is true, releases all
/// elements that are in the queue at that moment. Later elements wait for the next release.
#[derive(Clone)]
pub struct ConditionalQueue {
    session: Session,
    queue: Queue,
    /// The key whose mod revision is the revision of the last release.
    released: String,
    condition: Release,
}

impl ConditionalQueue {
    /// Creates a handle for the queue with this name. All consumers of a queue should use the same
    /// condition. Fails for a count of 0, an empty key, or a key that would count as an element.
    pub fn new(session: &Session, name: &str, condition: Release) -> Result<ConditionalQueue> {
        let prefix = format!("{name}/");
        let invalid = |text: String| Err(Error::Invalid(text));
        match &condition {
            Release::Count(0) => invalid("the count of a queue must be at least 1".to_owned()),
            Release::Absent(key) | Release::Signal(key)
                if key.is_empty() || key.starts_with(&prefix) =>
            {
                invalid(format!("the condition needs a key outside {prefix:?}, but has {key:?}"))
            }
            _ => Ok(ConditionalQueue {
                session: session.clone(),
                queue: Queue::new(session, name),
                released: format!("__{name}/released"),
                condition,
            }),
        }
    }

    /// Appends an element to the queue, exactly once.
    pub async fn put(&self, value: impl AsRef<[u8]>) -> Result<()> {
        self.queue.put(value).await
    }

    /// Releases the elements that are in the queue now, whether or not the condition is true. This
    /// delivers a last batch that is smaller than the count, for example.
    pub async fn release(&self) -> Result<()> {
        self.session.write(Txn::new().put(&self.released, "")).await.map(drop)
    }

    /// Takes the first released element, waiting while there is none.
    pub async fn take(&self) -> Result<Element> {
        loop {
            match self.take_or_revision().await? {
                Ok(element) => return Ok(element),
                Err(now) => {
                    retry_while_alive(&self.session, || self.wait_for_change(now + 1)).await?;
                }
            }
        }
    }

    /// Takes the first released element, if there is one.
    pub async fn try_take(&self) -> Result<Option<Element>> {
        Ok(self.take_or_revision().await?.ok())
    }

    /// Takes an element, or returns a revision after which a change may make one available.
    async fn take_or_revision(&self) -> Result<std::result::Result<Element, i64>> {
        loop {
            let (released, now) = self.session.client().first(one(&self.released)).await?;
            let released_at = released.map_or(0, |kv| kv.mod_revision);
            if released_at > 0
                && let Some(element) = self.queue.consumer.try_take_up_to(released_at).await?
            {
                return Ok(Ok(element));
            }
            let Some(release) = self.due_release(released_at).await? else { return Ok(Err(now)) };
            // If the write is refused, the condition has changed or another consumer was faster.
            self.session.write(release).await?;
        }
    }

    /// Returns the transaction for the next release, if elements are held back and the condition is
    /// true. `released_at` is the revision of the last release.
    async fn due_release(&self, released_at: i64) -> Result<Option<Txn>> {
        let client = self.session.client();
        let needed = if let Release::Count(count) = self.condition { count } else { 1 };
        let held_back = pb::RangeRequest {
            limit: i64::try_from(needed).unwrap_or(i64::MAX),
            min_mod_revision: released_at + 1,
            keys_only: true,
            ..under(self.queue.consumer.prefix.as_bytes())
        };
        if client.range(&held_back).await?.kvs.len() < needed {
            return Ok(None);
        }
        let release = Txn::new()
            .when(Condition::changed_at(&self.released, released_at))
            .put(&self.released, "");
        let Some(key) = self.condition_key() else { return Ok(Some(release)) };
        let created_at = client.first(one(key)).await?.0.map_or(0, |kv| kv.create_revision);
        let is_true = (created_at > 0) == matches!(self.condition, Release::Signal(_));
        Ok(is_true.then(|| release.when(Condition::created_at(key, created_at))))
    }

    fn condition_key(&self) -> Option<&str> {
        match &self.condition {
            Release::Count(_) => None,
            Release::Absent(key) | Release::Signal(key) => Some(key),
        }
    }

    /// Waits for a new or abandoned element, a release, or a change of the condition's key.
    async fn wait_for_change(&self, from: i64) -> Result<()> {
        let change_of = async |key: Option<&str>| match key {
            Some(key) => Ok(self.session.client().watch(one(key), from).next().await.map(drop)?),
            None => std::future::pending().await,
        };
        tokio::select! {
            added = self.queue.consumer.wait_for_element(from) => added,
            released = change_of(Some(&self.released)) => released,
            changed = change_of(self.condition_key()) => changed,
        }
    }
}
