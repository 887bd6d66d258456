//! Chooses the seal of a member's database, by which the continuous backup detects offline changes.
//!
//! *Invariants.* A database keeps its seal for as long as only its cluster's log changes it. A tool
//! need not know of seals, because a commit erases the seal by default.

use std::num::NonZeroU64;

use base::{Moment, Rng};
use storage::bolt::{self, Database, Seal};

use crate::bootstrap::Role;

/// Sets the seal of a database that was just opened, with a log that is committed up to `commit`.
/// `is_replaced` if the database has come from another member, or will.
pub(crate) fn choose(
    database: &mut Database,
    role: Role,
    is_replaced: bool,
    commit: u64,
    now: Moment,
) -> Result<(), bolt::Error> {
    // Each run raises the commit index, and the nanoseconds differ between directories.
    let new = NonZeroU64::new(Rng::new(commit).next_u64() ^ now.as_nanos()).map(Seal);
    let seal = match role {
        Role::Member | Role::UnconfirmedMember if is_replaced => Some(Seal::RECEIVED),
        Role::Member | Role::UnconfirmedMember => database.stored_seal()?.or(new),
        Role::Leaver => new,
        Role::Tool => None,
    };
    database.set_seal(seal);
    Ok(())
}
