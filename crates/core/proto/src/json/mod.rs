//! Converts protobuf messages to and from JSON as Go's `protojson` does. Generated descriptor
//! tables drive the conversion, so it needs no code per message type.
//!
//! ```text
//!  bytes ─► Values (where one JSON value ends) ─► decode ─► a message in its wire form
//!  a message in its wire form, in any pieces ─► Writer ─► JSON
//! ```
//!
//! The conversion goes directly between JSON and the protobuf wire format, without decoding into
//! structs. A long response can therefore be converted while it streams.
//!
//! *Invariants.*
//! 1. Neither direction recurses. Nested values use heap memory instead of the stack, up to a depth
//!    of [`DEPTH_MAX`].
//! 2. A decoded message has the same encoded size as in Go, because etcd's size limits apply to
//!    that encoding.
//!
//! *Absent.* Field types that no served message uses: floats, maps, `google.protobuf` types and
//! extensions.
//!
//! *Contract.* `encoding/protojson` v1.36 behind the decoder of `encoding/json`, including error
//! texts and positions. The options are: use proto field names, omit zero values, discard unknown
//! fields.

mod base64;
mod decode;
mod number;
mod token;
mod values;
mod writer;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

pub use self::base64::{put as put_base64, read as read_base64};
pub use decode::decode;
pub use values::{DEPTH_MAX, Values, check_syntax};
pub use writer::{Form, Malformed, Writer, put_string};

use thiserror::Error;

/// The error for text that is not valid JSON for the expected message. It holds Go's error text.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Invalid(pub String);

/// The descriptor of a message.
#[derive(Debug)]
pub struct Message {
    /// The fully qualified name of the message type.
    pub name: &'static str,
    /// The fields of the message, in declaration order.
    pub fields: &'static [Field],
}

/// The descriptor of a field.
#[derive(Debug)]
pub struct Field {
    /// The field number in the wire format.
    pub number: u32,
    /// The field name in the `.proto` file. JSON output uses this name, and JSON input may use it.
    pub name: &'static str,
    /// The field name in lowerCamelCase, which JSON input may also use.
    pub json_name: &'static str,
    /// The type of the field.
    pub kind: Kind,
    /// Whether the field is `repeated`.
    pub is_repeated: bool,
    /// The fully qualified name of the oneof that contains the field, if any.
    pub oneof: Option<&'static str>,
}

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// The protobuf type `bool`.
    Bool,
    /// The protobuf type `int64`.
    Int64,
    /// The protobuf type `uint32`.
    Uint32,
    /// The protobuf type `uint64`.
    Uint64,
    /// The protobuf type `string`.
    String,
    /// The protobuf type `bytes`.
    Bytes,
    /// An enum type. Enums are open: a number without a name is also a valid value.
    Enum(&'static Enum),
    /// A nested message type.
    Message(&'static Message),
}

impl Kind {
    /// Returns the name of the type in error messages.
    fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int64 => "int64",
            Self::Uint32 => "uint32",
            Self::Uint64 => "uint64",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Enum(_) => "enum",
            Self::Message(_) => "message",
        }
    }
}

/// The descriptor of an enum.
#[derive(Debug)]
pub struct Enum {
    /// The fully qualified name of the enum.
    pub name: &'static str,
    /// The number and the name of each enum value.
    pub values: &'static [(i32, &'static str)],
}

#[rustfmt::skip]
mod table {
    use super::{Enum, Field, Kind, Message};

    include!("../generated/json.rs");
}

pub use table::*;
