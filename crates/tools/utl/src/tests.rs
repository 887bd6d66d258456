//! Fixtures for the tests of all commands, and tests of the command line itself.

mod damage;
mod fuzz;
mod sums;
mod v2;

use std::path::{Path, PathBuf};

use base::{LogIndex, MemberId, Revision, Term};
use bytes::Bytes;
use cli::command::{self, Args, Call, Command, Parsed};
use cli::failure::Outcome;
use cli::{help, tool};
use sha2::{Digest as _, Sha256};
use storage::bolt::{Batch, Database, Options};
use storage::disk::{Disk, Real};
use store::mvcc::Parts;
use store::{Member, RevKey, schema};

use super::ROOT;

/// The newest revision in the test database.
pub(super) const REVISION: i64 = 41;
/// The ID of the only member in the test database.
pub(super) const OLD: MemberId = MemberId(0xab);

/// Runs a command line.
pub(super) fn call(words: &[&str]) -> Outcome {
    tool::dispatch(&ROOT, words.iter().map(|word| word.as_bytes().to_vec()).collect())
}

/// Parses a command line without running it.
pub(super) fn parsed(words: &[impl AsRef<str>]) -> Call {
    let line = words.iter().map(|word| word.as_ref().as_bytes().to_vec()).collect();
    tool::resolve(&ROOT, line).unwrap()
}

/// Runs a command line that must fail, and returns the error text.
pub(super) fn refused(words: &[&str]) -> String {
    match call(words) {
        Err(failure) => failure.reason().to_owned(),
        Ok(()) => panic!("{words:?} succeeded"),
    }
}

/// Creates a database with one member and ten keys. Each key has several revisions, and one key is
/// deleted.
pub(super) fn database(disk: &dyn Disk, path: &Path) -> Database {
    let mut database = Database::open(disk, path, Options::default()).unwrap();
    let mut batch = Batch::default();
    for bucket in schema::BUCKETS {
        batch.create_bucket(bucket);
    }
    let row_key = |main, tombstone| {
        Bytes::copy_from_slice(RevKey::first_of(Revision(main)).encode(tombstone).as_ref())
    };
    for main in 2..REVISION {
        let create = main.min(2 + (main - 2) % 10);
        let (key, value) = (format!("key{create}"), vec![b'v'; 50 * main as usize]);
        let parts = Parts {
            key: key.as_bytes(),
            create: Revision(create),
            modified: Revision(main),
            version: 1 + (main - create) / 10,
            value: &value,
            ..Parts::default()
        };
        batch.put(schema::KEY, row_key(main, false), parts.to_row());
    }
    let gone = Parts { key: b"key3", ..Parts::default() };
    batch.put(schema::KEY, row_key(REVISION, true), gone.to_row());
    for (name, value) in schema::applied(LogIndex(50), Term(3)) {
        batch.put(schema::META, name, value);
    }
    set_version(&mut batch, "3.7.0");
    let member = Member { id: OLD, name: "old".into(), ..Member::default() };
    batch.put(schema::MEMBERS, schema::member(OLD), member.to_json().into());
    batch.put(schema::MEMBERS_REMOVED, schema::member(MemberId(0xcd)), Bytes::from("removed"));
    database.commit(batch).unwrap();
    database
}

/// Sets the storage version.
pub(super) fn set_version(batch: &mut Batch, version: &str) {
    let name = schema::name(schema::STORAGE_VERSION);
    batch.put(schema::META, name, Bytes::copy_from_slice(version.as_bytes()));
}

/// Writes a database as a snapshot file with its digest, and returns the path.
pub(super) fn snapshot(database: &Database, dir: &Path) -> PathBuf {
    let image = database.view().image();
    let mut bytes = image.read_at(0, image.len() as usize).unwrap().to_vec();
    let digest = Sha256::digest(&bytes);
    bytes.extend_from_slice(&digest);
    let path = dir.join("snapshot");
    std::fs::write(&path, bytes).unwrap();
    path
}

/// Creates a data directory that contains only the test database.
pub(super) fn data_dir(dir: &Path) -> PathBuf {
    let data = dir.join("data");
    let snap = data.join("member/snap");
    Real.create_dir_all(&snap).unwrap();
    drop(database(&Real, &snap.join("db")));
    data
}

/// The path and contents of every file and directory below `dir`.
pub(super) fn contents(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut all = Vec::new();
    let mut names: Vec<PathBuf> =
        dir.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    names.sort();
    for path in names {
        if path.is_dir() {
            all.push((path.clone(), Vec::new()));
            all.extend(contents(&path));
        } else {
            let bytes = std::fs::read(&path).unwrap();
            all.push((path, bytes));
        }
    }
    all
}

fn words(text: &str) -> Vec<command::Arg> {
    text.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
}

#[test]
fn every_command_has_valid_defaults_and_help() {
    fn visit(path: &[&'static Command]) {
        let command = path[path.len() - 1];
        let parsed = command::parse(path, vec![], vec![]);
        let needs = command.flags.iter().any(|flag| flag.required)
            || !matches!(command.args, Args::Any | Args::AtMost(_));
        assert_eq!(matches!(parsed, Ok(Parsed::Call(_))), !needs, "{}", command.name);
        let text = help::help(path);
        assert!(text.contains("Usage:\n  etcdutl") && text.ends_with('\n'), "{text}");
        assert!(command.run.is_some() == command.commands.is_empty());
        for child in command.commands {
            visit(&[path, &[*child]].concat());
        }
    }
    visit(&[&ROOT]);
}

#[test]
fn arguments_and_flags_that_are_missing_are_reported() {
    for (line, error) in [
        ("hashkv", "accepts 1 arg(s), received 0"),
        ("hashkv a b", "accepts 1 arg(s), received 2"),
        ("completion", "accepts 1 arg(s), received 0"),
        ("completion csh", "invalid argument \"csh\" for \"etcdutl completion\""),
        ("defrag", "required flag(s) \"data-dir\" not set"),
        ("migrate", "required flag(s) \"data-dir\", \"target-version\" not set"),
        (
            "snapshot restore a --bump-revision -3",
            "invalid argument \"-3\" for \"--bump-revision\" flag: \
             strconv.ParseUint: parsing \"-3\": invalid syntax",
        ),
    ] {
        let (path, args) = command::find(&ROOT, words(line)).expect(line);
        let parsed = command::parse(&path, words(line), args);
        assert_eq!(parsed.err().as_deref(), Some(error), "{line}");
    }
}

#[test]
fn help_lists_the_commands_that_etcdutl_lacks() {
    let text = help::help(&[&ROOT]);
    for command in ["inspect", "rescue", "v2-to-v3", "native-exit"] {
        assert!(text.contains(&format!("\n  {command} ")), "{command} in {text}");
    }
}

#[test]
fn a_flag_value_that_is_not_utf8_is_rejected() {
    for line in [&[&b"--data-dir=/a\xff"[..]][..], &[b"--data-dir", b"/a\xff"]] {
        let line = [&[&b"defrag"[..]], line].concat().iter().map(|word| word.to_vec()).collect();
        let failure = tool::dispatch(&ROOT, line).unwrap_err();
        assert_eq!(failure.code, 1);
        assert!(failure.text.contains("/a\\xff\" is not UTF-8\n"), "{}", failure.text);
    }
}
