//! Durable storage: the write-ahead log, the database and snapshot files.
//!
//! All file access goes through [`disk`]. The other modules never use file descriptors or `std::fs`
//! directly.

/// The advice appended to every damage error. A damaged directory may hold the only copy of
/// acknowledged writes, unless the other members accept writes: then they are a quorum with all
/// data.
pub const REMEDY: &str = "keep the directory: replace the member only if the others accept writes \
                          without it, otherwise run `quorate utl rescue` on the directories of all \
                          members";

pub mod bolt;
mod crc;
pub mod datadir;
pub mod disk;
pub mod record;
pub mod snap;
pub mod wal;
