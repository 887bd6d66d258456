//! Locates the member's data directory.

use config::Config;
use storage::datadir::DataDir;

/// The member's data directory.
pub(crate) fn of(config: &Config) -> DataDir {
    let directory = DataDir::new(&config.data_dir);
    if config.wal_dir.is_empty() { directory } else { directory.with_wal(&config.wal_dir) }
}
