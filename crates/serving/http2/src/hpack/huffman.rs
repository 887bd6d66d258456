//! The Huffman code of HPACK.
//!
//! *Invariants.* The decoded text is at most 8/5 times as long as its encoding.
//!
//! *Contract.* RFC 7541, appendix B. The code is canonical, so it can be derived from the code
//! length of each symbol.

use super::Malformed;

/// The code length of each byte value, in bits.
const LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

/// The length of the longest code, in bits.
const BITS_MAX: usize = 30;

/// Codes up to this many bits, which include all digits and letters, are decoded by a table lookup.
const SHORT_BITS: usize = 8;

/// The decoding tables of the Huffman code.
struct Code {
    /// All byte values, sorted by their codes.
    bytes: [u8; 256],
    /// For each code length: the first code, the number of codes, and their start index in `bytes`.
    lengths: [(u32, u32, u32); BITS_MAX + 1],
    /// For each value of the next eight bits: the decoded byte and its code length. The length is 0
    /// if the code is longer than eight bits.
    short: [(u8, u8); 1 << SHORT_BITS],
}

static CODE: Code = {
    let mut code = Code {
        bytes: [0; 256],
        lengths: [(0, 0, 0); BITS_MAX + 1],
        short: [(0, 0); 1 << SHORT_BITS],
    };
    let (mut length, mut next, mut first) = (1, 0, 0);
    while length <= BITS_MAX {
        first <<= 1;
        let begin = next;
        let mut byte = 0;
        while byte < 256 {
            if LENGTHS[byte] as usize == length {
                code.bytes[next] = byte as u8;
                if length <= SHORT_BITS {
                    let free = SHORT_BITS - length;
                    let at = (first as usize + next - begin) << free;
                    let mut rest = 0;
                    while rest < 1 << free {
                        code.short[at + rest] = (byte as u8, length as u8);
                        rest += 1;
                    }
                }
                next += 1;
            }
            byte += 1;
        }
        let count = (next - begin) as u32;
        code.lengths[length] = (first, count, begin as u32);
        first += count;
        length += 1;
    }
    code
};

/// Decodes a Huffman-coded string and appends it to `out`.
pub(super) fn decode(text: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    // The low `have` bits of `bits` are not decoded yet.
    let (mut bits, mut have) = (0_u64, 0);
    let mut input = text.iter();
    loop {
        while have <= 56
            && let Some(byte) = input.next()
        {
            bits = bits << 8 | u64::from(*byte);
            have += 8;
        }
        if have == 0 {
            return Ok(());
        }
        // Take the next 32 bits, and fill up with ones after the end of the input, as padding does.
        let next = match have {
            32.. => (bits >> (have - 32)) as u32,
            _ => (bits << (32 - have)) as u32 | u32::MAX >> have,
        };
        match symbol(next) {
            Some((byte, length)) if length <= have => {
                out.push(byte);
                have -= length;
            }
            // The remaining bits are valid padding: fewer than eight bits, all ones.
            _ if have < 8 && next == u32::MAX => return Ok(()),
            _ => return Err(Malformed),
        }
    }
}

/// Decodes the symbol at the start of `bits`. Returns the byte and its code length.
fn symbol(bits: u32) -> Option<(u8, usize)> {
    let (byte, length) = CODE.short[(bits >> (32 - SHORT_BITS)) as usize];
    if length != 0 {
        return Some((byte, usize::from(length)));
    }
    (SHORT_BITS + 1..=BITS_MAX).find_map(|length| {
        let (first, count, begin) = CODE.lengths[length];
        let position = (bits >> (32 - length)).checked_sub(first).filter(|at| *at < count)?;
        Some((CODE.bytes[(begin + position) as usize], length))
    })
}

/// Huffman-codes a string, as the test clients need.
#[cfg(test)]
pub(crate) fn encode(text: &[u8]) -> Vec<u8> {
    let mut bits = Vec::new();
    for byte in text {
        let length = usize::from(LENGTHS[usize::from(*byte)]);
        let (first, _, begin) = CODE.lengths[length];
        let of_length = &CODE.bytes[begin as usize..];
        let position = of_length.iter().position(|of| of == byte).expect("every byte has a code");
        let code = first + position as u32;
        bits.extend((0..length).rev().map(|shift| (code >> shift & 1) as u8));
    }
    bits.resize(bits.len().next_multiple_of(8), 1);
    bits.chunks(8).map(|byte| byte.iter().fold(0, |byte, bit| byte << 1 | bit)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(code: &[u8]) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        decode(code, &mut out).ok().map(|()| out)
    }

    #[test]
    fn texts_of_the_rfc_are_read() {
        // RFC 7541, C.4.1 and C.6.1.
        for (code, text) in [
            ("f1e3c2e5f23a6ba0ab90f4ff", "www.example.com"),
            ("6402", "302"),
            ("9d29ad171863c78f0b97c8e9ae82ae43d3", "https://www.example.com"),
        ] {
            let bytes: Vec<u8> = (0..code.len() / 2)
                .map(|at| u8::from_str_radix(&code[2 * at..2 * at + 2], 16).expect("digits"))
                .collect();
            assert_eq!(decoded(&bytes).as_deref(), Some(text.as_bytes()));
            assert_eq!(encode(text.as_bytes()), bytes);
        }
    }

    #[test]
    fn every_byte_round_trips_and_invalid_padding_is_rejected() {
        for byte in 0..=255 {
            assert_eq!(decoded(&encode(&[byte; 3])), Some(vec![byte; 3]));
        }
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decoded(&encode(&all)), Some(all));
        assert_eq!(decoded(&[0xff; 3]), None, "padding of more than a byte");
        assert_eq!(decoded(&[0xff]), None, "a byte of padding");
        assert_eq!(decoded(&[0xff; 4]), None, "the EOS symbol");
        assert_eq!(decoded(&[0xff; 12]), None, "the EOS symbol followed by more bits");
        assert_eq!(decoded(&[0b0000_0000]), None, "padding with zeros");
        assert_eq!(decoded(&[]), Some(vec![]));
    }
}
