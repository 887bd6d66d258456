//! Learns the sizes of selected keys. etcd reveals a size only by sending the value.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use tonic::Status;

use super::scan::Scan;
use super::span::{Span, successor};
use super::subtree::Subtree;

/// Two keys are read as one range if at most this many keys lie between them.
const GAP_KEYS_MAX: i64 = 8;

/// The ranges to read.
#[derive(Default)]
pub(super) struct Sizes {
    spans: Vec<Span>,
    last_position: i64,
}

impl Sizes {
    /// Selects `key`, which follows all earlier ones. `position` is its index among all keys.
    pub(super) fn want(&mut self, key: &Bytes, position: i64) {
        let end = Some(successor(key));
        match self.spans.last_mut() {
            Some(span) if position - self.last_position - 1 <= GAP_KEYS_MAX => span.end = end,
            _ => self.spans.push(Span { start: key.clone(), end }),
        }
        self.last_position = position;
    }

    /// Reads the selected keys, and stores the size of each in its field.
    pub(super) async fn fill(
        self,
        subtree: &Subtree<'_>,
        mut fields: BTreeMap<&Bytes, &mut i64>,
    ) -> Result<(), Status> {
        for span in &self.spans {
            let mut scan = Scan::new(subtree, span, false);
            while let Some(row) = scan.next().await? {
                if let Some(field) = fields.get_mut(&row.key) {
                    **field = row.encoded_len() as i64;
                }
            }
        }
        Ok(())
    }
}
