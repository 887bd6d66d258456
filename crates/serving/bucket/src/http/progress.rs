//! Sends one request, and ends the exchange when it makes no progress.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{iter, try_unfold};
use futures_util::{Stream, TryStreamExt as _};
use http::header::USER_AGENT;
use http::response::Parts;
use http::{HeaderValue, Method};
use http_body_util::BodyExt as _;
use net::Url;
use net::http1::{self, Connection, Pool, PooledBody};
use object_store::client::{HttpError, HttpRequest};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::{PROGRESS_BYTES_MIN, refusal};
use crate::failure::Failure;

/// A request's body is sent in pieces of this size, each of which counts as progress.
const PIECE_BYTES: usize = 64 << 10;

/// While S3 joins the parts of an upload, it may send nothing but a few spaces for minutes.
const JOIN_TIME_MAX: Duration = Duration::from_secs(15 * 60);

const AGENT: &str = concat!("quorate/", env!("CARGO_PKG_VERSION"));

/// Sends a request. The request and the response's body fail after `silence` without progress.
pub(super) async fn send(
    pool: Arc<Pool>,
    connection: Connection,
    url: Url,
    request: HttpRequest,
    silence: Duration,
) -> Result<(Parts, impl Stream<Item = Result<Bytes, Failure>>), Failure> {
    let query = request.uri().query().unwrap_or_default();
    let joins_parts = request.method() == Method::POST && query.starts_with("uploadId=");
    let body_silence = if joins_parts { JOIN_TIME_MAX } else { silence };
    let (progress, idle) = (Arc::new(Notify::new()), Arc::clone(&pool));
    let explain = move |error: Option<hyper::Error>| {
        // What ended this connection has probably ended the idle ones too.
        idle.close_older_than(Duration::ZERO);
        error.map_or_else(
            || refusal::of_silence(&url, silence),
            |it| refusal::of_exchange(&url, &it),
        )
    };
    let mut response = pin!(pool.send(connection, in_pieces(request, Arc::clone(&progress))));
    let (head, body) = loop {
        tokio::select! {
            biased;
            result = &mut response => break result.map_err(Some).map_err(&explain)?.into_parts(),
            () = progress.notified() => {}
            () = sleep(silence) => return Err(explain(None)),
        }
    };
    // Only the time that is spent waiting for the server counts, not that of a slow reader.
    let next = move |(mut body, left, received): (PooledBody, Duration, usize)| async move {
        let begun = Instant::now();
        let frame =
            timeout(left.min(silence), body.frame()).await.map_err(|_| None)?.transpose()?;
        Ok(frame.map(|frame| {
            let chunk = frame.into_data().unwrap_or_default();
            match received + chunk.len() {
                PROGRESS_BYTES_MIN.. => (chunk, (body, body_silence, 0)),
                received => (chunk, (body, left.saturating_sub(begun.elapsed()), received)),
            }
        }))
    };
    Ok((head, try_unfold((body, body_silence, 0), next).map_err(explain)))
}

/// Converts a request, so that it notifies `progress` of each piece that is taken from its body.
fn in_pieces(request: HttpRequest, progress: Arc<Notify>) -> http1::Request {
    let (mut head, body) = request.into_parts();
    head.headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
    let split = |bytes: Bytes| {
        let pieces = bytes.chunks(PIECE_BYTES).map(|piece| Ok(bytes.slice_ref(piece)));
        iter(pieces.collect::<Vec<Result<_, HttpError>>>())
    };
    let len = body.content_length() as u64;
    let pieces = body.into_data_stream().map_ok(split).try_flatten();
    http1::streamed(head, len, pieces.inspect_ok(move |_| progress.notify_one()))
}
