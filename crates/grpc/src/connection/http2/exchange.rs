//! One request and its response.
//!
//! *Invariants.* The future's memory is reused by the next request.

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
    /// Set while the response waits for room in the connection.
    pub(super) place: Option<Place>,
    /// The request's method is HEAD, so the response has no body.
    is_head: bool,
    slot: Arc<Slot>,
    waker: Waker,
    /// Set when the body had not come to its end.
    feed: Option<Feed>,
    /// The outer `Option` is the memory, the inner one the future in it.
    future: Option<Pin<Box<Option<F>>>>,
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
            place: None,
            is_head: false,
            slot,
            waker,
            feed: None,
            future: None,
            response: None,
        }
    }

    /// Takes a request, and returns its body.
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

    /// Frees the memory that is retained for the next future.
    pub(super) fn shrink(&mut self) {
        self.future = None;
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
            self.response = Some(Sending { body, data: Bytes::new(), is_last: false });
        }
        match &mut self.response {
            Some(response) => response.advance(self.stream, connection, &mut context),
            None => Progress::Waiting,
        }
    }
}

/// Drops a future and retains its memory.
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
