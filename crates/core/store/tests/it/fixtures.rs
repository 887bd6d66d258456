//! Opens databases and replays logs that real etcd wrote (see `tests/fixtures/make.py`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Moment, Revision};
use bytes::Bytes;
use prost::Message;
use proto::raftpb::Entry;
use storage::bolt::{self, Database, Options};
use storage::disk::{Disk, Open, SimDisk};
use store::auth::{Identity, Need, ROOT};
use store::{ApplyError, StoreOptions, schema};

use crate::member::Member;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

fn read(name: &str) -> Vec<u8> {
    std::fs::read(path(name)).expect("a fixture")
}

/// Copies a fixture's database to an in-memory disk.
fn disk(name: &str) -> Arc<dyn Disk> {
    let disk = SimDisk::new(1);
    let file = disk.open(Path::new("db"), Open::Create).expect("empty");
    file.write_all_at(&read(&format!("{name}/db")), 0).expect("fits");
    file.sync_data().expect("in memory");
    Arc::new(disk)
}

fn entries(name: &str) -> Vec<Entry> {
    let bytes = read(&format!("{name}/entries.bin"));
    let (mut rest, mut entries) = (bytes.as_slice(), vec![]);
    while let Some((length, tail)) = rest.split_first_chunk::<4>() {
        let (entry, tail) = tail.split_at(u32::from_le_bytes(*length) as usize);
        entries.push(Entry::decode(Bytes::copy_from_slice(entry)).expect("an entry"));
        rest = tail;
    }
    entries
}

/// Reads etcd's answers as (requested revision, hash, compact revision, hash revision).
fn hashes(name: &str) -> Vec<(i64, u32, i64, i64)> {
    serde_json::from_slice(&read(name)).expect("hashes")
}

fn check_hashes(member: &Member, name: &str) {
    let view = member.view();
    let theirs = hashes(name);
    let ours = theirs.iter().map(|&(at, ..)| {
        let hash = view.hash_kv(Revision(at)).expect("etcd answered");
        (at, hash.hash, hash.compact_revision.0, hash.hash_revision.0)
    });
    assert_eq!(ours.collect::<Vec<_>>(), theirs, "{name}");
    // Every revision that etcd rejected must be rejected here too.
    let known = theirs.iter().map(|&(at, ..)| at).collect::<Vec<_>>();
    for at in 1..=view.revision().0 {
        assert_eq!(view.hash_kv(Revision(at)).is_ok(), known.contains(&at), "at {at}");
    }
}

/// All rows of all buckets.
fn rows(view: &bolt::View) -> BTreeMap<Bytes, Vec<(Bytes, Bytes)>> {
    let buckets = view.buckets().expect("readable");
    let rows = |bucket: &Bytes| view.scan(bucket, b"").map(|row| row.expect("readable")).collect();
    buckets.into_iter().map(|bucket| (bucket.clone(), rows(&bucket))).collect()
}

/// Replays the `history` log on a new member. Each compaction finishes before the next entry, as it
/// did when the fixture was recorded.
fn replayed() -> Member {
    let mut member =
        Member::new(StoreOptions { compaction_batch_limit: 20, ..StoreOptions::default() });
    for entry in entries("history") {
        member.store().apply(&entry, Moment::default()).expect("etcd applied it");
        member.sweep();
        member.next = entry.index() + 1;
        if member.next.is_multiple_of(37) {
            member.flush();
        }
    }
    member
}

#[test]
fn a_database_that_etcd_left_has_its_hashes() {
    let member = Member::on(disk("history"), StoreOptions::default());
    check_hashes(&member, "history/restarted.json");
}

#[test]
fn the_hash_of_the_complete_database_is_etcds() {
    let theirs: u32 = serde_json::from_slice(&read("history/whole.json")).expect("a hash");
    let member = Member::on(disk("history"), StoreOptions::default());
    assert_eq!(member.view().hash().expect("readable"), theirs);
    // The hash must be the same while some rows are still uncommitted.
    let mut member = replayed();
    assert_eq!(member.view().hash().expect("readable"), theirs);
    member.freeze();
    assert_eq!(member.view().hash().expect("readable"), theirs);
}

