//! Serves `/metrics` so that slow or numerous scrapers cannot slow the member down.
//!
//! *Invariants.*
//! 1. Every response is rendered after its request arrived, so it is never stale.
//! 2. At most one response of each encoding is rendered at a time, on the blocking pool, and all
//!    requests that arrived before rendering began share it. Many scrapers therefore barely affect
//!    writes. (Without sharing, 5,000 concurrent scrapes raised the p99 write latency to 1.5 s.)
//! 3. At most [`TEXTS_MAX`] responses are held for stalled readers. A new response evicts the
//!    oldest one, which closes the connections of its readers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use grpc::plain::gzip::compress;
use grpc::text::{Shared, Text};
use parking_lot::Mutex;

use super::{Counter, Scraped, families};

/// The maximum number of rendered responses that are held for scrapers still reading them.
const TEXTS_MAX: usize = 16;

/// The rendered responses that scrapers are still reading, oldest first.
type Reading = Mutex<VecDeque<Weak<Shared>>>;

/// The sequence number and the body of a response. The rendering thread holds this lock, rather
/// than the request, because the request may be canceled.
type Newest = tokio::sync::Mutex<(u64, Arc<Shared>)>;

/// The shared state and the counters of `/metrics` requests.
#[derive(Debug, Default)]
pub(super) struct Scrapes {
    begun: AtomicU64,
    /// The newest response that is plain, and the newest that is compressed.
    newest: [Arc<Newest>; 2],
    read: Arc<Reading>,
    pub answered: Counter,
    /// The number of requests rejected because the process is shutting down.
    pub refused: Counter,
    open: Arc<()>,
}

impl Scrapes {
    /// Returns the number of `/metrics` requests in progress.
    pub(super) fn open(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    /// Returns a response whose rendering began after this call, or `None` during shutdown.
    async fn text(
        &self,
        is_compressed: bool,
        render: impl FnOnce() -> String + Send + 'static,
    ) -> Option<Text> {
        let _asking = Arc::clone(&self.open);
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut newest = Arc::clone(&self.newest[usize::from(is_compressed)]).lock_owned().await;
        let shared = if newest.0 <= begun_before {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            let read = Arc::clone(&self.read);
            let work = move || {
                let text = render();
                let body = if is_compressed { compress(text.as_bytes()) } else { text.into() };
                let shared = hold(&read, body);
                *newest = (number, Arc::clone(&shared));
                shared
            };
            let made = tokio::task::spawn_blocking(work).await;
            made.inspect_err(|_| self.refused.increment()).ok()?
        } else {
            Arc::clone(&newest.1)
        };
        self.answered.increment();
        Some(Text::new(shared))
    }
}

/// Stores a rendered response for its readers, and evicts the oldest response if there are too
/// many.
fn hold(read: &Reading, body: Bytes) -> Arc<Shared> {
    let shared = Arc::new(Mutex::new(body));
    let mut read = read.lock();
    read.retain(|text| text.strong_count() > 0);
    while read.len() >= TEXTS_MAX {
        if let Some(oldest) = read.pop_front().and_then(|text| text.upgrade()) {
            *oldest.lock() = Bytes::new();
        }
    }
    read.push_back(Arc::downgrade(&shared));
    shared
}

/// Returns the response body for `/metrics`, or `None` during shutdown.
pub async fn scrape(scraped: &Arc<Scraped>, is_compressed: bool) -> Option<Text> {
    let source = Arc::clone(scraped);
    scraped.metrics.scrapes.text(is_compressed, move || families::render(&source)).await
}

#[cfg(test)]
mod tests {
    use grpc::text::PIECE_BYTES;

    use super::*;

    fn read(text: &mut Text) -> Vec<usize> {
        std::iter::from_fn(|| text.next_piece()).map(|piece| piece.len()).collect()
    }

    #[tokio::test]
    async fn a_response_is_read_in_chunks() {
        let scrapes = Scrapes::default();
        let mut text = scrapes.text(false, || "x".repeat(2 * PIECE_BYTES + 1)).await.unwrap();
        assert_eq!(text.left(), 2 * PIECE_BYTES + 1);
        assert_eq!(read(&mut text), [PIECE_BYTES, PIECE_BYTES, 1]);
        assert_eq!(text.left(), 0);
    }

    #[tokio::test]
    async fn scrapers_that_hang_hold_a_bounded_number_of_texts() {
        let scrapes = Scrapes::default();
        let mut texts = Vec::new();
        for _ in 0..3 * TEXTS_MAX {
            texts.push(scrapes.text(false, || "text".to_owned()).await.unwrap());
        }
        let readable = texts.iter_mut().map(read).filter(|pieces| !pieces.is_empty()).count();
        assert_eq!(readable, TEXTS_MAX);
    }

    #[tokio::test]
    async fn a_canceled_scrape_does_not_allow_concurrent_rendering() {
        let (scrapes, made) = (Scrapes::default(), Arc::new(AtomicU64::new(0)));
        let (open, closed) = std::sync::mpsc::channel::<()>();
        let render = {
            let made = Arc::clone(&made);
            move || {
                made.fetch_add(1, Ordering::SeqCst);
                // Block until the test drops the sender.
                let _closed = closed.recv();
                String::new()
            }
        };
        let mut first = Box::pin(scrapes.text(false, render));
        while made.load(Ordering::SeqCst) == 0 {
            assert!(poll_once(first.as_mut()).is_pending());
            tokio::task::yield_now().await;
        }
        drop(first);
        let mut second = Box::pin(scrapes.text(false, || "text".to_owned()));
        assert!(poll_once(second.as_mut()).is_pending());
        assert_eq!(scrapes.begun.load(Ordering::SeqCst), 1, "the first is still rendering");
        drop(open);
        assert_eq!(second.await.map(|text| text.left()), Some(4));
    }

    fn poll_once<F: Future>(future: std::pin::Pin<&mut F>) -> std::task::Poll<F::Output> {
        future.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()))
    }

    #[tokio::test]
    async fn concurrent_scrapers_share_texts_that_are_newer_than_their_requests() {
        let (scrapes, made) = (Arc::new(Scrapes::default()), Arc::new(AtomicU64::new(0)));
        let mut scrapers = Vec::new();
        for _ in 0..100 {
            let (scrapes, made) = (Arc::clone(&scrapes), Arc::clone(&made));
            scrapers.push(tokio::spawn(async move {
                let before = made.load(Ordering::SeqCst);
                let render = move || {
                    let number = made.fetch_add(1, Ordering::SeqCst) + 1;
                    std::thread::sleep(std::time::Duration::from_millis(5));
                    number.to_string()
                };
                let text = scrapes
                    .text(false, render)
                    .await
                    .and_then(|mut text| text.next_piece())
                    .unwrap();
                let number: u64 = String::from_utf8_lossy(&text).parse().unwrap();
                assert!(number > before, "{number} was rendered before the request");
            }));
        }
        for one in scrapers {
            one.await.unwrap();
        }
        let made = made.load(Ordering::SeqCst);
        assert!((1..=2).contains(&made), "{made} renderings for concurrent requests");
    }
}
