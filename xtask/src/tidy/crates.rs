//! Checks dependencies: our crates depend on each other in one direction only, and every external
//! crate has a recorded reason.
//!
//! *Contract.* The table of crates in ARCHITECTURE.md, the list in deny.toml.

use super::{File, Finding};

/// Our crates from the bottom up, each with the crates of ours that it may depend on.
const ARROWS: [(&str, &[&str]); 44] = [
    ("base", &[]),
    ("platform", &["base"]),
    ("fuzz-decoders", &["base"]),
    ("http2", &[]),
    ("proto", &["base"]),
    ("keyspace", &["base", "proto"]),
    ("diagnosis", &["base", "proto"]),
    ("raft", &["base", "proto"]),
    ("storage", &["base", "platform", "proto"]),
    ("store", &["base", "proto", "storage"]),
    ("node", &["base", "proto", "raft", "store"]),
    ("worker", &["base", "proto", "raft", "storage", "store", "node"]),
    ("encryption", &["base", "platform"]),
    ("backup", &["base", "proto", "storage", "store", "node", "encryption"]),
    ("net", &["base", "platform"]),
    ("logging", &["base", "platform", "proto", "net"]),
    ("bucket", &["base", "platform", "backup", "net", "logging"]),
    ("jwt", &["net"]),
    ("peer", &["base", "proto", "net"]),
    ("rpc", &["base", "proto", "net"]),
    ("v2-client", &["base", "store", "net"]),
    ("explore", &["base", "proto", "keyspace", "rpc"]),
    ("quorate-recipes", &["base", "proto", "rpc"]),
    ("member", &["base", "proto", "raft", "storage", "store", "node", "worker", "net", "peer"]),
    ("grpc", &["base", "http2", "proto", "net"]),
    ("webapp", &["base", "proto", "grpc"]),
    ("config", &["base", "platform", "net", "logging"]),
    (
        "telemetry",
        &[
            "base", "platform", "proto", "raft", "storage", "store", "node", "worker", "net",
            "logging", "peer", "rpc", "member", "grpc", "config",
        ],
    ),
    ("process", &["base", "platform", "storage", "net", "logging", "peer", "grpc", "config"]),
    (
        "discovery",
        &[
            "base",
            "platform",
            "proto",
            "store",
            "node",
            "worker",
            "net",
            "logging",
            "peer",
            "rpc",
            "v2-client",
            "member",
            "config",
            "process",
        ],
    ),
    (
        "proxies",
        &[
            "base",
            "platform",
            "proto",
            "node",
            "net",
            "logging",
            "peer",
            "rpc",
            "grpc",
            "telemetry",
            "config",
            "process",
            "discovery",
        ],
    ),
    (
        "quorate-server",
        &[
            "base",
            "platform",
            "proto",
            "keyspace",
            "diagnosis",
            "raft",
            "storage",
            "store",
            "node",
            "worker",
            "encryption",
            "backup",
            "net",
            "logging",
            "bucket",
            "jwt",
            "peer",
            "member",
            "grpc",
            "webapp",
            "telemetry",
            "config",
            "process",
            "discovery",
            "proxies",
        ],
    ),
    ("cli", &["base", "platform", "net", "process"]),
    ("cert", &["base", "platform", "proto", "diagnosis", "net", "rpc", "config", "cli"]),
    (
        "utl",
        &[
            "base",
            "platform",
            "proto",
            "storage",
            "store",
            "node",
            "worker",
            "encryption",
            "backup",
            "net",
            "logging",
            "bucket",
            "config",
            "cli",
        ],
    ),
    (
        "ctl",
        &[
            "base",
            "platform",
            "proto",
            "net",
            "logging",
            "rpc",
            "keyspace",
            "explore",
            "diagnosis",
            "config",
            "cli",
            "utl",
        ],
    ),
    ("ctl2", &["base", "platform", "proto", "storage", "store", "net", "v2-client", "cli", "utl"]),
    (
        "preflight",
        &[
            "base",
            "platform",
            "proto",
            "storage",
            "store",
            "worker",
            "net",
            "peer",
            "rpc",
            "config",
            "process",
            "quorate-server",
            "cli",
            "utl",
            "diagnosis",
            "ctl",
        ],
    ),
    (
        "backup-command",
        &[
            "base", "proto", "storage", "store", "backup", "logging", "rpc", "explore", "cli",
            "utl", "ctl",
        ],
    ),
    (
        "bench",
        &[
            "base",
            "platform",
            "http2",
            "proto",
            "storage",
            "store",
            "net",
            "rpc",
            "quorate-recipes",
            "telemetry",
            "cli",
        ],
    ),
    (
        "console-command",
        &["platform", "proto", "rpc", "grpc", "webapp", "cli", "explore", "diagnosis", "ctl"],
    ),
    ("fuzz-sockets", &["config", "logging", "quorate-server"]),
    ("search", &["base", "proto", "raft", "store", "node"]),
    ("sim", &["base", "proto", "raft", "storage", "store", "node", "worker", "backup", "peer"]),
];

