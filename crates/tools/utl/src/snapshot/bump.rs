//! Raises the revision of a restored database, and marks the history before it as compacted.

use base::Revision;
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Values;
pub use worker::restored::{REVISION_MARGIN, raise_revision as write};

use super::restore::{BUMP_REVISION, MARK_COMPACTED};

/// Reads `--bump-revision`; `None` if it is omitted. Fails if `--mark-compacted` contradicts it.
pub fn given(values: &Values) -> Outcome<Option<u64>> {
    let bump = values.changed(BUMP_REVISION.name).then(|| values.uint(BUMP_REVISION.name));
    if values.changed(MARK_COMPACTED.name) && values.bool(MARK_COMPACTED.name) == (bump == Some(0))
    {
        return Err(bad_args(
            "the history is compacted exactly if the revision is bumped; omit --mark-compacted, \
             and pass --bump-revision 0 to keep both",
        ));
    }
    Ok(bump)
}

/// The bump of a restore or a rescue. The default is a constant, because each member is restored
/// separately, and all must get the same revision.
pub(crate) fn amount(values: &Values) -> Outcome<u64> {
    Ok(given(values)?.unwrap_or(REVISION_MARGIN))
}

/// Adds `bump` to the revision `latest`.
pub fn add(latest: Revision, bump: u64) -> Outcome<Revision> {
    worker::restored::bumped(latest, bump).ok_or_else(|| {
        fail(format!(
            "--bump-revision is too large: added to the latest revision {latest}, it leaves no \
             room for later revisions"
        ))
    })
}
