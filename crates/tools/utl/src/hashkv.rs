//! `hashkv`: prints the hash of the keys and their history in a database file.
//!
//! *Invariants.* The file is only read. (etcdutl opens it for writing, so a snapshot that etcdutl
//! has hashed can no longer be restored.)
//!
//! *Contract.* `etcdutl/etcdutl/hashkv_command.go` of etcd v3.7.

use base::{HashKv, Revision};
use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use cli::output::{Format, print, unsupported};
use cli::table::table;
use store::{ReadError, history};

use crate::files::{check_exists, check_unpacked, damage, open_to_read, path};
use crate::{fail, result_format, spinner};

pub(super) static HASHKV: Command = Command {
    name: "hashkv",
    usage: "<filename>",
    short: "Hash the keys and their history in a snapshot or database file",
    long: "\
Hash the keys and their history in a snapshot or database file.

Prints the hash, the revision that it covers, and the revision of the last compaction. Two files
with the same data have the same hash if both of these revisions are equal.",
    example: "\
{tool} hashkv backup.db
# Hash a stopped member's database up to revision 1000
{tool} hashkv default.etcd/member/snap/db --rev 1000 -w json",
    args: Args::Exactly(1),
    flags: &[Flag::int("rev", "Hash the history up to this revision; 0 means the newest")],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

fn run(call: &Call) -> Outcome {
    let format = result_format(call)?;
    let file = path(&call.args[0]);
    check_exists(&file)?;
    check_unpacked(&file)?;
    let view = open_to_read(call, &file).map_err(damage)?;
    let keys = spinner("Indexing the keys", || history(view)).map_err(fail)?;
    let hash = spinner("Hashing the keys", || keys.hash_kv(Revision(call.values.int("rev"))));
    let hash = hash.map_err(|error| match error {
        ReadError::Compacted | ReadError::FutureRevision => fail(format!("mvcc: {error}")),
        other => fail(other),
    })?;
    print(render(format, &hash)?.as_bytes())
}

fn render(format: Format, found: &HashKv) -> Outcome<String> {
    let HashKv { hash, compact_revision, hash_revision, .. } = found;
    Ok(match format {
        Format::Simple => format!("{hash}, {hash_revision}, {compact_revision}\n"),
        Format::Json => format!(
            "{{\"hash\":{hash},\"hashRevision\":{hash_revision},\
             \"compactRevision\":{compact_revision}}}\n"
        ),
        Format::Fields => format!(
            "\"Hash\" : {hash}\n\"Hash revision\" : {hash_revision}\n\
             \"Compact revision\" : {compact_revision}\n"
        ),
        Format::Table => table(
            &["HASH", "HASH REVISION", "COMPACT REVISION"],
            &[vec![hash.to_string(), hash_revision.to_string(), compact_revision.to_string()]],
        ),
        Format::Protobuf => return Err(unsupported("protobuf")),
    })
}
