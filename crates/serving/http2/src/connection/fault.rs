//! Protocol errors that a client can cause.

use crate::frame::Reason;

/// A protocol error, which ends either the whole connection or one stream.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Connection(Reason, &'static [u8]),
    Stream(u32, Reason),
}

pub(super) fn connection_error(reason: Reason) -> Fault {
    Fault::Connection(reason, b"")
}
