//! An exchange drives one request and its response.
//!
//! *Invariants.* The allocation for the handler's future is reused by the next request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode};
use http2::{Connection, Dialect, Head, Reason, Sent, has_grpc_type};

use super::blocked::Place;
use super::inbox::{Feed, inbox};
use super::plain;
use super::woken::Slot;
use crate::connection::OpenEnded;
use crate::source::Source;

/// The state of an exchange after it was polled.
pub(super) enum Progress {
    /// The exchange is waiting, and will be woken when it can continue.
    Waiting,
    /// The response waits for room in the connection's output.
    Blocked,
    /// The whole response has been handed to the connection.
    Done,
}

pub(super) struct Exchange<F, B> {
    /// The ID of the HTTP/2 stream, or 0 while the exchange is unused.
    pub(super) stream: u32,
    /// The position in the queue, while the response waits for room in the connection's output.
    pub(super) place: Option<Place>,
    /// The request's method is HEAD, so the response has no body.
    is_head: bool,
    slot: Arc<Slot>,
    waker: Waker,
    /// Passes body data to the handler. It is set only if the body was incomplete when the request
    /// started.
    feed: Option<Feed>,
    /// The handler's future. The outer `Option` is the reusable allocation, and the inner `Option`
    /// is the future in it.
    future: Option<Pin<Box<Option<F>>>>,
    response: Option<Sending<B>>,
}

/// A response whose headers have been sent.
struct Sending<B> {
    body: B,
    data: Bytes,
    /// Whether `data` is the end of the response.
    is_last: bool,
    is_open_ended: bool,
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
            place: None,
            is_head: false,
            slot,
            waker,
            feed: None,
            future: None,
            response: None,
        }
    }

    /// Assigns a request to this exchange, and returns the request's body.
    pub(super) fn begin(
        &mut self,
        stream: u32,
        head: &Head,
        connection: &mut Connection,
    ) -> Source {
        self.stream = stream;
        self.is_head = head.method == Method::HEAD;
        let received = connection.take(stream);
        if received.is_last {
            return Source::Unary(received.data);
        }
        if connection.limits().dialect == Dialect::NetHttp && plain::expects_continue(&head.headers)
        {
            connection.respond(stream, StatusCode::CONTINUE, &HeaderMap::new(), false);
        }
        let (feed, body) = inbox(self.waker.clone(), connection.limits().stream_window);
        feed.push(received);
        self.feed = Some(feed);
        Source::Http2(body)
    }

    pub(super) fn set(&mut self, future: F) {
        self.future.get_or_insert_with(|| Box::pin(None)).set(Some(future));
    }

    /// Frees the allocation that is kept for the next future.
    pub(super) fn shrink(&mut self) {
        self.future = None;
    }

    /// Passes newly received body data to the handler.
    pub(super) fn receive(&mut self, connection: &mut Connection) {
        if let Some(feed) = &self.feed {
            feed.push(connection.take(self.stream));
        }
    }

    /// The number of response bytes that are ready to be sent.
    pub(super) fn waiting(&self) -> usize {
        self.response.as_ref().map_or(0, |response| response.data.len())
    }

    /// Whether the exchange has a request that will finish by itself.
    pub(super) fn has_finite_request(&self) -> bool {
        self.stream != 0 && !self.response.as_ref().is_some_and(|response| response.is_open_ended)
    }

    pub(super) fn release(&mut self) {
        self.stream = 0;
        self.feed = None;
        drop_in_place(&mut self.future);
        self.response = None;
    }

    pub(super) fn advance(&mut self, connection: &mut Connection) -> Progress {
        self.slot.reset();
        if let Some(feed) = &self.feed {
            connection.consumed(self.stream, feed.take_consumed());
        }
        let mut context = Context::from_waker(&self.waker);
        if let Some(future) = self.future.as_mut().and_then(|future| future.as_mut().as_pin_mut()) {
            let Poll::Ready(response) = future.poll(&mut context) else {
                return Progress::Waiting;
            };
            drop_in_place(&mut self.future);
            let (mut head, body) = response.into_parts();
            if connection.limits().dialect == Dialect::NetHttp && !has_grpc_type(&head.headers) {
                plain::complete(&mut head, body.size_hint().exact(), self.is_head);
            }
            let is_last = body.is_end_stream() || self.is_head;
            connection.respond(self.stream, head.status, &head.headers, is_last);
            if is_last {
                return Progress::Done;
            }
            let is_open_ended = head.extensions.get::<OpenEnded>().is_some();
            self.response = Some(Sending { body, data: Bytes::new(), is_last, is_open_ended });
        }
        match &mut self.response {
            Some(response) => response.advance(self.stream, connection, &mut context),
            None => Progress::Waiting,
        }
    }
}

/// Drops a future but keeps its allocation.
fn drop_in_place<F>(future: &mut Option<Pin<Box<Option<F>>>>) {
    if let Some(future) = future {
        future.set(None);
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
