//! RSA functions that `aws-lc-rs` lacks: the size of a key that it rejects, and the verification of
//! PSS signatures with any salt length.
//!
//! *Invariants.* This module handles only public values, so it need not run in constant time.
//!
//! *Contract.* RFC 8017, sections 8.1.2 and 9.1.2. Go detects the length of the salt.

use aws_lc_rs::digest::{Algorithm, digest};
use x509_parser::der_parser::parse_der;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

/// The sizes of a modulus that `aws-lc-rs` accepts.
pub(crate) const BITS_MIN: u64 = 2048;
const BITS_MAX: u64 = 8192;

/// The last byte of a PSS-encoded message.
const TRAILER: u8 = 0xbc;

/// The size of a public key in the form of PKCS #1.
pub(crate) fn public_bits(der: &[u8]) -> Option<u64> {
    Some(BigUint::from_bytes_be(RSAPublicKey::from_der(der).ok()?.1.modulus).bits())
}

/// The size of a private key in the form of PKCS #1 or PKCS #8.
pub(crate) fn private_bits(der: &[u8]) -> Option<u64> {
    let modulus_bits = |der: &[u8]| {
        let (_, key) = parse_der(der).ok()?;
        Some(key.as_sequence().ok()?.get(1)?.as_biguint().ok()?.bits())
    };
    modulus_bits(der).or_else(|| {
        let (_, wrapper) = parse_der(der).ok()?;
        modulus_bits(wrapper.as_sequence().ok()?.get(2)?.as_slice().ok()?)
    })
}

/// Whether `signature` is a PSS signature of `message`, with a salt of any length.
pub(crate) fn is_pss_signature(
    public_key: &[u8],
    algorithm: &'static Algorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    recover(public_key, signature)
        .and_then(|(encoded, bits)| is_encoding_of(message, &encoded, bits, algorithm))
        .unwrap_or(false)
}

/// The encoded message in a signature, and its length in bits.
fn recover(public_key: &[u8], signature: &[u8]) -> Option<(Vec<u8>, u64)> {
    let (_, key) = RSAPublicKey::from_der(public_key).ok()?;
    let (modulus, number) =
        (BigUint::from_bytes_be(key.modulus), BigUint::from_bytes_be(signature));
    if !(BITS_MIN..=BITS_MAX).contains(&modulus.bits())
        || signature.len() as u64 != modulus.bits().div_ceil(8)
        || number >= modulus
    {
        return None;
    }
    let encoded = number.modpow(&BigUint::from(key.try_exponent().ok()?), &modulus);
    let bits = modulus.bits() - 1;
    if encoded.bits() > bits {
        return None;
    }
    let mut bytes = encoded.to_bytes_le();
    bytes.resize(bits.div_ceil(8) as usize, 0);
    bytes.reverse();
    Some((bytes, bits))
}

fn is_encoding_of(
    message: &[u8],
    encoded: &[u8],
    bits: u64,
    algorithm: &'static Algorithm,
) -> Option<bool> {
    let encoded = encoded.strip_suffix(&[TRAILER])?;
    let (masked, hash) = encoded.split_at(encoded.len().checked_sub(algorithm.output_len())?);
    let mut block = masked.to_vec();
    for (counter, chunk) in (0_u32..).zip(block.chunks_mut(hash.len())) {
        let mask = digest(algorithm, &[hash, &counter.to_be_bytes()].concat());
        chunk.iter_mut().zip(mask.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
    }
    *block.first_mut()? &= 0xff >> (bits.next_multiple_of(8) - bits);
    // The block is zeros, a one, and the salt.
    let salt = block[block.iter().position(|byte| *byte != 0)?..].strip_prefix(&[1])?;
    let salted = [&[0; 8], digest(algorithm, message).as_ref(), salt].concat();
    Some(digest(algorithm, &salted).as_ref() == hash)
}
