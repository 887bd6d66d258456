//! Protocol errors of a client.

use crate::frame::Reason;

/// What was broken, and what ends with it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Connection(Reason, &'static [u8]),
    Stream(u32, Reason),
}

pub(super) fn broken(reason: Reason) -> Fault {
    Fault::Connection(reason, b"")
}
