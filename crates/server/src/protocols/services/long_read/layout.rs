//! Describes the bytes of a framed response whose rows have been selected but not yet read.
//!
//! ```text
//!  prefix, header │ row row row … │ more, count, next range's header │ row row … │ more, count
//!      literal         rows                    literal                   rows        literal
//! ```
//!
//! *Invariants.* Any part of the response can be read any number of times, with the same result.

use std::collections::VecDeque;
use std::sync::Arc;

use base::mapped::BlockCache;
use bytes::Bytes;
use grpc::blocks::BLOCK_BYTES;
use grpc::encoded::{self, KVS, framed_len};
use grpc::{PREFIX, wire};
use proto::etcdserverpb::{ResponseHeader, TxnResponse};
use store::{Cursor, ReadError, RowSource, Selection, View};

use super::written::WithRows as _;

pub(in crate::protocols::services) enum Part {
    Literal(Bytes),
    /// The selected rows, encoded as the repeated protobuf field with this number.
    Rows(u32, Arc<Selection>),
}

impl Part {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Literal(bytes) => bytes.len(),
            Self::Rows(_, selection) => rows_len(selection),
        }
    }
}

/// The encoded length of all rows, including one byte per row for the field tag.
fn rows_len(selection: &Selection) -> usize {
    selection.rows + selection.delimited_bytes
}

/// A framed response, described as a sequence of literal bytes and row selections.
#[derive(Clone)]
pub(super) struct Layout {
    parts: Arc<[Part]>,
    len: usize,
    /// The message without its rows and without the ranges of a transaction, for the logs.
    pub(super) outline: Bytes,
    pub(super) source: RowSource,
}

/// A position in the response, at the start of a part or of a row.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position {
    /// The byte offset from the start of the response.
    pub(super) offset: usize,
    part: usize,
    cursor: Cursor,
}

/// Consecutive bytes of a response.
pub(super) struct Piece {
    /// The bytes in separately allocated blocks, so that a block in the connection keeps no other
    /// block alive.
    pub(super) blocks: VecDeque<Bytes>,
    /// The last position at or before the first byte of the piece.
    pub(super) start: Position,
    /// The position after the last byte.
    pub(super) end: Position,
}

impl Layout {
    /// The layout of a `RangeResponse`.
    pub(super) fn range(view: &View, header: &ResponseHeader, rows: Selection) -> Self {
        let parts = enclose(&[], Some(header), rows);
        let literals = parts.iter().filter_map(|part| match part {
            Part::Literal(bytes) => Some(&bytes[..]),
            Part::Rows(..) => None,
        });
        let outline = literals.collect::<Vec<_>>().concat().into();
        Self::in_view(view, outline, parts.into())
    }

    /// The layout of a `RangeStreamResponse`.
    pub(super) fn chunk(view: &View, header: Option<&ResponseHeader>, rows: Selection) -> Self {
        Self::in_view(view, Bytes::new(), enclose(&encoded::IN_STREAM, header, rows).into())
    }

    /// The layout of a `TxnResponse` with one range response per selection.
    pub(super) fn txn(
        view: &View,
        header: &ResponseHeader,
        succeeded: bool,
        ranges: Vec<Selection>,
    ) -> Self {
        let response = TxnResponse { header: Some(*header), succeeded, responses: Vec::new() };
        let outline = Bytes::from(response.outline());
        let inner = ResponseHeader { revision: header.revision, ..ResponseHeader::default() };
        let mut parts = vec![Part::Literal(outline.clone())];
        parts.extend(ranges.into_iter().flat_map(|it| enclose(&encoded::IN_TXN, Some(&inner), it)));
        Self::in_view(view, outline, parts)
    }

    fn in_view(view: &View, outline: Bytes, parts: Vec<Part>) -> Self {
        let source = view.row_source(selections(&parts));
        Self::framed(outline, parts, source)
    }

    /// The layout of any message that consists of these parts.
    pub(super) fn framed(outline: Bytes, parts: Vec<Part>, source: RowSource) -> Self {
        let mut parts = join_literals(parts);
        let message_bytes = parts.iter().map(Part::len).sum();
        let mut prefix = Vec::with_capacity(PREFIX);
        wire::put_prefix(&mut prefix, 0, message_bytes);
        parts.insert(0, Part::Literal(prefix.into()));
        Self { parts: parts.into(), len: PREFIX + message_bytes, outline, source }
    }

    /// The length of the message with its prefix.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The memory that the selections use when they are complete.
    pub(super) fn memory_bytes(&self) -> usize {
        selections(&self.parts).map(Selection::memory_bytes).sum::<usize>()
    }

    /// The memory that the layout uses apart from its selections. Only responses to writes use
    /// much.
    pub(super) fn fixed_bytes(&self) -> usize {
        let bytes = self.parts.iter().map(|part| match part {
            Part::Literal(bytes) => bytes.len(),
            Part::Rows(..) => size_of::<Selection>(),
        });
        bytes.sum::<usize>() + size_of_val(&*self.parts)
    }

