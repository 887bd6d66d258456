//! Reads keys in pages of bounded size.
//!
//! etcd limits a page by its number of keys, not by its size. The number therefore starts small and
//! follows the size of the last page. etcd also counts all keys in the range of a request, whatever
//! its limit, so most requests name an end that is near, rather than the end of the prefix.

use std::collections::VecDeque;

use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use tonic::Status;

use super::span::{Span, successor};
use super::subtree::Subtree;

/// The number of keys in a page is adjusted so that a page has about this size.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS_FIRST: i64 = 16;
const PAGE_KEYS_MAX: i64 = 1024;
/// The factor by which the number of keys grows at most, and shrinks after a rejected page.
const GROWTH: i64 = 4;

/// Whether `message` is the error of a cluster or a client that rejects a message for its size.
pub fn is_too_large(message: &str) -> bool {
    let signs = ["request is too large", "message larger than max", "message length too large"];
    signs.iter().any(|sign| message.contains(sign))
}

/// A cursor over the keys of a [`Subtree`].
pub struct Scan<'a> {
    subtree: &'a Subtree<'a>,
    /// The ranges that have not been requested yet.
    spans: VecDeque<Span>,
    page: VecDeque<KeyValue>,
    limit: i64,
    keys_only: bool,
    /// Whether the next range starts at a key that has been read already.
    overlaps: bool,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(subtree: &'a Subtree<'a>, range: &Span, keys_only: bool) -> Scan<'a> {
        let spans = subtree.clip(range).into();
        let (page, limit) = (VecDeque::new(), PAGE_KEYS_FIRST);
        Scan { subtree, spans, page, limit, keys_only, overlaps: false }
    }

    /// Returns the next key. Its bytes share the buffer of its page, so copy what must last.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Status> {
        while self.page.is_empty()
            && let Some(span) = self.spans.pop_front()
        {
            self.fetch(span).await?;
        }
        Ok(self.page.pop_front())
    }

    /// Moves to the end of `range`, and returns the number of keys that were passed. Keys that are
    /// not in the current page are only counted.
    pub(crate) async fn skip(&mut self, range: &Span) -> Result<i64, Status> {
        let buffered = self.page.partition_point(|row| range.ends_after(&row.key));
        self.page.drain(..buffered);
        let mut counted = 0;
        if let Some(first) = self.spans.front().filter(|_| self.page.is_empty()) {
            let rest = Span { start: first.start.clone(), end: range.end.clone() };
            counted = self.subtree.count(&rest).await?;
            let after = range.end.as_deref().map(Span::starting_at);
            let remaining = self.spans.iter().filter_map(|span| span.intersect(after.as_ref()?));
            self.spans = remaining.collect();
        }
        if counted > self.limit {
            self.limit = self.limit.min(PAGE_KEYS_FIRST);
        }
        Ok(buffered as i64 + counted)
    }

    /// Reads the first page of `span`, and puts the rest of the range back.
    async fn fetch(&mut self, span: Span) -> Result<(), Status> {
        let (limit, keys_only) = (self.limit, self.keys_only);
        let rows = limit + i64::from(self.overlaps);
        let request = RangeRequest { limit: rows, keys_only, ..RangeRequest::default() };
        let mut response = match self.subtree.read(&span, request).await {
            Err(status) if is_too_large(status.message()) && limit > 1 => {
                self.limit = (limit / GROWTH).max(1);
                self.spans.push_front(span);
                return Ok(());
            }
            result => result?,
        };
        if std::mem::take(&mut self.overlaps) {
            response.kvs.retain(|row| row.key != span.start);
        }
        if let (Some(first), Some(last), true) =
            (response.kvs.first(), response.kvs.last(), response.more)
        {
            let bytes: usize = response.kvs.iter().map(|row| row.key.len() + row.value.len()).sum();
            let fitting = (PAGE_BYTES * response.kvs.len() / bytes.max(1)) as i64;
            self.limit = fitting.clamp(1, (limit * GROWTH).min(PAGE_KEYS_MAX));
            // A collation has no known successor of a key: kine on MySQL would skip `a b` after
            // `a`. The end stays as well, because kine may take the prefix from it.
            self.overlaps = self.subtree.is_collated();
            if self.overlaps {
                self.spans.push_front(Span { start: Bytes::copy_from_slice(&last.key), ..span });
            } else {
                let rest = Span { start: successor(&last.key), end: span.end };
                let is_long = response.count > GROWTH * PAGE_KEYS_MAX && limit == self.limit;
                let near = if is_long { neighborhood(&first.key, &last.key) } else { rest.clone() };
                let far =
                    near.end.as_deref().and_then(|end| rest.intersect(&Span::starting_at(end)));
                for part in [far, rest.intersect(&near)].into_iter().flatten() {
                    self.spans.push_front(part);
                }
            }
        }
        self.page = response.kvs.into();
        Ok(())
    }
}

/// A range that probably holds several pages like the one from `first` to `last`: the keys with
/// their common prefix, less one byte.
fn neighborhood(first: &[u8], last: &[u8]) -> Span {
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    Span::prefix(&last[..common.saturating_sub(1)])
}
