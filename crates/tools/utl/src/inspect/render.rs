//! Formats the report of `inspect` as text.

use std::fmt::{self, Display, Formatter};

use base::go;

use super::report::{Database, Log, Report, Snapshot};

impl Display for Report {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.log.iter().try_for_each(|found| log(out, found))?;
        self.snapshots.iter().try_for_each(|found| snapshot(out, found))?;
        self.database.iter().try_for_each(|found| database(out, found))?;
        if self.damage.is_empty() {
            writeln!(out, "no damage found")?;
        }
        self.damage.iter().try_for_each(|line| writeln!(out, "DAMAGE {line}"))
    }
}

fn log(out: &mut Formatter<'_>, log: &Log) -> fmt::Result {
    writeln!(out, "log {}", log.path.display())?;
    if let (Some(member), Some(cluster)) = (&log.member, &log.cluster) {
        writeln!(out, "  of member {member} of cluster {cluster}")?;
    }
    let last = log.last_entry.map_or("none".to_owned(), |last| last.to_string());
    let Log { term, vote, commit, .. } = log;
    writeln!(out, "  term {term}, vote {vote}, commit {commit}, last entry {last}")?;
    let recorded: Vec<String> =
        log.recorded.iter().map(|(index, term)| format!("{index} (term {term})")).collect();
    writeln!(out, "  snapshots recorded at {}", recorded.join(", "))?;
    for segment in &log.segments {
        let entries = match segment.entries {
            Some((first, last)) => format!("entries {first} to {last}"),
            None => "no entries".to_owned(),
        };
        let (file, size) = (&segment.file, go::human_bytes(segment.bytes));
        write!(out, "  {file}: {size}, {} records, {entries}", segment.records)?;
        if let Some(torn) = &segment.torn {
            write!(out, "; {torn} (cut off at the next start)")?;
        }
        writeln!(out)?;
    }
    Ok(())
}

fn snapshot(out: &mut Formatter<'_>, found: &Snapshot) -> fmt::Result {
    let Snapshot { file, index, term, document_bytes, .. } = found;
    write!(
        out,
        "snapshot {file}: entry {index} of term {term}, voters {}",
        found.voters.join(" ")
    )?;
    if !found.learners.is_empty() {
        write!(out, ", learners {}", found.learners.join(" "))?;
    }
    writeln!(out, ", {document_bytes} bytes about members")
}

fn database(out: &mut Formatter<'_>, found: &Database) -> fmt::Result {
    let (size, used) = (go::human_bytes(found.bytes), go::human_bytes(found.in_use_bytes));
    writeln!(out, "database {}: {size}, {used} in use", found.path.display())?;
    let version = |text: &str| if text.is_empty() { "none".to_owned() } else { text.to_owned() };
    let (storage, cluster) = (version(&found.storage_version), version(&found.cluster_version));
    writeln!(out, "  storage version {storage}, cluster version {cluster}")?;
    let Database { consistent_index, term, revision, compacted, keys, hash, .. } = found;
    writeln!(out, "  entry {consistent_index} of term {term}")?;
    let compacted = match compacted {
        -1 => "never compacted".to_owned(),
        at => format!("compacted at {at}"),
    };
    let hash_kv = found.hash_kv.map_or("none".to_owned(), |hash| hash.to_string());
    writeln!(out, "  revision {revision}, {compacted}, {keys} keys")?;
    writeln!(out, "  hash of all rows {hash:x}, of keys {hash_kv}")?;
    for member in &found.members {
        let learner = if member.is_learner { " (learner)" } else { "" };
        let (id, name, peers) = (&member.id, &member.name, member.peer_urls.join(","));
        writeln!(out, "  member {id} {name}{learner} at {peers}")?;
    }
    for id in &found.removed {
        writeln!(out, "  member {id} removed")?;
    }
    for bucket in &found.buckets {
        let size = go::human_bytes(bucket.bytes);
        writeln!(out, "  bucket {}: {} rows, {size}", bucket.name, bucket.rows)?;
    }
    Ok(())
}
