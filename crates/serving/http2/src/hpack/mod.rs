//! HPACK, which compresses header lists by referring to fields sent earlier on the same connection.
//!
//! *Contract.* RFC 7541.

mod decoder;
mod encoder;
pub(crate) mod huffman;
mod table;

pub use decoder::Decoder;
pub use encoder::{Encoder, put_number, put_text};
pub use table::Field;

/// The default size of the dynamic table, which applies unless the decoder announces another size.
pub const TABLE_BYTES: usize = 4_096;

/// The overhead that HPACK adds to the size of each field in a table or a list.
pub const ENTRY_BYTES: usize = 32;

/// A header list could not be decoded. The tables of the two ends are now out of sync, so the
/// connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;
