//! The reader of all PEM files. It finds the blocks, and rustls decodes them.
//!
//! *Invariants.* Each block of a file is read, or is listed as skipped. A block that is indented or
//! commented out is never read, so such a CA is not trusted.
//!
//! *Contract.* `NewCertPool` of `client/pkg/tlsutil` of etcd v3.7; `AppendCertsFromPEM` of Go's
//! `crypto/x509` for the machine's own authorities.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::Note;
use super::certificate::{self, sequence};

pub(super) const CERTIFICATE: &str = "CERTIFICATE";
pub(super) const PRIVATE_KEY: &str = "PRIVATE KEY";

/// The labels of a certificate. `openssl -trustout` and old OpenSSL write the last two.
pub(super) const CERTIFICATES: [&str; 3] = [CERTIFICATE, "TRUSTED CERTIFICATE", "X509 CERTIFICATE"];

const BEGIN: &str = "-----BEGIN";
const END: &str = "-----END";
const DASHES: &str = "-----";
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why a block is skipped, and the remedy.
const INDENTED: &str = "is indented or commented out; start its lines in column 1, or remove it";
const NO_BEGIN: &str = "has no valid BEGIN line; replace the block";
const NO_END: &str = "has no END line; replace the block";
pub(super) const DAMAGED: &str = "is damaged; replace the block";
pub(super) const UNUSED: &str = "has a label that this file cannot use; remove the block";

/// The blocks of a file. It has no `Debug`, because a block may be a key.
#[derive(Default)]
pub struct Pem {
    pub(super) blocks: Vec<Block>,
    pub(super) skipped: Vec<Skipped>,
    /// Whether the file ends inside a block, as it does while it is being written.
    is_cut: bool,
}

/// The text from a BEGIN line to an END line.
pub struct Block {
    pub(super) label: String,
    base64: String,
    line: usize,
    /// Whether Go finds the block too. Damage to any other block does not invalidate a CA file.
    is_plain: bool,
}

/// A block that is not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("the PEM block at line {line} {cause}")]
pub struct Skipped {
    line: usize,
    cause: &'static str,
}

impl Block {
    /// The contents, unless the Base64 is invalid.
    pub fn der(&self) -> Option<Vec<u8>> {
        // Under this label, rustls decodes in constant time.
        let text = format!("{BEGIN} {PRIVATE_KEY}-----\n{}\n{END} {PRIVATE_KEY}-----", self.base64);
        let decoded = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).ok()?;
        Some(decoded.secret_pkcs8_der().to_vec())
    }

    /// The block in its standard form, for a library that takes only PEM.
    pub fn text(&self) -> String {
        let Self { label, base64, .. } = self;
        format!("{BEGIN} {label}-----\n{base64}{END} {label}-----\n")
    }

    pub(super) fn skip(&self, cause: &'static str) -> Skipped {
        Skipped { line: self.line, cause }
    }

    /// Whether this is a certificate, under any of its labels.
    pub fn is_certificate(&self) -> bool {
        CERTIFICATES.contains(&self.label.as_str())
    }

    /// Whether this is a key or its parameters, which often share a file with certificates.
    pub(super) fn is_key(&self) -> bool {
        // The label has dashes if blocks have lost their line ends.
        let label = &self.label;
        (label.ends_with(" KEY") || label.ends_with(" PARAMETERS")) && !label.contains(DASHES)
    }

    /// The leading certificate, without the trust settings that OpenSSL may append.
    pub(super) fn certificate(&self) -> Option<CertificateDer<'static>> {
        let mut der = self.der()?;
        der.truncate(der.len() - sequence(&der)?.1.len());
        certificate::parse(&der).is_some().then(|| der.into())
    }
}

impl Pem {
    /// Finds the blocks in UTF-8 or UTF-16 with any line ends, also in files that `cat` has joined.
    pub fn parse(file: &[u8]) -> Self {
        let (mut pem, mut open, mut is_skipping) = (Self::default(), None::<Block>, false);
        for (number, line) in (1..).zip(decode(file).lines()) {
            let mut is_plain = !line.contains(BYTE_ORDER_MARK);
            let line = line.replace(BYTE_ORDER_MARK, "");
            let mut line = line.as_str();
            if let Some(block) = open.take_if(|_| line.starts_with(END)) {
                pem.blocks.push(block);
                // The next block follows at once if a joined file had no final line end.
                // The dashes of its BEGIN line must not complete an END line that is cut off.
                let rest = &line[END.len()..];
                let closed = rest.split(BEGIN).next().and_then(|own| own.find(DASHES));
                line = closed.map_or(rest, |at| &rest[at + DASHES.len()..]);
                is_plain = false;
            }
            let skip = |cause| Skipped { line: number, cause };
            if let Some(label) = line.strip_prefix(BEGIN) {
                pem.skipped.extend(open.take().map(|block| block.skip(NO_END)));
                is_plain &= label.starts_with(' ');
                let label = label.trim().strip_suffix(DASHES).unwrap_or(label).trim().to_owned();
                open = Some(Block { label, base64: String::new(), line: number, is_plain });
                is_skipping = false;
            } else if line.contains(BEGIN) {
                pem.skipped.push(skip(INDENTED));
                is_skipping = true;
            } else if line.contains(END) && !std::mem::take(&mut is_skipping) && open.is_none() {
                pem.skipped.push(skip(NO_BEGIN));
            }
            if let Some(block) = open.as_mut().filter(|it| it.line < number && !line.is_empty()) {
                block.base64.extend([line, "\n"]);
            }
        }
        pem.is_cut = open.as_ref().is_some_and(|block| block.is_plain);
        pem.skipped.extend(open.map(|block| block.skip(NO_END)));
        pem
    }

