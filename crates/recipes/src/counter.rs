//! A counter that many processes can update atomically.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::stm::{Isolation, run};

/// A counter, stored as a decimal number in one key. A missing key counts as 0.
#[derive(Clone)]
pub struct Counter {
    session: Session,
    key: String,
}

impl Counter {
    /// Creates a handle for the counter that is stored in `key`.
    pub fn new(session: &Session, key: &str) -> Counter {
        Counter { session: session.clone(), key: key.to_owned() }
    }

    /// Adds `more` exactly once, and returns the new value.
    pub async fn add(&self, more: i64) -> Result<i64> {
        run(&self.session, Isolation::Serializable, |tx| async move {
            let now = number(&self.key, tx.get(&self.key).await?.as_deref())?;
            let sum = now.checked_add(more).ok_or_else(|| {
                Error::Invalid(format!("counter {:?}: {now} + {more} overflows i64", self.key))
            })?;
            tx.put(&self.key, sum.to_string());
            Ok(sum)
        })
        .await
    }

    /// Returns the current value of the counter.
    pub async fn get(&self) -> Result<i64> {
        Counter::read(self.session.client(), &self.key).await
    }

    /// Reads a counter without a session.
    pub async fn read(client: &Client, key: &str) -> Result<i64> {
        number(key, client.get(key).await?.as_deref())
    }
}

fn number(key: &str, value: Option<&[u8]>) -> Result<i64> {
    let Some(value) = value else { return Ok(0) };
    let text = String::from_utf8_lossy(value);
    text.parse().map_err(|_| {
        Error::Invalid(format!("counter {key:?} holds {text:?}, which is not an integer"))
    })
}
