//! Inspects a database: its revision and versions, its members and its buckets.

use std::path::Path;

use base::Revision;
use cli::command::Call;
use cli::failure::Outcome;
use storage::bolt::View;
use store::{Member, schema};

use super::report::{self, Bucket, Database, Report};
use crate::files::{damage, open_to_read};
use crate::reader::{Rows, note};
use crate::spinner;

/// Adds the readable parts of the database in `file` to the report, and lists the damage.
pub(super) fn add(report: &mut Report, call: &Call, file: &Path) {
    let view = match open_to_read(call, file) {
        Ok(view) => view,
        Err(error) => return report.damage.push(error.finding()),
    };
    let rows = Rows::read(&view, file, &mut report.damage);
    let hash_kv =
        |keys: &store::View| spinner("Hashing the keys", || keys.hash_kv(Revision(0)).ok());
    let mut found = Database {
        path: file.to_owned(),
        bytes: view.size_bytes(),
        in_use_bytes: view.in_use_bytes(),
        consistent_index: rows.index.get(),
        term: rows.term.get(),
        revision: rows.revision(),
        compacted: rows.keys.as_ref().map_or(0, |keys| keys.compact_revision().0),
        keys: rows.status.keys,
        hash: rows.status.hash,
        hash_kv: rows.keys.as_ref().and_then(hash_kv).map(|it| it.hash),
        members: rows.members.into_iter().map(member).collect(),
        removed: rows.removed.iter().map(ToString::to_string).collect(),
        ..Database::default()
    };
    note(&mut report.damage, versions(&mut found, &view));
    note(&mut report.damage, spinner("Counting the rows", || buckets(&mut found, &view)));
    report.database = Some(found);
}

/// Reads the versions as they are stored, even if they are invalid.
fn versions(found: &mut Database, view: &View) -> Outcome {
    let text = |bucket, name| {
        let row = view.get(bucket, name).map_err(damage)?;
        Outcome::Ok(row.map(|row| String::from_utf8_lossy(&row).into_owned()).unwrap_or_default())
    };
    found.storage_version = text(schema::META, schema::STORAGE_VERSION)?;
    found.cluster_version = text(schema::CLUSTER, schema::CLUSTER_VERSION)?;
    Ok(())
}

fn member(Member { id, name, peer_urls, client_urls, is_learner }: Member) -> report::Member {
    report::Member { id: id.to_string(), name, peer_urls, client_urls, is_learner }
}

fn buckets(found: &mut Database, view: &View) -> Outcome {
    for name in view.buckets().map_err(damage)? {
        let mut bucket = Bucket { name: name.escape_ascii().to_string(), rows: 0, bytes: 0 };
        let mut rows = view.scan(&name, &[]);
        while let Some((key, value)) = rows.next_row().map_err(damage)? {
            bucket.rows += 1;
            bucket.bytes += (key.len() + value.len()) as u64;
        }
        found.buckets.push(bucket);
    }
    Ok(())
}
