//! Recognizes a snapshot that another tool has compressed or archived, so that it is not called
//! damaged.

use std::path::Path;

use storage::disk::{Disk, Open};

/// The offset and the bytes of each signature. A database has zeros at both offsets.
const SIGNATURES: [(u64, &[u8], &str); 8] = [
    (0, b"\x1f\x8b", "compressed with gzip"),
    (0, b"BZh", "compressed with bzip2"),
    (0, b"\xfd7zXZ\0", "compressed with xz"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4"),
    (0, b"PK\x03\x04", "a zip archive"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive"),
    (257, b"ustar", "a tar archive"),
];

/// The cause and the remedy if the file at `path` must be unpacked. The text calls the file `name`.
pub fn packed_reason(disk: &dyn Disk, path: &Path, name: &str) -> Option<String> {
    let file = disk.open(path, Open::Read).ok()?;
    let (.., what) = SIGNATURES.iter().find(|(offset, signature, _)| {
        let mut found = vec![0; signature.len()];
        file.read_exact_at(&mut found, *offset).is_ok() && found == *signature
    })?;
    Some(format!("{name} is {what}; unpack it, and use the snapshot inside"))
}