    /// The blocks that are complete, and start in the first column.
    pub fn blocks(&self) -> &[Block] {
        &self.blocks
    }

    /// All other blocks.
    pub fn skipped(&self) -> &[Skipped] {
        &self.skipped
    }

    pub(super) fn labels(&self) -> Vec<&str> {
        self.blocks.iter().map(|block| block.label.as_str()).collect()
    }

    /// Decodes the blocks with one of the `labels`, and skips the others except for keys. `None` if
    /// the file is cut off or has an invalid block.
    pub(super) fn take<T>(
        &mut self,
        labels: &[&str],
        decode: fn(&Block) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut taken = Vec::new();
        for block in self.blocks.iter().filter(|block| !block.is_key()) {
            match labels.contains(&block.label.as_str()).then(|| decode(block)) {
                Some(Some(value)) => taken.push(value),
                Some(None) if block.is_plain => return None,
                Some(None) => self.skipped.push(block.skip(DAMAGED)),
                None => self.skipped.push(block.skip(UNUSED)),
            }
        }
        (!self.is_cut).then_some(taken)
    }

    /// The first block whose label ends in `PRIVATE KEY`. As in Go, the rest of the label says
    /// nothing about the key's format.
    pub fn private_key(&self) -> Option<&Block> {
        self.blocks.iter().find(|block| block.label.ends_with(PRIVATE_KEY))
    }

    /// Whether the file contains a password-protected private key.
    pub(super) fn has_encrypted_key(&self) -> bool {
        let is_header = |line: &str| line.starts_with("Proc-Type:") && line.contains("ENCRYPTED");
        (self.blocks.iter())
            .any(|it| it.label == "ENCRYPTED PRIVATE KEY" || it.base64.lines().any(is_header))
    }

    /// One warning about the skipped blocks of the file at `path`, if there are any.
    pub(super) fn warning(&self, path: &str) -> Option<Note> {
        let (first, count) = (self.skipped.iter().min()?.to_string(), self.skipped.len());
        let fields = vec![("file", path.into()), ("blocks", count.to_string()), ("error", first)];
        Some(Note { is_warning: true, msg: "skipped blocks of a PEM file", fields })
    }

    /// Adds the first skipped block to an error that it may have caused.
    pub(super) fn explain(&self, error: &str) -> super::TlsError {
        let cause = self.skipped.iter().min().map(|first| format!(": {first}"));
        super::TlsError(format!("{error}{}", cause.unwrap_or_default()))
    }
}

/// Converts a file to text with Unix line ends. PEM is ASCII, so UTF-16 only adds null bytes and a
/// byte order mark. Both become [`BYTE_ORDER_MARK`], which also suits a file of several encodings.
fn decode(file: &[u8]) -> String {
    let mut text = String::with_capacity(file.len());
    for chunk in file.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().first().map(|byte| match byte {
            0xfe | 0xff => BYTE_ORDER_MARK,
            other => char::from(*other),
        }));
    }
    let text = text.replace("\r\0\n", "\0\n").replace("\r\n", "\n");
    text.replace(['\r', '\u{85}'], "\n").replace('\0', "\u{feff}")
}

/// The first skipped block of the file at `path`. A pipe is not examined, because that empties it.
pub fn first_skipped(path: &str) -> Option<Skipped> {
    let file = std::path::Path::new(path).is_file().then(|| super::file::contents(path))?;
    Pem::parse(&file.ok()?).skipped.into_iter().min()
}

/// Parses all certificates in `file`. `None` if a certificate block is invalid.
pub(super) fn certificates(file: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    Pem::parse(file).take(&CERTIFICATES, Block::certificate)
}

/// Parses the certificates in `file`, skipping invalid blocks.
pub(super) fn readable_certificates(file: &[u8]) -> Vec<CertificateDer<'static>> {
    let blocks = Pem::parse(file).blocks.into_iter().filter(Block::is_certificate);
    blocks.filter_map(|block| block.certificate()).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_cut_end_line_hides_no_block() {
        let block = "-----BEGIN A-----\nAA==\n-----END A-----";
        for length in block.find(END).unwrap()..=block.len() {
            let pem = Pem::parse(format!("{block:.length$}-----BEGIN B-----\nAA").as_bytes());
            assert!(!pem.skipped.is_empty(), "{length}");
        }
    }

    #[test]
    fn a_certificate_counts_under_each_of_its_names() {
        let key = KeyPair::generate().unwrap();
        let made = CertificateParams::new(vec!["a".to_owned()]).unwrap().self_signed(&key).unwrap();
        let plain = made.pem();
        for label in ["CERTIFICATE", "TRUSTED CERTIFICATE", "X509 CERTIFICATE"] {
            let text = format!("# one\n{}", plain.replace("CERTIFICATE", label));
            let found = certificates(text.as_bytes()).unwrap();
            assert_eq!(found, [made.der().clone()], "{label}");
        }
        assert_eq!(certificates(b"no blocks"), Some(Vec::new()));
        assert_eq!(certificates(plain.replace("MII", "MMM").as_bytes()), None);
        assert_eq!(certificates(format!("{plain}{plain:.100}").as_bytes()), None);
        assert!(!Pem::parse(key.serialize_pem().as_bytes()).has_encrypted_key());
        let encrypted = key.serialize_pem().replacen("-\n", "-\r\nProc-Type: 4,ENCRYPTED\r\n", 1);
        assert!(Pem::parse(encrypted.as_bytes()).has_encrypted_key());
    }
}
