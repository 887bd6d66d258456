//! Inspects a database: its revision and versions, its members and its buckets.

use std::path::Path;

use base::Revision;
use cli::command::Call;
use cli::failure::Outcome;
use storage::bolt::View;
use store::{history, schema};

use super::report::{self, Bucket, Database, Report};
use crate::files::{self, damage, meta_number, open_to_read};
use crate::snapshot::status;
use crate::spinner;

/// Adds the readable parts of the database in `file` to the report, and lists the damage.
pub(super) fn add(report: &mut Report, call: &Call, file: &Path) {
    let view = match open_to_read(call, file) {
        Ok(view) => view,
        Err(error) => return report.damage.push(error.finding()),
    };
    let mut found = Database {
        path: file.to_owned(),
        bytes: view.size_bytes(),
        in_use_bytes: view.in_use_bytes(),
        ..Database::default()
    };
    let mut note = |read: Outcome| {
        if let Err(failure) = read {
            let reason = failure.reason().to_owned();
            if !report.damage.contains(&reason) {
                report.damage.push(reason);
            }
        }
    };
    note(single_rows(&mut found, &view));
    note(members(&mut found, &view, file));
    note(spinner("Counting the rows", || buckets(&mut found, &view)));
    note(status(&view, file).map(|status| {
        (found.hash, found.keys, found.revision) = (status.hash, status.keys, status.revision);
    }));
    spinner("Hashing the keys", || match history(view) {
        Ok(keys) => {
            found.revision = keys.revision().0;
            found.compacted = keys.compact_revision().0;
            found.hash_kv = keys.hash_kv(Revision(0)).ok().map(|hash| hash.hash);
        }
        Err(error) => note(Err(crate::fail(error))),
    });
    report.database = Some(found);
}

/// Reads the consistent index, the term and the versions.
fn single_rows(found: &mut Database, view: &View) -> Outcome {
    let text = |bucket, name| {
        let row = view.get(bucket, name).map_err(damage)?;
        Ok(row.map(|row| String::from_utf8_lossy(&row).into_owned()).unwrap_or_default())
    };
    found.consistent_index = meta_number(view, schema::CONSISTENT_INDEX)?;
    found.term = meta_number(view, schema::TERM)?;
    found.storage_version = text(schema::META, schema::STORAGE_VERSION)?;
    found.cluster_version = text(schema::CLUSTER, schema::CLUSTER_VERSION)?;
    Ok(())
}

fn members(found: &mut Database, view: &View, file: &Path) -> Outcome {
    for member in files::members(view, file) {
        let member = member?;
        found.members.push(report::Member {
            id: member.id.to_string(),
            name: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
        });
    }
    for row in view.scan(schema::MEMBERS_REMOVED, &[]) {
        let (id, _) = row.map_err(damage)?;
        found.removed.push(id.escape_ascii().to_string());
    }
    Ok(())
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
