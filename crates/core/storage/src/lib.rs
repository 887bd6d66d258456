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

/// The advice for a lock that another process holds.
const IN_USE_REMEDY: &str = "stop that process, or choose another --data-dir";

/// The advice for a failed operation on a file of the data directory.
pub fn io_remedy(error: &std::io::Error) -> &'static str {
    match disk::is_full(error) {
        true => "make room on that disk or enlarge it, but delete nothing in the data directory",
        false => {
            "check the path, its owner and its mount; if the disk is failing, first copy the data \
             directory to another one"
        }
    }
}

pub mod bolt;
mod crc;
pub mod datadir;
pub mod disk;
pub mod side_file;
pub mod snap;
pub mod wal;
