//! Responses to a range that may be too long to be buffered: the first rows are held, the others
//! only measured, and read while the response is sent.
//!
//! ```text
//!  hold HELD_BYTES_MAX ─► measure the rest ─► head, held rows ─► piece ─► piece … ─► more, count
//!                                                                each from a view of its own, as
//!                                                                fast as the client takes them
//! ```
//!
//! *Invariants.*
//! 1. Beside what is held, a response has `PIECES_AHEAD` pieces in memory at most, however long it
//!    is and however slowly it is read, and no view for longer than one piece.
//! 2. `HOLDERS_MAX` responses hold that much; a further one holds a piece, and one more.
//! 3. Under a memory limit a response has its memory before it is read, and waits for it.
//! 4. As many bytes are sent as the head has announced: the rows of a revision do not change. When
//!    a compaction overtakes the read, the call ends with etcd's error for that.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Revision;
use bytes::Bytes;
use grpc::encoded::{EncodedResponse, Rows, framed_len};
use grpc::{Item, Status};
use node::requests::Code;
use proto::etcdserverpb::RangeRequest;
use store::{RangeChunk, RangeSummary, ReadError, Resume, View};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::buffered::{Allowance, Bounded};
use super::range::{in_key_order, with_newest_view};
use crate::api::Api;
use crate::memory::Reserved;

/// Encoded rows that are held; a response that is not longer is sent as it is.
const HELD_BYTES_MAX: usize = 4 << 20;

/// Responses that hold so many at once, until all of it was sent: clients may be slow, and many.
const HOLDERS_MAX: usize = 32;

static HOLDERS: Semaphore = Semaphore::const_new(HOLDERS_MAX);

/// Rows of one piece in bytes; a longer row makes it longer.
const PIECE_BYTES: usize = 256 * 1024;

/// The same of a response that holds many rows: each piece wakes two threads.
const HOLDER_PIECE_BYTES: usize = 2 * PIECE_BYTES;

/// Pieces that wait for the connection.
const PIECES_AHEAD: usize = 1;

/// The memory of a response that holds many rows, with what of them is being converted and sent.
const HOLDER_BYTES: usize = 2 * HELD_BYTES_MAX;

/// The memory of one that holds a piece.
const PIECEWISE_BYTES: usize = 8 * PIECE_BYTES;

/// What rows in memory hold until they were sent.
struct Permit {
    _holder: Option<SemaphorePermit<'static>>,
    _memory: Option<Reserved>,
}

/// Rows with their permit.
struct HeldRows {
    rows: Bytes,
    _permit: Arc<Permit>,
}

impl AsRef<[u8]> for HeldRows {
    fn as_ref(&self) -> &[u8] {
        &self.rows
    }
}

fn hold_rows(rows: Bytes, permit: &Arc<Permit>) -> Bytes {
    Bytes::from_owner(HeldRows { rows, _permit: Arc::clone(permit) })
}

fn hold_response(response: EncodedResponse, permit: &Arc<Permit>) -> EncodedResponse {
    match response {
        EncodedResponse::Single(rows) => EncodedResponse::Single(hold_rows(rows, permit)),
        EncodedResponse::Pieces(pieces) => {
            let pieces = pieces.into_iter().map(|rows| hold_rows(rows, permit));
            EncodedResponse::Pieces(pieces.collect())
        }
        long @ EncodedResponse::Long { .. } => long,
    }
}

/// A complete response, whose memory is reserved until it was sent.
pub(super) fn hold(response: EncodedResponse, memory: Option<Reserved>) -> EncodedResponse {
    match memory {
        Some(_) => hold_response(response, &Arc::new(Permit { _holder: None, _memory: memory })),
        None => response,
    }
}

/// Whether a response may hold many rows, and the memory for it. Without much it waits for little.
async fn admit(api: &Api) -> Result<(Option<SemaphorePermit<'static>>, Option<Reserved>), Status> {
    let holder = HOLDERS.try_acquire().ok();
    let Some(memory) = &api.memory else { return Ok((holder, None)) };
    let much = holder.as_ref().and_then(|_| memory.try_reserve(HOLDER_BYTES));
    if much.is_some() {
        return Ok((holder, much));
    }
    drop(holder);
    Ok((None, Some(memory.reserve_streamed(PIECEWISE_BYTES).await?)))
}

/// The result of one read of all rows.
pub(super) struct Found {
    /// The rows up to the bound.
    held: Rows,
    /// The bytes of the rows after them.
    rest: usize,
    /// Where these begin, in a read in key order.
    resume: Option<Resume>,
    summary: RangeSummary,
    revision: Revision,
}

impl Found {
    /// The response, if it holds all rows.
    pub(super) fn into_response(self, api: &Api) -> Bounded<EncodedResponse> {
        if self.rest > 0 {
            return Bounded::TooLong(self.held.bytes() + self.rest);
        }
        let RangeSummary { count, more } = self.summary;
        Bounded::Complete(self.held.finish(Some(&api.member.header(self.revision)), more, count))
    }
}