#[test]
fn the_log_of_etcd_gives_its_hashes() {
    let mut member = replayed();
    check_hashes(&member, "history/live.json");
    member.flush();
    check_hashes(&member, "history/live.json");
    member.crash();
    check_hashes(&member, "history/restarted.json");
}

#[test]
fn the_log_of_etcd_gives_its_database_row_by_row() {
    let mut member = replayed();
    member.flush();
    let theirs = Database::open(&*disk("history"), Path::new("db"), Options::default());
    let theirs = rows(&theirs.expect("opens").view());
    let ours = rows(member.view().database());
    assert_eq!(ours.keys().collect::<Vec<_>>(), theirs.keys().collect::<Vec<_>>());
    for (bucket, theirs) in &theirs {
        assert_eq!(&ours[bucket], theirs, "bucket {bucket:?}");
    }
}

#[test]
fn the_marker_of_a_bumped_revision_is_handled() {
    let mut member = Member::on(disk("bumped"), StoreOptions::default());
    let before = member.revision();
    assert!(member.store().is_compacting(), "the restore has asked for it");
    member.sweep();
    // Repeat the requests that etcd applied after the restore. Only key changes affect the hashes.
    let put = proto::etcdserverpb::PutRequest {
        key: "after".into(),
        value: "bump".into(),
        ..Default::default()
    };
    let no_space = proto::etcdserverpb::AlarmRequest { action: 2, member_id: 7, alarm: 1 };
    let delete = proto::etcdserverpb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    let request = proto::etcdserverpb::InternalRaftRequest::default;
    type Request = proto::etcdserverpb::InternalRaftRequest;
    member.apply(Request { alarm: Some(no_space), ..request() }).result.expect("cleared");
    member.apply(Request { put: Some(put), ..request() }).result.expect("put");
    member.apply(Request { delete_range: Some(delete), ..request() }).result.expect("deleted");
    let view = member.view();
    let theirs = hashes("bumped/live.json");
    assert_eq!(view.revision().0, theirs.last().map_or(0, |&(at, ..)| at));
    assert!(before.0 > 1000);
    for (at, hash, compacted, _) in theirs {
        let ours = view.hash_kv(Revision(at)).expect("not compacted");
        assert_eq!((ours.hash, ours.compact_revision.0), (hash, compacted), "at {at}");
    }
    // A watcher that reads history must not see the marker row.
    let mut keys = vec![];
    let next = view.changes(before, 10, 1 << 20, &mut |change| keys.push(change.key.clone()));
    assert_eq!(next.expect("not compacted"), view.revision().next());
    assert_eq!(keys, ["after", "a"]);
}

/// The rows of the three auth buckets.
fn users(view: &bolt::View) -> Vec<Vec<(Bytes, Bytes)>> {
    let all = rows(view);
    [schema::AUTH, schema::AUTH_USERS, schema::AUTH_ROLES]
        .map(|bucket| all.get(bucket).cloned().unwrap_or_default())
        .into()
}

#[test]
fn the_log_of_etcd_gives_its_users_and_roles() {
    let database = Database::open(&*disk("auth"), Path::new("db"), Options::default());
    let theirs = users(&database.expect("opens").view());
    let mut member = Member::new(StoreOptions::default());
    for entry in entries("auth") {
        let applied = member.store().apply(&entry, Moment::default()).expect("etcd applied it");
        assert!(applied.result.is_ok(), "{applied:?}");
        member.next = entry.index() + 1;
    }
    member.flush();
    assert_eq!(users(&member.committed()), theirs);
    assert!(member.store().handle().auth().is_enabled());
}

#[test]
fn a_database_with_authentication_rejects_anonymous_callers() {
    let member = Member::on(disk("auth"), StoreOptions::default());
    let shared = member.shared();
    assert!(shared.auth().is_enabled());
    let root = Identity { user: ROOT, revision: u64::MAX };
    let judge = |who| shared.auth().read(|auth| auth.judge(who, Need::Root, shared.lessor()));
    assert_eq!(judge(root), Ok(()));
    assert_eq!(judge(Identity::default()), Err(ApplyError::UserEmpty));
}
