//! One request and its response.
//!
//! *Invariants.* The future's memory is reused by the next request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::Response;
use http2::{Connection, Reason, Received, Sent};

use super::inbox::{Feed, inbox};
use super::woken::Slot;
use crate::source::Source;

/// How far an exchange came.
pub(super) enum Progress {
    /// It will be woken.
    Waiting,
    /// Its response waits for room in the connection.
    Blocked,
    /// The response is on its way.
    Done,
}

pub(super) struct Exchange<F, B> {
    /// 0 when it is free.
    pub(super) stream: u32,
    /// It has its place among those that wait for the connection.
    pub(super) is_queued: bool,
    slot: Arc<Slot>,
    waker: Waker,
    /// Set when the body had not come to its end.
    feed: Option<Feed>,
    future: Pin<Box<Option<F>>>,
    response: Option<Sending<B>>,
}

/// A response that has begun.
struct Sending<B> {
    body: B,
    data: Bytes,
    /// Nothing follows the data.
    is_last: bool,
}

impl<F, B> Exchange<F, B>
where
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = Bytes> + Unpin,
{
    pub(super) fn new(slot: Arc<Slot>) -> Self {
        let waker = Waker::from(Arc::clone(&slot));
        Self {
            stream: 0,
            is_queued: false,
            slot,
            waker,
            feed: None,
            future: Box::pin(None),
            response: None,
        }
    }

    /// Takes a request, and returns its body.
    pub(super) fn begin(&mut self, stream: u32, received: Received) -> Source {
        self.stream = stream;
        if received.is_last {
            return Source::Unary(received.data);
        }
        let (feed, body) = inbox(self.waker.clone());
        feed.push(received);
        self.feed = Some(feed);
        Source::Http2(body)
    }

    pub(super) fn set(&mut self, future: F) {
        self.future.set(Some(future));
    }

    /// Passes on what has come of the body.
    pub(super) fn receive(&mut self, connection: &mut Connection) {
        if let Some(feed) = &self.feed {
            feed.push(connection.take(self.stream));
        }
    }

    /// Bytes of the response that are ready to be sent.
    pub(super) fn waiting(&self) -> usize {
        self.response.as_ref().map_or(0, |response| response.data.len())
    }

    pub(super) fn release(&mut self) {
        self.stream = 0;
        self.feed = None;
        self.future.set(None);
        self.response = None;
    }

    pub(super) fn advance(&mut self, connection: &mut Connection) -> Progress {
        self.slot.reset();
        if let Some(feed) = &self.feed {
            connection.consumed(self.stream, feed.take_consumed());
        }
        let mut context = Context::from_waker(&self.waker);
        if let Some(future) = self.future.as_mut().as_pin_mut() {
            let Poll::Ready(response) = future.poll(&mut context) else {
                return Progress::Waiting;
            };
            self.future.set(None);
            let (head, body) = response.into_parts();
            let is_last = body.is_end_stream();
            connection.respond(self.stream, head.status, &head.headers, is_last);
            if is_last {
                return Progress::Done;
            }
            self.response = Some(Sending { body, data: Bytes::new(), is_last: false });
        }
        match &mut self.response {
            Some(response) => response.advance(self.stream, connection, &mut context),
            None => Progress::Waiting,
        }
    }
}

impl<B: http_body::Body<Data = Bytes> + Unpin> Sending<B> {
    fn advance(
        &mut self,
        stream: u32,
        connection: &mut Connection,
        context: &mut Context<'_>,
    ) -> Progress {
        loop {
            if !self.data.is_empty() {
                match connection.send(stream, &mut self.data, self.is_last) {
                    Sent::All if self.is_last => return Progress::Done,
                    Sent::All => {}
                    Sent::StreamIsFull => return Progress::Waiting,
                    Sent::ConnectionIsFull => return Progress::Blocked,
                    Sent::Gone => return Progress::Done,
                }
            }
            let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
                return Progress::Waiting;
            };
            match frame {
                None => {
                    connection.finish(stream, None);
                    return Progress::Done;
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        self.data = data;
                        self.is_last = self.body.is_end_stream();
                    }
                    Err(frame) => {
                        match frame.trailers_ref().and_then(crate::status::reset_reason) {
                            Some(reason) => connection.abort(stream, reason),
                            None => connection.finish(stream, frame.trailers_ref()),
                        }
                        return Progress::Done;
                    }
                },
                Some(Err(_)) => {
                    connection.abort(stream, Reason::INTERNAL_ERROR);
                    return Progress::Done;
                }
            }
        }
    }
}
