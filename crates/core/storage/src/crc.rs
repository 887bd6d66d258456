//! Locates a single flipped bit from a CRC-32C mismatch.

/// The CRC-32C polynomial, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Finds the byte, in data of `len` bytes, where one flipped bit changes the CRC by `difference`.
///
/// A CRC is linear: each bit contributes a fixed difference regardless of the other bits, and the
/// preceding bit's contribution is one more step of the shift register.
pub(crate) fn wrong_byte(len: usize, difference: u32) -> Option<usize> {
    let mut contribution = POLYNOMIAL;
    for byte in (0..len).rev() {
        for _ in 0..8 {
            if contribution == difference {
                return Some(byte);
            }
            let carry = contribution & 1;
            contribution = (contribution >> 1) ^ if carry == 1 { POLYNOMIAL } else { 0 };
        }
    }
    None
}
