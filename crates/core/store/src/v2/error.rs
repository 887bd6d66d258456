//! The errors of the v2 API.

use std::fmt;

use bytes::Bytes;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $text:literal;)+) => {
        /// A v2 error code, with the same number as in etcd.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u32)]
        pub enum Code {
            $($(#[$doc])* $name = $number,)+
        }

        impl Code {
            /// etcd's message for this error code.
            pub fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }
        }
    };
}

codes! {
    /// The key does not exist.
    KeyNotFound = 100, "Key not found";
    /// The key's value or index differs from what the request expects.
    TestFailed = 101, "Compare failed";
    /// The path is a directory, but the request needs a key with a value.
    NotFile = 102, "Not a file";
    /// The path is a key with a value, but the request needs a directory.
    NotDir = 104, "Not a directory";
    /// The key already exists.
    NodeExists = 105, "Key already exists";
    /// The root cannot be changed.
    RootReadOnly = 107, "Root is read only";
    /// The directory is not empty.
    DirNotEmpty = 108, "Directory not empty";
    /// The caller lacks permission for the request.
    Unauthorized = 110, "The request requires user authentication";
    /// The `prevValue` parameter is empty.
    PrevValueRequired = 201, "PrevValue is Required in POST form";
    /// The TTL is not a number.
    TtlNotNumber = 202, "The given TTL in POST form is not a number";
    /// The index is not a number.
    IndexNotNumber = 203, "The given index in POST form is not a number";
    /// A parameter has an invalid value.
    InvalidField = 209, "Invalid field";
    /// The form parameters cannot be parsed.
    InvalidForm = 210, "Invalid POST form";
    /// A TTL refresh must not have a value.
    RefreshValue = 211, "Value provided on refresh";
    /// A TTL refresh must have a TTL.
    RefreshTtlRequired = 212, "A TTL must be provided on refresh";
    /// The cluster cannot process the request at the moment.
    RaftInternal = 300, "Raft Internal Error";
    /// The history no longer has all events from the requested index onwards.
    EventIndexCleared = 401, "The event in requested index is outdated and cleared";
}

/// The rejection of a v2 request.
#[derive(Clone, PartialEq, Eq)]
pub struct Refused {
    /// The error code.
    pub code: Code,
    /// The details of the error: the key, or the values that differ.
    pub cause: Bytes,
    /// The index of the store's last change.
    pub index: u64,
}

impl fmt::Debug for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}) [{}]", self.code.text(), self.cause.escape_ascii(), self.index)
    }
}
