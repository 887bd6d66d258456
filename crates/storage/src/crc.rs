//! Explains a CRC-32C mismatch by one flipped bit.

/// The CRC-32C polynomial, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The byte of `len` bytes of data in which one flipped bit changes the checksum by `difference`.
///
/// A checksum is linear: a bit contributes the same difference whatever the other bits are, and
/// the contribution of the bit before is one step of the shift register further.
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