/// Crates that must not use sockets, threads or clocks, or libraries that provide them.
const PURE: [&str; 8] = ["base", "proto", "raft", "storage", "store", "node", "worker", "backup"];
const IMPURE: [&str; 12] = [
    "axum",
    "chrono",
    "futures",
    "http",
    "hyper",
    "hyper-util",
    "rand",
    "rustls",
    "time",
    "tokio",
    "tonic",
    "tower",
];

/// `xtask` and the root package are no crate's dependency, and may use anything.
pub(super) fn check(files: &[File]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files {
        let Some(folder) =
            file.path.strip_prefix("crates/").and_then(|path| path.strip_suffix("/Cargo.toml"))
        else {
            continue;
        };
        let last = folder.rsplit('/').next().unwrap_or(folder);
        let name = crate::test_build::package_name(&file.text).unwrap_or(last);
        let Some((_, allowed)) = ARROWS.iter().find(|(known, _)| *known == name) else {
            let advice = format!(
                "crate `{name}` is not in the table: add it to ARCHITECTURE.md with one sentence, \
                 and to xtask/src/tidy/crates.rs with its arrows"
            );
            findings.push(file.finding(1, advice));
            continue;
        };
        for (line, used) in dependencies(&file.text) {
            let ours = ARROWS.iter().any(|(known, _)| *known == used);
            if ours && !allowed.contains(&used) {
                let advice = format!(
                    "`{name}` must not use `{used}`: it may use {allowed:?} only; move the code \
                     down, or hand the thing in as an argument"
                );
                findings.push(file.finding(line, advice));
            }
            if PURE.contains(&name) && IMPURE.contains(&used) {
                let advice = format!(
                    "`{name}` must not use `{used}`: it knows no sockets, threads or clocks; do \
                     that in `net`, `rpc` or `server`"
                );
                findings.push(file.finding(line, advice));
            }
        }
    }
    findings
}

/// Checks that each external crate of the workspace is used, and has its reason in deny.toml.
pub(super) fn check_reasons(files: &[File]) -> Vec<Finding> {
    let text = |path: &str| files.iter().find(|file| file.path == path);
    let (Some(root), Some(deny)) = (text("Cargo.toml"), text("deny.toml")) else {
        return Vec::new();
    };
    let ours = |name: &str| ARROWS.iter().any(|(known, _)| *known == name);
    let mut findings = Vec::new();
    for (line, name) in section(&root.text, "[workspace.dependencies]") {
        if ours(name) {
            continue;
        }
        if !deny.text.lines().any(|line| line.starts_with(&format!("#   {name}: "))) {
            let advice = format!("`{name}` has no reason: give it a sentence in deny.toml");
            findings.push(root.finding(line, advice));
        }
        let used = files.iter().filter(|file| file.path.ends_with("Cargo.toml")).any(|file| {
            let wanted = [format!("{name}.workspace"), format!("{name} = {{ workspace")];
            let is_use = |line: &str| wanted.iter().any(|wanted| line.starts_with(wanted));
            file.text.lines().any(|line| is_use(line.trim_start()))
        });
        if !used {
            let advice = format!("nothing uses `{name}`: remove it here and from deny.toml");
            findings.push(root.finding(line, advice));
        }
    }
    findings
}

/// The names under `[dependencies]`, with their lines.
fn dependencies(manifest: &str) -> impl Iterator<Item = (usize, &str)> {
    section(manifest, "[dependencies]")
}

/// The names under a heading of a manifest, with their lines.
fn section<'a>(manifest: &'a str, heading: &str) -> impl Iterator<Item = (usize, &'a str)> {
    let mut inside = false;
    manifest.lines().enumerate().filter_map(move |(index, line)| {
        let line = line.trim();
        if line.starts_with('[') {
            inside = line == heading;
            return None;
        }
        let name = line.split(['.', '=', ' ']).next()?;
        (inside && !name.is_empty() && !name.starts_with('#')).then_some((index + 1, name))
    })
}