    /// Whether all selections fit within their memory allowance. Only a complete layout can be
    /// read.
    pub(super) fn is_complete(&self) -> bool {
        selections(&self.parts).all(Selection::is_complete)
    }

    /// The number of rows in each range.
    pub(super) fn row_counts(&self) -> Vec<usize> {
        selections(&self.parts).map(|selection| selection.rows).collect()
    }

    /// The size of the rows in each range, with their length prefixes.
    pub(super) fn row_sizes(&self) -> Vec<usize> {
        selections(&self.parts).map(|selection| selection.delimited_bytes).collect()
    }

    /// The encoded length of the longest row.
    pub(super) fn row_bytes_max(&self) -> usize {
        selections(&self.parts).map(|it| framed_len(it.row_bytes_max)).max().unwrap_or(0)
    }

    /// Reads at least `bytes` bytes starting at offset `first`, and continues to the end of the
    /// current row. `from` must not be after `first`.
    pub(super) fn read(
        &self,
        from: Position,
        first: usize,
        bytes: usize,
        cache: &BlockCache,
    ) -> Result<Piece, ReadError> {
        let mut writer = PieceWriter {
            piece: Piece { blocks: VecDeque::new(), start: from, end: from },
            open: Vec::with_capacity(BLOCK_BYTES.min(self.len)),
            wanted: first..first + bytes,
            cache,
        };
        let mut frame = Vec::new();
        while !writer.is_full()
            && let Position { part, cursor, .. } = writer.piece.end
            && let Some(content) = self.parts.get(part)
        {
            match content {
                Part::Literal(literal) => writer.write(literal),
                Part::Rows(field, selection) => {
                    self.source.read(selection, cursor, &mut |row, behind| {
                        frame.clear();
                        encoded::put_row_frame(&mut frame, *field, row.len());
                        writer.write(&frame);
                        writer.write(row);
                        writer.reach(part, behind);
                        !writer.is_full()
                    })?;
                    if writer.is_full() {
                        break;
                    }
                }
            }
            writer.reach(part + 1, Cursor::default());
        }
        Ok(writer.finish())
    }
}

/// Joins adjacent literals, and splits the result into pieces of at most one block.
fn join_literals(parts: Vec<Part>) -> Vec<Part> {
    let (mut joined, mut run) = (Vec::new(), Vec::new());
    for part in parts.into_iter().map(Some).chain([None]) {
        if let Some(Part::Literal(bytes)) = &part {
            run.extend_from_slice(bytes);
            continue;
        }
        let blocks = run.chunks(BLOCK_BYTES).map(Bytes::copy_from_slice);
        joined.extend(blocks.map(Part::Literal).chain(part));
        run.clear();
    }
    joined
}

fn selections(parts: &[Part]) -> impl Iterator<Item = &Selection> {
    parts.iter().filter_map(|part| match part {
        Part::Literal(_) => None,
        Part::Rows(_, selection) => Some(&**selection),
    })
}

/// The parts of a `RangeResponse` that is nested inside the fields `outer`.
pub(super) fn enclose(
    outer: &[u32],
    header: Option<&ResponseHeader>,
    rows: impl Into<Arc<Selection>>,
) -> [Part; 3] {
    let rows: Arc<Selection> = rows.into();
    let tail = encoded::range_tail(rows.summary.more, rows.summary.count);
    let (head, _) = encoded::range_head(outer, header, rows_len(&rows) + tail.len());
    [Part::Literal(head.into()), Part::Rows(KVS, rows), Part::Literal(tail)]
}

/// Collects the requested byte range of a response into blocks.
struct PieceWriter<'a> {
    piece: Piece,
    /// The block that is being filled.
    open: Vec<u8>,
    /// The requested offsets in the response. Earlier bytes are skipped.
    wanted: std::ops::Range<usize>,
    cache: &'a BlockCache,
}

impl PieceWriter<'_> {
    fn is_full(&self) -> bool {
        self.piece.end.offset >= self.wanted.end
    }

    /// Appends the next bytes of the response.
    fn write(&mut self, bytes: &[u8]) {
        let skipped = self.wanted.start.saturating_sub(self.piece.end.offset);
        let mut rest = bytes.get(skipped..).unwrap_or_default();
        self.piece.end.offset += bytes.len();
        while !rest.is_empty() {
            let (now, later) = rest.split_at(rest.len().min(BLOCK_BYTES - self.open.len()));
            self.open.extend_from_slice(now);
            rest = later;
            if self.open.len() == BLOCK_BYTES {
                self.piece.blocks.push_back(self.cache.copy(&self.open));
                self.open.clear();
            }
        }
    }

    /// Records that the bytes written so far end at this part and cursor.
    fn reach(&mut self, part: usize, cursor: Cursor) {
        self.piece.end = Position { offset: self.piece.end.offset, part, cursor };
        if self.piece.end.offset <= self.wanted.start {
            self.piece.start = self.piece.end;
        }
    }

    fn finish(mut self) -> Piece {
        if !self.open.is_empty() {
            self.piece.blocks.push_back(self.cache.copy(&self.open));
        }
        self.piece
    }
}
