//! Starts background tasks.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// A task whose type is erased.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Like `tokio::spawn`, which compiles about 150 functions anew for each type of future.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(work))
}

fn spawn_boxed(work: Work) -> JoinHandle<()> {
    tokio::spawn(work)
}
