//! A configuration value that is updated whenever its key changes.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::follow::{Follower, KeyValue, News, value_of};
use crate::limits;

/// The newest valid value of a key, parsed into the application's type.
pub struct Config<T> {
    known: watch::Receiver<Known<T>>,
}

struct Known<T> {
    value: Arc<T>,
    fault: Option<String>,
}

impl<T> Clone for Config<T> {
    fn clone(&self) -> Config<T> {
        Config { known: self.known.clone() }
    }
}

impl<T: Send + Sync + 'static> Config<T> {
    /// Reads a key, and keeps watching it until the last clone of the `Config` is dropped.
    ///
    /// `parse` receives the value, or `None` if the key does not exist, and returns a one-line
    /// error for an invalid value. An invalid update is ignored, and [`fault`](Config::fault)
    /// reports why.
    pub async fn follow(
        client: &Client,
        key: &str,
        parse: impl Fn(Option<&[u8]>) -> std::result::Result<T, String> + Send + 'static,
    ) -> Result<Config<T>> {
        let mut follower = Follower::key(client, key);
        let first = last_value(follower.next().await?);
        let value = parse(first.as_ref().map(|kv| &kv.value[..]));
        let value = value.map_err(|fault| Error::Invalid(format!("key {key:?}: {fault}")))?;
        let (sender, known) = watch::channel(Known { value: Arc::new(value), fault: None });
        let key = key.to_owned();
        tokio::spawn(async move {
            loop {
                let news = tokio::select! {
                    news = follower.next() => news,
                    () = sender.closed() => return,
                };
                let parsed = match news {
                    Ok(news) => parse(last_value(news).as_ref().map(|kv| &kv.value[..])),
                    Err(error) => {
                        sleep(limits::REFUSED_PAUSE).await;
                        Err(error.to_string())
                    }
                };
                sender.send_modify(|known| match parsed {
                    Ok(value) => *known = Known { value: Arc::new(value), fault: None },
                    Err(fault) => known.fault = Some(format!("key {key:?}: {fault}")),
                });
            }
        });
        Ok(Config { known })
    }

    /// Returns the newest valid value.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.known.borrow().value)
    }

    /// Returns the reason if the latest value is invalid or cannot be read.
    pub fn fault(&self) -> Option<String> {
        self.known.borrow().fault.clone()
    }

    /// Waits until the value or the fault changes.
    pub async fn changed(&mut self) {
        // The watching task stops only when the runtime shuts down.
        if self.known.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn last_value(news: News) -> Option<KeyValue> {
    match news {
        News::State(kvs) => kvs.into_iter().next(),
        News::Changes(events) => events.last().and_then(value_of).cloned(),
    }
}
