//! Fuzzes snapshot files. An invalid file must be rejected, whatever it contains.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fuzz_decoders::{Verdict, fuzz, mutate};
use prost::Message as _;
use proto::{raftpb, snappb};
use storage::disk::{Disk, Open, SimDisk};
use storage::snap::{Document, Snapshots, document};

const DIR: &str = "/snap";

fn snapshot(index: u64) -> raftpb::Snapshot {
    let members = vec![proto::Member { name: "m".to_owned(), ..Default::default() }];
    let data = document(&Document { members, ..Default::default() });
    let conf_state = Some(raftpb::ConfState { voters: vec![1, 2, 3], ..Default::default() });
    let metadata = raftpb::SnapshotMetadata { conf_state, index: Some(index), term: Some(2) };
    raftpb::Snapshot { data: Some(data), metadata: Some(metadata) }
}

/// Creates two snapshot files and overwrites the newer file with `newer`.
fn files(newer: &[u8]) -> Snapshots {
    let disk = SimDisk::new(0);
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let files = Snapshots::new(Arc::new(disk.clone()), DIR);
    files.save(&snapshot(10)).unwrap();
    let path = files.save(&snapshot(20)).unwrap();
    disk.open(&path, Open::Truncate).unwrap().write_all_at(newer, 0).unwrap();
    files
}

fn enveloped(data: Vec<u8>) -> Vec<u8> {
    let crc = Some(crc32c::crc32c(&data));
    snappb::Snapshot { crc, data: Some(Bytes::from(data)) }.encode_to_vec()
}

/// Reads both files, and returns the newest valid snapshot.
fn load(newer: &[u8]) -> (Verdict, raftpb::Snapshot) {
    let all = files(newer).read_all().unwrap();
    assert_eq!(all[0].1, Ok(snapshot(10)));
    match &all[1].1 {
        Ok(found) => (Verdict::Taken, found.clone()),
        Err(reason) => {
            assert!(!reason.is_empty() && !reason.contains('\n'));
            (Verdict::Refused, snapshot(10))
        }
    }
}

#[test]
fn damaged_snapshot_files_are_rejected() {
    let inner = snapshot(20).encode_to_vec();
    let complete = enveloped(inner.clone());
    assert_eq!(load(&complete).0, Verdict::Taken);
    fuzz("snap", |u| {
        if u.arbitrary()? {
            // Mutate the inner message and give it a valid checksum.
            let mut inner = inner.clone();
            mutate(u, &mut inner)?;
            return Ok(load(&enveloped(inner)).0);
        }
        let mut bytes = complete.clone();
        mutate(u, &mut bytes)?;
        let (verdict, loaded) = load(&bytes);
        if verdict == Verdict::Taken {
            assert_eq!(loaded, snapshot(20), "the checksum did not see a change");
        }
        Ok(verdict)
    });
}

/// A protobuf decoder reads a file of `{` bytes as deeply nested groups.
#[test]
fn groups_take_no_stack() {
    assert_eq!(load(&vec![b'{'; 4 << 20]).0, Verdict::Refused);
    assert_eq!(load(&enveloped(vec![b'{'; 4 << 20])).0, Verdict::Refused);
    // Also nest groups inside the metadata and inside its configuration.
    let inside = |field: u8, body: Vec<u8>| {
        let mut bytes = vec![field << 3 | 2];
        prost::encoding::encode_varint(body.len() as u64, &mut bytes);
        bytes.extend(body);
        bytes
    };
    let groups = vec![b'{'; 4 << 20];
    assert_eq!(load(&enveloped(inside(2, groups.clone()))).0, Verdict::Refused);
    assert_eq!(load(&enveloped(inside(2, inside(1, groups)))).0, Verdict::Refused);
}
