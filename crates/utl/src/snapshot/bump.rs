//! Raises the revision of a restored database, and marks the history before it as compacted.

use base::Revision;
use bytes::Bytes;
use cli::failure::{Outcome, fail};
use storage::bolt::Batch;
use store::{RevKey, schema};

/// Adds `bump` to the revision `latest`.
pub fn add(latest: Revision, bump: u64) -> Outcome<Revision> {
    let bumped = latest.0.checked_add_unsigned(bump);
    // Leave headroom so that later revisions cannot overflow an i64.
    bumped.filter(|bumped| *bumped < i64::MAX / 2).map(Revision).ok_or_else(|| {
        fail(format!(
            "--bump-revision is too large: added to the latest revision {latest}, it leaves no \
             room for later revisions"
        ))
    })
}

/// Adds the rows that make `revision` the newest one, and schedule a compaction up to it.
pub fn write(batch: &mut Batch, revision: Revision) {
    let key = RevKey::first_of(revision).encode(false);
    batch.create_bucket(schema::KEY);
    batch.put(schema::KEY, Bytes::copy_from_slice(key.as_ref()), Bytes::new());
    batch.create_bucket(schema::META);
    let name = schema::name(schema::SCHEDULED_COMPACT);
    batch.put(schema::META, name, schema::compaction(revision));
}
