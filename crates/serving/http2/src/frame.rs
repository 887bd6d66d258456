//! Frame heads and the constants of the HTTP/2 protocol.
//!
//! ```text
//!  length, 3 bytes | type | flags | stream, 4 bytes | payload
//! ```
//!
//! *Contract.* RFC 9113, sections 4, 6 and 7.

use bytes::BufMut;

/// The connection preface, which a client sends before any frame.
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The length of a frame head.
pub const HEAD_BYTES: usize = 9;

/// The maximum payload size that every HTTP/2 endpoint must accept.
pub const PAYLOAD_BYTES: usize = 16_384;

/// The largest flow-control window and the largest stream ID.
pub const MAX_31: u32 = u32::MAX >> 1;

/// The initial flow-control window that the protocol specifies.
pub const WINDOW_DEFAULT: u32 = 65_535;

/// Frame flags. The meaning of a bit depends on the frame type.
pub mod flag {
    /// On DATA and HEADERS: this is the sender's last frame on the stream.
    pub const END_STREAM: u8 = 0x1;
    /// On SETTINGS and PING: this frame is an acknowledgement.
    pub const ACK: u8 = 0x1;
    /// On HEADERS and CONTINUATION: no CONTINUATION frame follows.
    pub const END_HEADERS: u8 = 0x4;
    /// On DATA and HEADERS: the payload starts with a byte that gives the length of the padding.
    pub const PADDED: u8 = 0x8;
    /// On HEADERS: five bytes of stream priority precede the header fields.
    pub const PRIORITY: u8 = 0x20;
}

/// The frame types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Carries part of a request or response body.
    Data,
    /// Begins a request or a response, or ends it with trailers.
    Headers,
    /// Gives a stream's priority. RFC 9113 deprecates priorities, and they are ignored.
    Priority,
    /// Terminates a stream immediately.
    ResetStream,
    /// Announces the sender's limits for the connection.
    Settings,
    /// Announces a server push, which is a response without a request.
    PushPromise,
    /// Asks the other end to echo the payload.
    Ping,
    /// Starts to close the connection, and names the last stream that is still served.
    GoAway,
    /// Enlarges a flow-control window.
    WindowUpdate,
    /// Continues the header list of the preceding HEADERS frame.
    Continuation,
    /// A frame type that the protocol does not define, and that must be ignored.
    Unknown(u8),
}

impl Kind {
    const KNOWN: [Self; 10] = [
        Self::Data,
        Self::Headers,
        Self::Priority,
        Self::ResetStream,
        Self::Settings,
        Self::PushPromise,
        Self::Ping,
        Self::GoAway,
        Self::WindowUpdate,
        Self::Continuation,
    ];

    fn of(number: u8) -> Self {
        Self::KNOWN.get(usize::from(number)).copied().unwrap_or(Self::Unknown(number))
    }

    fn number(self) -> u8 {
        match self {
            Self::Data => 0,
            Self::Headers => 1,
            Self::Priority => 2,
            Self::ResetStream => 3,
            Self::Settings => 4,
            Self::PushPromise => 5,
            Self::Ping => 6,
            Self::GoAway => 7,
            Self::WindowUpdate => 8,
            Self::Continuation => 9,
            Self::Unknown(number) => number,
        }
    }
}

/// The head of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// The length of the payload.
    pub length: usize,
    /// The frame type.
    pub kind: Kind,
    /// The flags, whose meaning depends on the frame type.
    pub flags: u8,
    /// The stream ID, or 0 for a frame that concerns the whole connection.
    pub stream: u32,
}

impl Head {
    /// Decodes a frame head.
    pub fn read(bytes: [u8; HEAD_BYTES]) -> Self {
        let [a, b, c, kind, flags, stream @ ..] = bytes;
        Self {
            length: u32::from_be_bytes([0, a, b, c]) as usize,
            kind: Kind::of(kind),
            flags,
            // The first bit is reserved.
            stream: u32::from_be_bytes(stream) & MAX_31,
        }
    }

    /// Encodes the frame head. The length must fit in 24 bits.
    pub fn write(self, out: &mut impl BufMut) {
        let [.., a, b, c] = self.length.to_be_bytes();
        let [d, e, f, g] = self.stream.to_be_bytes();
        out.put_slice(&[a, b, c, self.kind.number(), self.flags, d, e, f, g]);
    }

