//! The findings of `inspect`. The text and the JSON output are both made from [`Report`].

use std::path::{Path, PathBuf};

use base::LogIndex;
use cli::failure::Outcome;
use serde::Serialize;

use crate::{fail, reader};

/// Everything that was found in the inspected file or directory.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(super) path: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log: Option<Log>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) snapshots: Vec<Snapshot>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) database: Option<Database>,
    /// One line for each damaged spot, with its file and offset.
    pub(crate) damage: Vec<String>,
}

/// A write-ahead log.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Log {
    pub(super) path: PathBuf,
    /// The member ID in hexadecimal, as etcd prints IDs.
    pub(super) member: Option<String>,
    pub(super) cluster: Option<String>,
    pub(super) term: u64,
    pub(super) vote: String,
    pub(super) commit: u64,
    pub(super) last_entry: Option<u64>,
    /// The index and term of each snapshot record in the log.
    pub(super) recorded: Vec<(u64, u64)>,
    pub(super) segments: Vec<Segment>,
}

/// One file of the write-ahead log.
#[derive(Debug, Serialize)]
pub(super) struct Segment {
    pub(super) file: String,
    pub(super) bytes: u64,
    pub(super) records: u64,
    /// The indexes of the first and the last entry in the file.
    pub(super) entries: Option<(u64, u64)>,
    /// Describes an incomplete write at the end of the file, which the next start truncates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) torn: Option<String>,
}

/// A `.snap` file.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Snapshot {
    pub(super) file: String,
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) voters: Vec<String>,
    pub(super) learners: Vec<String>,
    pub(super) document_bytes: usize,
}

/// A member's database, or a snapshot file saved from one.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Database {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    pub(super) in_use_bytes: u64,
    pub(super) consistent_index: u64,
    pub(super) term: u64,
    /// The storage version; empty if the database was written by etcd 3.5 or older.
    pub(super) storage_version: String,
    pub(super) cluster_version: String,
    pub(super) revision: i64,
    /// The revision of the last compaction, or -1 if there was none.
    pub(super) compacted: i64,
    /// The number of live keys.
    pub(super) keys: usize,
    /// The hash of all rows, which `snapshot status` prints in hexadecimal.
    pub(super) hash: u32,
    /// The hash of the keys and their history, which `hashkv` prints.
    pub(super) hash_kv: Option<u32>,
    pub(super) members: Vec<Member>,
    pub(super) removed: Vec<String>,
    pub(super) buckets: Vec<Bucket>,
}

/// A member of the cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub(super) client_urls: Vec<String>,
    pub(super) is_learner: bool,
}

/// A bucket of the database.
#[derive(Debug, Serialize)]
pub(super) struct Bucket {
    pub(super) name: String,
    pub(super) rows: u64,
    pub(super) bytes: u64,
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn hex(ids: &[u64]) -> Vec<String> {
    ids.iter().map(|id| format!("{id:x}")).collect()
}

impl Report {
    /// Adds the log in `dir` to the report. With `only`, just that segment is reported.
    pub(super) fn log(&mut self, dir: &Path, only: Option<&Path>) -> Outcome {
        // The report needs no entry in memory.
        let (log, identity) = reader::log(dir, only, LogIndex(u64::MAX), &mut self.damage)?;
        let survey = log.survey;
        if survey.segments.is_empty() {
            if let Some(only) = only {
                return Err(fail(format!(
                    "{}: invalid name for a log segment; expected SEQ-INDEX.wal",
                    only.display()
                )));
            }
            self.damage.push(format!("{}: there is no log", dir.display()));
            return Ok(());
        }
        let segments = survey.segments.iter().map(|segment| Segment {
            file: name_of(&segment.path),
            bytes: segment.bytes,
            records: segment.records,
            entries: segment.entries.map(|(first, last)| (first.0, last.0)),
            torn: segment.torn.map(|(at, why)| format!("torn at byte {at}: {why}")),
        });
        self.log = Some(Log {
            path: dir.to_owned(),
            member: identity.map(|it| it.member.to_string()),
            cluster: identity.map(|it| it.cluster.to_string()),
            term: survey.hard_state.term(),
            vote: format!("{:x}", survey.hard_state.vote()),
            commit: survey.hard_state.commit(),
            last_entry: survey.last_entry().map(|index| index.0),
            recorded: survey.snapshots.iter().map(|it| (it.index(), it.term())).collect(),
            segments: segments.collect(),
        });
        Ok(())
    }

    /// Adds the `.snap` files in `dir` to the report. With `only`, just that file is reported.
    pub(super) fn snapshots(&mut self, dir: &Path, only: Option<&Path>) -> Outcome {
        for (path, snapshot) in reader::snapshots(dir, only, &mut self.damage)? {
            let metadata = snapshot.metadata.clone().unwrap_or_default();
            let conf_state = metadata.conf_state.clone().unwrap_or_default();
            self.snapshots.push(Snapshot {
                file: name_of(&path),
                index: metadata.index(),
                term: metadata.term(),
                voters: hex(&conf_state.voters),
                learners: hex(&conf_state.learners),
                document_bytes: snapshot.data().len(),
            });
        }
        match only.filter(|_| self.snapshots.is_empty() && self.damage.is_empty()) {
            Some(file) => Err(fail(format!("{}: not a snapshot file", file.display()))),
            None => Ok(()),
        }
    }

    /// Reports damage if the database's last entry lies outside the range that the log covers.
    pub(super) fn compare(&mut self) {
        let (Some(log), Some(database)) = (&self.log, &self.database) else { return };
        let index = database.consistent_index;
        let committed = log.recorded.iter().rfind(|(at, _)| *at <= log.commit);
        let (begin, path) = (committed.map_or(0, |(at, _)| *at), database.path.display());
        let received = database.path.with_file_name(format!("{begin:016x}.snap.db"));
        if index < begin && !received.exists() {
            self.damage.push(format!(
                "{path}: the database ends at entry {index}, but the log begins after the snapshot \
                 at {begin}"
            ));
        }
        let last = log.last_entry.unwrap_or(0).max(begin);
        if index > last {
            let log = log.path.display();
            self.damage.push(format!(
                "{log}: the log ends at entry {last}, but the database has entry {index}: the end \
                 of the log is lost"
            ));
        }
    }
}
