//! Turns files into typed durable structures: the write-ahead log, the database, snapshot files.
//!
//! Everything uses one interface to the file system, [`disk`]; above it there is no parent
//! directory, file descriptor or `std::fs`.

/// The advice at the end of every line about damage. A damaged directory may have the only copy of
/// acknowledged writes. Members that accept writes without it are a quorum, which has them all.
pub const REMEDY: &str = "keep the directory: replace the member only if the others accept writes \
                          without it, otherwise run `quorate utl rescue` on the directories of all \
                          members";

pub mod bolt;
mod crc;
pub mod datadir;
pub mod disk;
pub mod snap;
pub mod wal;
