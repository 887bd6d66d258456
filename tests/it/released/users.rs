//! Directories with users, roles and keys of the v2 API. Their `expected.json` has the flags that
//! the release ran with, the password of root, and the state.

use std::path::Path;

use serde_json::{Value, json};

use super::{query, start};
use crate::http::request;
use crate::process::{Server, run};

/// Opens the directory, and compares it with the recorded state.
pub(super) fn check(directory: &Path, expected: &Value) {
    let flags: Vec<&str> = expected["flags"].as_str().unwrap().split(' ').collect();
    let server = start(directory, &flags);
    let root = format!("--user={}", expected["root"].as_str().unwrap());
    assert_eq!(state(&server, &root), expected["state"], "{}", directory.display());
    server.ctl(&[&root, "put", "k", "new"]);
    let endpoint = format!("--endpoints={}", server.client);
    assert!(!run(&["ctl", &endpoint, "get", "k"]).status.success(), "authentication is off");
    drop(server);
    let again = start(directory, &flags);
    assert_eq!(again.ctl(&[&root, "get", "k", "--print-value-only"]), "new\n");
}

fn state(server: &Server, root: &str) -> Value {
    let ask = |words: &str| query(server, &format!("{root} {words}"));
    let all = ask("get  --from-key");
    let lease = all["kvs"].as_array().unwrap().iter().find_map(|key| key["lease"].as_u64());
    let (status, _, v2) =
        request(&server.client, "GET", "/v2/keys/?recursive=true&sorted=true", "");
    assert_eq!(status, 200, "{v2}");
    json!({
        "revision": all["header"]["revision"],
        "kvs": all["kvs"],
        "hash_kv": ask("endpoint hashkv")[0]["HashKV"]["hash"],
        "k/7 at revision 200": ask("get k/7 --rev=200")["kvs"],
        "lease keys": ask(&format!("lease timetolive {:x} --keys", lease.unwrap()))["keys"],
        "users": ask("user list")["users"],
        "role app": ask("role get app")["perm"],
        "v2": serde_json::from_str::<Value>(&v2).unwrap(),
    })
}
