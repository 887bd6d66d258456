//! `snapshot status`: summarizes a snapshot file, or the database of a stopped member.
//!
//! *Invariants.* The file is never written. All of it is read, so any structural damage is found.
//! If the file has a digest, any other change is found too.
//!
//! *Contract.* `Status` of `etcdutl/snapshot/v3_snapshot.go` of etcd v3.7.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io::{self, Read as _, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, Digest, SHA256};
use base::go;
use cli::bar::{Bar, Unit};
use cli::command::{Call, Command};
use cli::failure::{Failure, Outcome};
use cli::output::{Format, print, unsupported};
use cli::table::{ascii_table, table};
use storage::bolt::View;
use store::mvcc::Parts;
use store::{RevKey, Version, schema};

use super::restore::{DIGEST_BYTES, SECTOR_BYTES, VERSION_MAX};
use crate::files::{check_exists, check_unpacked, damage, io_failure, open_to_read, path};
use crate::{fail, result_format};

/// The number of bytes that are read at a time.
const PIECE_BYTES: u64 = 1 << 20;

pub(super) static STATUS: Command = Command {
    name: "status",
    usage: "<filename>",
    short: "Check a snapshot file and print its hash, revision, key count, size and version",
    example: "{tool} snapshot status backup.db -w table",
    run: Some(|call| Box::pin(async { print(describe(call, false)?.as_bytes()) })),
    ..Command::EMPTY
};

/// Reads the file named by the only argument, and formats its status. `is_legacy` selects the
/// output of etcdctl 3.5: the key count includes the rows of all buckets, and there is no version.
pub(crate) fn describe(call: &Call, is_legacy: bool) -> Outcome<String> {
    let [file] = call.exactly("snapshot status requires exactly one argument")?;
    let file = path(file);
    check_exists(&file)?;
    let format = result_format(call)?;
    check_unpacked(&file)?;
    let view = open_to_read(call, &file).map_err(damage)?;
    let status = status(&view, &file)?;
    if let Some((offset, what)) = digest_damage(&file).map_err(io_failure("read", &file))? {
        let file = file.display();
        return Err(fail(format!("{file}: damaged at byte {offset}: {what}; use another copy")));
    }
    status.render(format, is_legacy)
}

/// Verifies the digest that follows the database, and returns where and why that fails. A member's
/// own database has none.
fn digest_damage(path: &Path) -> io::Result<Option<(u64, &'static str)>> {
    let mut file = File::open(path)?;
    let len = file.metadata()?.len();
    let end = len - len % SECTOR_BYTES;
    match len - end {
        0 => return Ok(None),
        DIGEST_BYTES => {}
        _ => return Ok(Some((end, "the SHA-256 digest is cut off, or other data follows it"))),
    }
    let found = hash_and_copy(&mut file, end, &mut io::sink(), "Checking the digest")?;
    let mut expected = [0; DIGEST_BYTES as usize];
    file.read_exact(&mut expected)?;
    let is_wrong = expected != found.as_ref();
    Ok(is_wrong.then_some((end, "the SHA-256 digest there does not match the data before it")))
}

/// Writes the next `len` bytes of `file` to `copy`, and returns their SHA-256 digest.
pub(super) fn hash_and_copy(
    file: &mut File,
    len: u64,
    copy: &mut impl Write,
    label: &'static str,
) -> io::Result<Digest> {
    let progress = Bar::delayed(label, len, Unit::Bytes);
    let (mut hash, mut piece) = (Context::new(&SHA256), Vec::new());
    for offset in (0..len).step_by(PIECE_BYTES as usize) {
        piece.resize((len - offset).min(PIECE_BYTES) as usize, 0);
        file.read_exact(&mut piece)?;
        hash.update(&piece);
        copy.write_all(&piece)?;
        progress.add(piece.len() as u64);
    }
    Ok(hash.finish())
}

/// The summary of a snapshot.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// The CRC-32C of all bucket names and rows.
    pub(crate) hash: u32,
    pub(crate) revision: i64,
    /// The number of live keys.
    pub(crate) keys: usize,
    /// The number of rows in all buckets.
    rows: usize,
    bytes: u64,
    /// The storage version; empty if the database was written by etcd 3.5 or older.
    version: String,
}

