//! gRPC status codes, with their wire numbers and their names in grpc-go and in the specification.
//!
//! *Contract.* `codes/codes.go` and `codes/code_string.go` of grpc-go; "Status codes and their use
//! in gRPC" for the names of the specification.

macro_rules! codes {
    ($($(#[$doc:meta])+ $code:ident = $number:literal, $name:literal, $constant:literal;)+) => {
        /// The status code with which a gRPC call ends.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(i32)]
        pub enum Code {
            $($(#[$doc])+ $code = $number,)+
        }

        impl Code {
            /// All status codes, indexed by their wire number.
            pub const ALL: [Self; 17] = [$(Self::$code),+];

            /// Returns the name that grpc-go prints. etcd uses this name in logs and metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)+
                }
            }

            /// Returns the name in the gRPC specification. Traces use this name.
            pub const fn constant(self) -> &'static str {
                match self {
                    $(Self::$code => $constant,)+
                }
            }
        }
    };
}

codes! {
    /// The call succeeded.
    Ok = 0, "OK", "OK";
    /// The caller canceled the call.
    Canceled = 1, "Canceled", "CANCELLED";
    /// An error that has no more specific code.
    Unknown = 2, "Unknown", "UNKNOWN";
    /// The request is invalid, regardless of the server's state.
    InvalidArgument = 3, "InvalidArgument", "INVALID_ARGUMENT";
    /// The deadline passed before the call finished.
    DeadlineExceeded = 4, "DeadlineExceeded", "DEADLINE_EXCEEDED";
    /// The requested entity does not exist.
    NotFound = 5, "NotFound", "NOT_FOUND";
    /// The entity to be created already exists.
    AlreadyExists = 6, "AlreadyExists", "ALREADY_EXISTS";
    /// The caller is authenticated but lacks the required permission.
    PermissionDenied = 7, "PermissionDenied", "PERMISSION_DENIED";
    /// A quota or a limit has been reached.
    ResourceExhausted = 8, "ResourceExhausted", "RESOURCE_EXHAUSTED";
    /// The server's current state does not allow the operation.
    FailedPrecondition = 9, "FailedPrecondition", "FAILED_PRECONDITION";
    /// The operation conflicted with a concurrent operation.
    Aborted = 10, "Aborted", "ABORTED";
    /// The request refers to a position outside the valid range.
    OutOfRange = 11, "OutOfRange", "OUT_OF_RANGE";
    /// The server does not implement the method.
    Unimplemented = 12, "Unimplemented", "UNIMPLEMENTED";
    /// An internal error, such as a malformed message.
    Internal = 13, "Internal", "INTERNAL";
    /// The server is temporarily unavailable. The client may retry, possibly on another member.
    Unavailable = 14, "Unavailable", "UNAVAILABLE";
    /// Stored data is corrupt or lost.
    DataLoss = 15, "DataLoss", "DATA_LOSS";
    /// The request has no valid credentials.
    Unauthenticated = 16, "Unauthenticated", "UNAUTHENTICATED";
}

impl Code {
    /// Returns the status code with this wire number, or `None` if the number is unknown.
    pub fn from_number(number: i32) -> Option<Self> {
        usize::try_from(number).ok().and_then(|at| Self::ALL.get(at).copied())
    }

    /// Returns the wire number of the status code.
    pub const fn number(self) -> i32 {
        self as i32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_indexed_by_their_number() {
        for (at, code) in (0..).zip(Code::ALL) {
            assert_eq!((code.number(), Code::from_number(at)), (at, Some(code)));
        }
        assert_eq!((Code::from_number(17), Code::from_number(-1)), (None, None));
    }

    #[test]
    fn both_names_have_the_same_letters() {
        for code in Code::ALL {
            let letters = code.constant().replace('_', "").to_lowercase();
            // The specification spells CANCELLED with two Ls, and grpc-go with one.
            assert_eq!(letters.replace("cancelled", "canceled"), code.name().to_lowercase());
        }
    }
}
