//! RSA functions that `aws-lc-rs` lacks: the size of a key that it rejects, and the verification of
//! PSS signatures with any salt length, which the `rsa` crate does.
//!
//! *Invariants.* The `rsa` crate sees only public keys, so its timing cannot reveal a secret.
//!
//! *Contract.* RFC 8017, sections 8.1.2 and 9.1.2. Go detects the length of the salt.

use rsa::sha2::digest::{Digest, FixedOutputReset};
use rsa::sha2::{Sha256, Sha384, Sha512};
use rsa::{BoxedUint, Pss, PublicKey};
use x509_parser::der_parser::parse_der;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

use crate::method::Method;

/// The sizes of a modulus that `aws-lc-rs` accepts.
pub(crate) const BITS_MIN: u64 = 2048;
const BITS_MAX: u64 = 8192;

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

/// Whether `method` uses PSS and `signature` is valid for `message`, with a salt of any length.
pub(crate) fn is_pss_signature(
    method: Method,
    public_key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let verifies = match method {
        Method::Ps256 => verifies::<Sha256>,
        Method::Ps384 => verifies::<Sha384>,
        Method::Ps512 => verifies::<Sha512>,
        _ => return false,
    };
    parse_public(public_key).is_some_and(|key| verifies(&key, message, signature))
}

fn parse_public(der: &[u8]) -> Option<PublicKey> {
    let (_, key) = RSAPublicKey::from_der(der).ok()?;
    // The leading zero of a DER integer would make the modulus one word wider than a signature.
    let number =
        |bytes: &[u8]| BoxedUint::from_be_slice_vartime(bytes.strip_prefix(&[0]).unwrap_or(bytes));
    let bits = BITS_MIN as usize..=BITS_MAX as usize;
    PublicKey::new_with_size_limits(number(key.modulus), number(key.exponent), bits).ok()
}

fn verifies<D: Digest + FixedOutputReset>(
    key: &PublicKey,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let any_salt = Pss { salt_len: None, ..Pss::<D>::new() };
    key.verify(any_salt, &D::digest(message), signature).is_ok()
}
