//! Loads signing keys from PEM files in all common forms, or a raw shared secret.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ED25519, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair, UnparsedPublicKey,
    VerificationAlgorithm,
};
use net::tls::pem::{Block, Pem};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::method::{Family, Method};
use crate::{Error, rsa};

enum Signer {
    Secret(Box<hmac::Key>),
    Rsa(RsaKeyPair),
    Curve(EcdsaKeyPair),
    Edwards(Ed25519KeyPair),
    /// A public key alone, which can verify tokens but not sign them.
    None,
}

/// The keys that sign and verify tokens.
pub struct Keys {
    method: Method,
    signer: Signer,
    /// The raw public key, without its algorithm identifier.
    public: Vec<u8>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The key material must not reach a log.
        f.debug_struct("Keys").field("method", &self.method).finish_non_exhaustive()
    }
}

/// The contents of the blocks of a PEM file; empty if the file is not PEM.
fn sections(file: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    Vec::from_iter(Pem::parse(file).blocks().iter().filter_map(Block::der)).into_iter()
}

/// Extracts the raw public key from a public key file or a certificate, whatever its label says.
fn read_public(file: &[u8]) -> Option<Vec<u8>> {
    let bits = |info: &SubjectPublicKeyInfo<'_>| info.subject_public_key.data.to_vec();
    sections(file).find_map(|der| {
        let der = &der;
        let wrapped = SubjectPublicKeyInfo::from_der(der).ok().map(|(_, info)| bits(&info));
        wrapped
            .or_else(|| Some(bits(x509_parser::parse_x509_certificate(der).ok()?.1.public_key())))
            // A private key also begins with two integers, the first of which is its version.
            .or_else(|| rsa::public_bits(der).filter(|bits| *bits > 1).map(|_| der.clone()))
    })
}

fn read_private(family: &Family, file: &[u8]) -> Option<Signer> {
    sections(file).find_map(|der| {
        let der = &der[..];
        match family {
            Family::Secret(_) => None,
            Family::Rsa(..) => RsaKeyPair::from_pkcs8(der)
                .or_else(|_| RsaKeyPair::from_der(der))
                .ok()
                .map(Signer::Rsa),
            Family::Curve(signing, _) => EcdsaKeyPair::from_pkcs8(signing, der)
                .or_else(|_| EcdsaKeyPair::from_private_key_der(signing, der))
                .ok()
                .map(Signer::Curve),
            Family::Edwards => {
                Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok().map(Signer::Edwards)
            }
        }
    })
}

impl Keys {
    /// Loads keys from the contents of their files. With only a public key, tokens can be verified
    /// but not signed.
    pub fn read(method: Method, public: &[u8], private: &[u8]) -> Result<Self, Error> {
        let family = method.family();
        if let Family::Secret(algorithm) = family {
            // `echo "$UNSET" >file` writes a line break, which is no secret either.
            if private.trim_ascii().is_empty() {
                return Err(Error::MissingKey);
            }
            let signer = Signer::Secret(Box::new(hmac::Key::new(algorithm, private)));
            return Ok(Self { method, signer, public: Vec::new() });
        }
        let given = match public {
            [] => None,
            file => Some(read_public(file).ok_or(Error::Key("public"))?),
        };
        if let Family::Rsa(..) = family {
            let private_bits = sections(private).find_map(|der| rsa::private_bits(&der));
            let public_bits = given.as_deref().and_then(rsa::public_bits);
            for (kind, bits) in [("private", private_bits), ("public", public_bits)] {
                if let Some(bits) = bits.filter(|bits| *bits < rsa::BITS_MIN) {
                    return Err(Error::ShortKey(kind, bits));
                }
            }
        }
        let signer = match private {
            [] => Signer::None,
            file => read_private(&family, file).ok_or(Error::Key("private"))?,
        };
        let own = match &signer {
            Signer::Rsa(pair) => pair.public_key().as_ref().to_vec(),
            Signer::Curve(pair) => pair.public_key().as_ref().to_vec(),
            Signer::Edwards(pair) => pair.public_key().as_ref().to_vec(),
            Signer::Secret(_) | Signer::None => given.clone().ok_or(Error::MissingKey)?,
        };
        if given.is_some_and(|given| given != own) {
            return Err(Error::Mismatch);
        }
        Ok(Self { method, signer, public: own })
    }

    /// The raw public key. `None` for a shared secret, which has no public part.
    pub fn public(&self) -> Option<&[u8]> {
        (!self.public.is_empty()).then_some(&self.public)
    }

    pub(crate) fn method(&self) -> Method {
        self.method
    }

    pub(crate) fn signature(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let random = SystemRandom::new();
        match (&self.signer, self.method.family()) {
            (Signer::Secret(key), _) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            (Signer::Rsa(pair), Family::Rsa(encoding, _)) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(encoding, &random, message, &mut signature)
                    .map_err(|_| Error::Key("private"))?;
                Ok(signature)
            }
            (Signer::Curve(pair), _) => {
                let signature = pair.sign(&random, message).map_err(|_| Error::Key("private"))?;
                Ok(signature.as_ref().to_vec())
            }
            (Signer::Edwards(pair), _) => Ok(pair.sign(message).as_ref().to_vec()),
            (Signer::Rsa(_) | Signer::None, _) => Err(Error::VerifyOnly),
        }
    }

    pub(crate) fn is_by_us(&self, message: &[u8], signature: &[u8]) -> bool {
        let verifies = |by: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(by, &self.public).verify(message, signature).is_ok()
        };
        match (self.method.family(), &self.signer) {
            (Family::Secret(_), Signer::Secret(key)) => {
                hmac::verify(key, message, signature).is_ok()
            }
            (Family::Secret(_), _) => false,
            (Family::Rsa(_, by), _) => {
                verifies(by) || rsa::is_pss_signature(self.method, &self.public, message, signature)
            }
            (Family::Curve(_, by), _) => verifies(by),
            (Family::Edwards, _) => verifies(&ED25519),
        }
    }
}