    /// Whether this flag is set.
    pub fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// An HTTP/2 error code, which says why a stream or a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reason(pub u32);

impl Reason {
    /// The stream or connection ended without an error.
    pub const NO_ERROR: Self = Self(0);
    /// The other end violated the protocol, and no more specific code applies.
    pub const PROTOCOL_ERROR: Self = Self(1);
    /// The sender of the error code had an internal failure.
    pub const INTERNAL_ERROR: Self = Self(2);
    /// The other end exceeded a flow-control window.
    pub const FLOW_CONTROL_ERROR: Self = Self(3);
    /// A frame arrived for a stream that was already closed.
    pub const STREAM_CLOSED: Self = Self(5);
    /// A frame had an invalid length.
    pub const FRAME_SIZE_ERROR: Self = Self(6);
    /// The request was not processed, so it is safe to retry.
    pub const REFUSED_STREAM: Self = Self(7);
    /// The stream is no longer needed.
    pub const CANCEL: Self = Self(8);
    /// The HPACK tables of the two ends are out of sync.
    pub const COMPRESSION_ERROR: Self = Self(9);
    /// The other end causes excessive load.
    pub const ENHANCE_YOUR_CALM: Self = Self(11);
}

/// The identifiers of the parameters in a SETTINGS frame.
pub mod setting {
    /// The maximum size of the HPACK table with which the sender decodes headers.
    pub const HEADER_TABLE_SIZE: u16 = 1;
    /// Whether the sender accepts server push.
    pub const ENABLE_PUSH: u16 = 2;
    /// The maximum number of streams that the other end may have open.
    pub const MAX_CONCURRENT_STREAMS: u16 = 3;
    /// The initial flow-control window of each stream.
    pub const INITIAL_WINDOW_SIZE: u16 = 4;
    /// The largest frame payload that the sender accepts.
    pub const MAX_FRAME_SIZE: u16 = 5;
    /// The largest header list that the sender accepts.
    pub const MAX_HEADER_LIST_SIZE: u16 = 6;
}

/// Writes a SETTINGS frame.
pub fn write_settings(out: &mut impl BufMut, settings: &[(u16, u32)]) {
    let length = 6 * settings.len();
    Head { length, kind: Kind::Settings, flags: 0, stream: 0 }.write(out);
    for (number, value) in settings {
        out.put_u16(*number);
        out.put_u32(*value);
    }
}

/// Writes a WINDOW_UPDATE frame.
pub fn write_window_update(out: &mut impl BufMut, stream: u32, bytes: u32) {
    Head { length: 4, kind: Kind::WindowUpdate, flags: 0, stream }.write(out);
    out.put_u32(bytes);
}

/// Writes a RST_STREAM frame.
pub fn write_reset(out: &mut impl BufMut, stream: u32, reason: Reason) {
    Head { length: 4, kind: Kind::ResetStream, flags: 0, stream }.write(out);
    out.put_u32(reason.0);
}

/// Writes a GOAWAY frame. `newest` is the ID of the last stream that is still served.
pub fn write_goaway(out: &mut impl BufMut, newest: u32, reason: Reason, text: &[u8]) {
    Head { length: 8 + text.len(), kind: Kind::GoAway, flags: 0, stream: 0 }.write(out);
    out.put_u32(newest);
    out.put_u32(reason.0);
    out.put_slice(text);
}

/// Writes a PING frame or its acknowledgement.
pub fn write_ping(out: &mut impl BufMut, flags: u8, payload: &[u8]) {
    Head { length: payload.len(), kind: Kind::Ping, flags, stream: 0 }.write(out);
    out.put_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_are_read_as_they_are_written() {
        for number in 0..=255 {
            let kind = Kind::of(number);
            assert_eq!(kind.number(), number);
            let head = Head { length: 0x01_02_03, kind, flags: number, stream: MAX_31 };
            let mut bytes = Vec::new();
            head.write(&mut bytes);
            assert_eq!(bytes[..3], [1, 2, 3]);
            bytes[5] |= 0x80;
            assert_eq!(Head::read(bytes.try_into().expect("nine bytes")), head);
        }
    }
}