/// A key with its checksum, so that a set can grow without reading its keys again.
#[derive(PartialEq, Eq)]
struct Key(u32, Box<[u8]>);

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Reads and validates every row of a database. `file` is the path that errors name.
pub(crate) fn status(view: &View, file: &Path) -> Outcome<Status> {
    let version = storage_version(view, file)?;
    let mut status = Status { bytes: view.size_bytes(), version, ..Status::default() };
    let mut keys = HashSet::new();
    let progress = Bar::delayed("Checking the rows", 0, Unit::Pieces);
    for bucket in view.buckets().map_err(damage)? {
        status.hash = crc32c::crc32c_append(status.hash, &bucket);
        let mut rows = view.scan(&bucket, &[]);
        let mut before = Vec::new();
        while let Some((name, row)) = rows.next_row().map_err(damage)? {
            let wrong = |what| {
                let (bucket, name) = (bucket.escape_ascii(), name.escape_ascii());
                fail(format!("{}: bucket {bucket}, row {name}: {what}", file.display()))
            };
            // Two intact pages that were swapped on disk show up only as rows out of order.
            if name <= before.as_slice() {
                return Err(wrong("the row is out of order"));
            }
            before.clear();
            before.extend_from_slice(name);
            status.rows += 1;
            // Updating the bar for every row would slow the scan down.
            if status.rows.is_multiple_of(1024) {
                progress.add(1024);
            }
            status.hash = crc32c::crc32c_append(status.hash, name);
            status.hash = crc32c::crc32c_append(status.hash, row);
            if bucket == schema::KEY {
                let (at, tombstone) =
                    RevKey::decode(name).ok_or_else(|| wrong("not a revision"))?;
                let parts = Parts::read(row).ok_or_else(|| wrong("not a key-value message"))?;
                status.revision = at.main.0;
                let key = Key(crc32c::crc32c(parts.key), parts.key.into());
                if tombstone {
                    keys.remove(&key);
                } else {
                    keys.insert(key);
                }
            }
        }
    }
    status.keys = keys.len();
    Ok(status)
}

/// The storage version of a database, or an empty string if none is recorded.
pub(crate) fn storage_version(view: &View, file: &Path) -> Outcome<String> {
    let row = view.get(schema::META, schema::STORAGE_VERSION).map_err(damage)?;
    let Some(row) = row else { return Ok(String::new()) };
    match std::str::from_utf8(&row).ok().and_then(Version::parse) {
        Some(version) => Ok(version.to_string()),
        None => {
            let file = file.display();
            Err(fail(format!(
                "{file}: bucket meta, row storageVersion: {row:?} is not a valid version number"
            )))
        }
    }
}

/// The refusal of `file`, whose storage or cluster version, as `what` says, is `found`.
pub(crate) fn too_new(file: &Path, what: &str, found: &Version) -> Failure {
    let (file, (major, minor)) = (file.display(), VERSION_MAX);
    fail(format!(
        "{file}: {what} version {found} is not supported; this release supports up to \
         {major}.{minor}"
    ))
}

impl Status {
    fn render(&self, format: Format, is_legacy: bool) -> Outcome<String> {
        const COLUMNS: [&str; 5] = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];
        let Self { hash, revision, bytes, .. } = self;
        let (keys, version) =
            if is_legacy { (self.rows, None) } else { (self.keys, Some(&self.version)) };
        let size = go::human_bytes(*bytes);
        let mut row = vec![format!("{hash:x}"), revision.to_string(), keys.to_string(), size];
        row.extend(version.cloned());
        Ok(match format {
            Format::Simple => row.join(", ") + "\n",
            Format::Json => {
                let mut out = format!(
                    "{{\"hash\":{hash},\"revision\":{revision},\"totalKey\":{keys},\
                     \"totalSize\":{bytes}"
                );
                if let Some(version) = version {
                    out.push_str(",\"version\":");
                    go::json_string(&mut out, version);
                }
                out + "}\n"
            }
            Format::Fields => format!(
                "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\
                 \"Size\" : {bytes}\n{}",
                version.map_or(String::new(), |version| format!("\"Version\" : {version}\n"))
            ),
            Format::Table if is_legacy => ascii_table(&COLUMNS[..4], &[row]),
            Format::Table => table(&COLUMNS, &[row]),
            Format::Protobuf => return Err(unsupported("protobuf")),
        })
    }
}