/// Serves a read in key order that is not short.
pub(super) async fn range(
    api: &Arc<Api>,
    request: RangeRequest,
) -> Result<EncodedResponse, Status> {
    let (holder, memory) = admit(api).await?;
    let (held_bytes_max, piece_bytes) = if holder.is_some() {
        (HELD_BYTES_MAX, HOLDER_PIECE_BYTES)
    } else {
        (PIECE_BYTES, PIECE_BYTES)
    };
    let permit = Arc::new(Permit { _holder: holder, _memory: memory.clone() });
    let allowance = Allowance { bytes_max: held_bytes_max, memory: memory.clone() };
    let found = find_newest(api, &request, allowance).await?;
    let Found { held, rest, resume, summary, revision } = found;
    let RangeSummary { count, more } = summary;
    let header = api.member.header(revision);
    if rest == 0 {
        return Ok(hold_response(held.finish(Some(&header), more, count), &permit));
    }
    let mut request = request;
    if request.revision <= 0 {
        request.revision = revision.get();
    }
    let (first, tail, bytes) = held.begin(&header, rest, more, count);
    let first = first.into_iter().map(|rows| hold_rows(rows, &permit)).collect();
    let (items, others) = mpsc::channel(PIECES_AHEAD);
    let rows =
        Rest { api: Arc::clone(api), request, resume, left: rest, piece_bytes, _memory: memory };
    net::contain::spawn(rows.send(tail, items));
    Ok(EncodedResponse::Long { first, rest: others, bytes })
}

/// Reads all rows of the newest view, and holds as many of the first ones as it may.
pub(super) async fn find_newest(
    api: &Arc<Api>,
    request: &RangeRequest,
    allowance: Allowance,
) -> Result<Found, Status> {
    let (reading, asked) = (Arc::clone(api), request.clone());
    let find = move || {
        let Allowance { bytes_max, memory: _memory } = allowance;
        with_newest_view(&reading, |view| find(view, &asked, bytes_max))
    };
    api.scans.run(find).await?
}

fn find(view: &View, request: &RangeRequest, held_bytes_max: usize) -> Result<Found, ReadError> {
    let mut held = if held_bytes_max == usize::MAX { Rows::unbounded() } else { Rows::new() };
    let (mut rest, revision) = (0, view.revision());
    if !in_key_order(request) {
        let summary = view.range(request, &mut |row| {
            if rest == 0 && held.bytes() < held_bytes_max {
                held.push(row);
            } else {
                rest += framed_len(row.len());
            }
        })?;
        return Ok(Found { held, rest, resume: None, summary, revision });
    }
    let mut chunk = RangeChunk::default();
    loop {
        // A turn ends between two pieces.
        let room = PIECE_BYTES.min(held_bytes_max.saturating_sub(held.bytes()));
        let resume = chunk.resume.take();
        let mut push = |row: &[u8]| held.push(row);
        chunk = view.range_chunk(request, resume.as_ref(), usize::MAX, room, &mut push)?;
        if chunk.resume.is_none() || held.bytes() >= held_bytes_max {
            break;
        }
    }
    let summary = match &chunk.resume {
        Some(resume) => {
            let summary = view.measure(request, resume, &mut |row| rest += framed_len(row))?;
            summary
        }
        None if chunk.more => RangeSummary { count: view.count_page(request, &chunk)?, more: true },
        None => RangeSummary { count: held.count() as i64, more: false },
    };
    Ok(Found { held, rest, resume: chunk.resume, summary, revision })
}

/// The rows that are not held.
struct Rest {
    api: Arc<Api>,
    request: RangeRequest,
    /// Where they begin.
    resume: Option<Resume>,
    /// Bytes that are announced and not sent yet.
    left: usize,
    piece_bytes: usize,
    _memory: Option<Reserved>,
}

impl Rest {
    async fn send(mut self, tail: Bytes, items: mpsc::Sender<Item>) {
        let ended = self.send_rows(tail, &items).await;
        // Fails when the client is gone.
        let _gone = items.send(Item::End(ended)).await;
    }

    async fn send_rows(&mut self, tail: Bytes, items: &mpsc::Sender<Item>) -> Result<(), Status> {
        while let Some(resume) = self.resume.take() {
            let (api, request) = (Arc::clone(&self.api), self.request.clone());
            let bytes = self.piece_bytes.min(self.left);
            let read = self.api.pool.run(move || read_piece(&api, &request, &resume, bytes));
            let piece = read.await?.map_err(|error| self.api.damage.status(error))?;
            self.left = self.left.checked_sub(piece.bytes).ok_or_else(changed)?;
            for rows in piece.rows.into_iter().filter(|rows| !rows.is_empty()) {
                if items.send(Item::Message(rows)).await.is_err() {
                    return Ok(());
                }
            }
            self.resume = piece.resume;
        }
        if self.left > 0 {
            return Err(changed());
        }
        if !tail.is_empty() {
            let _gone = items.send(Item::Message(tail)).await;
        }
        Ok(())
    }
}

/// Other rows than those measured: that is a bug, and must not go unnoticed.
fn changed() -> Status {
    Status::new(Code::DataLoss, "the rows of a revision have changed while they were read")
}

struct Piece {
    rows: VecDeque<Bytes>,
    bytes: usize,
    resume: Option<Resume>,
}

/// Reads the next piece.
fn read_piece(
    api: &Api,
    request: &RangeRequest,
    resume: &Resume,
    bytes: usize,
) -> Result<Piece, ReadError> {
    // With room for the frames of rows, and for the last one.
    let mut rows = Rows::continued(bytes + bytes / 4);
    let mut push = |row: &[u8]| rows.push(row);
    let chunk =
        api.store.view().range_chunk(request, Some(resume), usize::MAX, bytes, &mut push)?;
    Ok(Piece { bytes: rows.bytes(), rows: rows.into_pieces(), resume: chunk.resume })
}
