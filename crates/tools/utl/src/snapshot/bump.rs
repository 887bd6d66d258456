//! Raises the revision of a restored database, and marks the history before it as compacted.

use base::Revision;
use cli::failure::{Outcome, fail};
pub use worker::restored::{REVISION_MARGIN, raise_revision as write};

/// Adds `bump` to the revision `latest`.
pub fn add(latest: Revision, bump: u64) -> Outcome<Revision> {
    worker::restored::bumped(latest, bump).ok_or_else(|| {
        fail(format!(
            "--bump-revision is too large: added to the latest revision {latest}, it leaves no \
             room for later revisions"
        ))
    })
}
