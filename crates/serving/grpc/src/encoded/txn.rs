//! Builds the response to a read-only transaction from encoded rows, without decoding them.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use proto::etcdserverpb::ResponseHeader;

use super::{EncodedResponse, HEADER, IN_TXN, PREFIX, Rows, wire};

/// Field number of `TxnResponse.succeeded`.
const SUCCEEDED: u32 = 2;

/// Responses up to this size are put into one piece.
const SINGLE_BYTES_MAX: usize = 4 * 1024;

/// Collects the rows of all ranges of a transaction.
#[derive(Default)]
pub struct TxnRows {
    /// The rows of the current range. `None` until the range has a row.
    current: Option<Rows>,
    /// The encoded responses of the finished ranges.
    pieces: VecDeque<Bytes>,
    bytes: usize,
    /// The number of rows in each finished range.
    counts: Vec<usize>,
}

impl TxnRows {
    /// Adds an encoded `mvccpb.KeyValue` to the current range.
    pub fn push(&mut self, row: &[u8]) {
        self.current.get_or_insert_default().push(row);
    }

    /// Ends the current range.
    pub fn end_range(&mut self, header: &ResponseHeader, more: bool, count: i64) {
        let mut rows = self.current.take().unwrap_or_default();
        self.counts.push(rows.count());
        let (head, length) = rows.enclose(&IN_TXN, Some(header), more, count);
        rows.put_head(&head);
        self.pieces.append(&mut rows.full);
        self.bytes += length;
    }

    /// Returns the framed `TxnResponse` and the number of rows in each range.
    pub fn finish(
        mut self,
        header: &ResponseHeader,
        succeeded: bool,
    ) -> (EncodedResponse, Vec<usize>) {
        let mut fields = Vec::with_capacity(64);
        prost::encoding::message::encode(HEADER, header, &mut fields);
        if succeeded {
            prost::encoding::bool::encode(SUCCEEDED, &true, &mut fields);
        }
        let length = fields.len() + self.bytes;
        let room = if length <= SINGLE_BYTES_MAX { length } else { fields.len() };
        let mut first = BytesMut::with_capacity(PREFIX + room);
        wire::put_prefix(&mut first, 0, length);
        first.put_slice(&fields);
        if length <= SINGLE_BYTES_MAX {
            self.pieces.drain(..).for_each(|piece| first.put_slice(&piece));
        }
        self.pieces.push_front(first.freeze());
        (EncodedResponse::from_pieces(self.pieces), self.counts)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::etcdserverpb::response_op::Response;
    use proto::etcdserverpb::{RangeResponse, ResponseOp, TxnResponse};
    use proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn the_pieces_are_the_message() {
        let header =
            ResponseHeader { member_id: 9, revision: u32::MAX.into(), ..Default::default() };
        for (sizes, succeeded) in [
            (vec![], true),
            (vec![vec![]], false),
            (vec![vec![3], vec![], vec![1, 2]], true),
            (vec![vec![5_000; 100], vec![7], vec![300_000]], false),
            (vec![vec![5_000; 400], vec![7], vec![100_000], vec![300_000; 2]], true),
        ] {
            let mut rows = TxnRows::default();
            let mut responses = Vec::new();
            for sizes in &sizes {
                let kv = |size: &usize| KeyValue {
                    key: "k".into(),
                    value: vec![1; *size].into(),
                    ..KeyValue::default()
                };
                let kvs: Vec<_> = sizes.iter().map(kv).collect();
                kvs.iter().for_each(|kv| rows.push(&kv.encode_to_vec()));
                rows.end_range(&header, kvs.len() == 1, 7);
                let more = kvs.len() == 1;
                let range = RangeResponse { header: Some(header), kvs, more, count: 7 };
                responses.push(ResponseOp { response: Some(Response::ResponseRange(range)) });
            }
            let response = TxnResponse { header: Some(header), succeeded, responses };
            let (encoded, counts) = rows.finish(&header, succeeded);
            assert_eq!(counts, sizes.iter().map(Vec::len).collect::<Vec<_>>());
            assert_eq!(encoded.message_bytes(), response.encoded_len());
            let pieces = match encoded {
                EncodedResponse::Single(only) => VecDeque::from([only]),
                EncodedResponse::Pieces(pieces) => pieces,
                EncodedResponse::Long { .. } => panic!("rows alone make no long response"),
            };
            let joined: Vec<u8> = pieces.into_iter().flatten().collect();
            assert!(joined == wire::frame(&response), "{sizes:?}");
        }
    }
}
