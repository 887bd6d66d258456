//! The uncommitted rows of large deletions, in a few bytes each.
//!
//! A deletion removes its keys in order, so each key is stored as the length of the prefix that it
//! shares with the key before it, and the rest.
//!
//! *Invariants.* The rows of a block have consecutive sub revisions, and the blocks ascend.

use prost::encoding::{decode_varint, encode_varint};

use crate::backend::Row;
use crate::mvcc::{RevKey, row};

/// The most rows in a block. A lookup decodes its block from the start.
const BLOCK_ROWS_MAX: i64 = 64;

#[derive(Debug)]
struct Block {
    first: RevKey,
    /// The revision after the last row.
    end: RevKey,
    keys: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    blocks: Vec<Block>,
    last_key: Vec<u8>,
}

impl Tombstones {
    /// Appends the delete of `key`, and returns the number of bytes that this takes.
    pub(crate) fn push(&mut self, at: RevKey, key: &[u8]) -> usize {
        let has_room =
            |last: &mut Block| last.end == at && at.sub - last.first.sub < BLOCK_ROWS_MAX;
        let mut block = self.blocks.pop_if(has_room).unwrap_or_else(|| {
            if let Some(last) = self.blocks.last_mut() {
                assert!(last.end <= at, "rows are appended in the order of revisions");
                last.keys.shrink_to_fit();
            }
            self.last_key.clear();
            Block { first: at, end: at, keys: Vec::new() }
        });
        let (shared, before) = (row::shared_prefix(&self.last_key, key), block.keys.len());
        encode_varint(shared as u64, &mut block.keys);
        encode_varint((key.len() - shared) as u64, &mut block.keys);
        block.keys.extend_from_slice(&key[shared..]);
        block.end = at.next();
        key.clone_into(&mut self.last_key);
        let added = block.keys.len() - before;
        self.blocks.push(block);
        added
    }

    /// The rows from revision `from` up to and including `upto`.
    pub(crate) fn rows(&self, from: RevKey, upto: RevKey) -> impl Iterator<Item = Row> {
        let blocks = self.blocks[self.blocks.partition_point(|block| block.end <= from)..].iter();
        blocks.take_while(move |block| block.first <= upto).flat_map(move |block| {
            let (mut rest, mut key) = (&block.keys[..], Vec::new());
            (block.first.sub..block.end.sub).filter_map(move |sub| {
                key.truncate(decode_varint(&mut rest).ok()? as usize);
                let len = decode_varint(&mut rest).ok()? as usize;
                key.extend_from_slice(rest.split_off(..len)?);
                let at = RevKey::new(block.first.main, sub);
                let row = || Row { at, tombstone: true, bytes: row::tombstone(&key) };
                (from..=upto).contains(&at).then(row)
            })
        })
    }
}
