//! Records a release's data directories after a short workload, one killed and one stopped.

use std::fs;
use std::path::Path;

use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest};
use serde_json::Value;
use tempfile::tempdir;
use tonic::transport::Channel;

use super::{ENDS, pack, start, state};

/// A lease whose TTL restarts when the directory is opened.
const LEASE: LeaseGrantRequest = LeaseGrantRequest { ttl: 1_000_000, id: 7 };

/// The revision at which the history is compacted.
const COMPACTED: i64 = 150;

/// A revision whose state is recorded in addition to the last one.
const MIDDLE: u64 = 200;

/// Writes the archive and the expected state of a release into `target`.
pub(super) fn release(target: &Path) {
    let root = tempdir().unwrap();
    let states = ENDS.map(|(end, signal)| {
        // Use a low snapshot count, so that there are snapshots and log entries after them.
        let server = start(&root.path().join(end), &["--snapshot-count=100"]);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(run_workload(&server.client));
        let last = state(&server, &[])["revision"].as_u64().unwrap();
        let expected = state(&server, &[MIDDLE, last]);
        server.end(signal);
        expected
    });
    assert_eq!(states[0], states[1], "the same was done twice");
    fs::create_dir_all(target).unwrap();
    write(&target.join("expected.json"), &states[0]);
    pack::archive(root.path(), &target.join("directories.gz"));
}

/// Writes the expected state with one key per line, so that people can read it.
pub(super) fn write(path: &Path, expected: &Value) {
    let text = expected.to_string().replace("{\"create_revision\"", "\n{\"create_revision\"");
    fs::write(path, text + "\n").unwrap();
}

async fn run_workload(address: &str) {
    let channel = Channel::from_shared(format!("http://{address}")).unwrap();
    let channel = channel.connect().await.unwrap();
    let client = rpc::Client::new(channel);
    client.unary(&rpc::lease::LEASE_GRANT, &LEASE).await.unwrap();
    let put = async |key: String, value: String, lease| {
        let (key, value) = (key.into(), value.into());
        let request = PutRequest { key, value, lease, ..PutRequest::default() };
        client.unary(&rpc::kv::PUT, &request).await.unwrap();
    };
    put("leased".into(), "l".into(), LEASE.id).await;
    for number in 0..300 {
        put(format!("k/{}", number % 70), format!("value {number}"), 0).await;
    }
    // This value is larger than a database page.
    put("big".into(), "0123456789abcdef".repeat(10_000), 0).await;
    let deletion = DeleteRangeRequest { key: "k/3".into(), ..DeleteRangeRequest::default() };
    client.unary(&rpc::kv::DELETE_RANGE, &deletion).await.unwrap();
    let compaction = CompactionRequest { revision: COMPACTED, physical: true };
    client.unary(&rpc::kv::COMPACT, &compaction).await.unwrap();
}
