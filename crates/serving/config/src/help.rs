//! The text of `--help`, and suggestions for misspelt flags.

use std::fmt::Write as _;

use super::flags::{FLAGS, Group};

const GROUPS: [(Group, &str); 11] = [
    (Group::Member, "Member"),
    (Group::Clustering, "Clustering"),
    (Group::Security, "Security"),
    (Group::Auth, "Auth"),
    (Group::Backup, "Backup"),
    (Group::Profiling, "Profiling and Monitoring"),
    (Group::Logging, "Logging"),
    (Group::Tracing, "Distributed tracing"),
    (Group::Features, "Features"),
    (Group::Unsafe, "Unsafe feature"),
    (Group::Proxy, "HTTP proxy"),
];

/// The usage lines and the list of commands. `program` is the name by which the binary was called.
pub fn usage(program: &str) -> String {
    format!(
        "Usage:

  {program} [flags]
    Run a member. Each flag has an environment variable: ETCD_DATA_DIR sets --data-dir.
    Sizes and times may have units, such as 8GiB, 500ms or 10m.

  {program} --config-file FILE
    Run a member from a YAML or JSON file, ignoring other flags and variables.
    SIGHUP reloads the file.

  {program} COMMAND [arguments]

Commands:
  ctl          Read and write keys, and manage a running cluster (replaces etcdctl)
  utl          Restore snapshots and inspect the files of a stopped member (replaces etcdutl)
  console      Explore a Quorate or etcd cluster in a web browser
  backup       List, restore, inspect and verify a continuous backup (see --backup-to)
  cert         Create, list and renew the certificates of a cluster
  preflight    Check whether Quorate can replace an etcd member, and how
  bench        Generate load and measure a cluster (replaces etcd's benchmark)
  gateway      Forward TCP connections to the members of a cluster
  grpc-proxy   Run a proxy that caches reads and shares watches
  help         Show this help with all flags, or the help of a command (also -h, --help)
  version      Print the version (also --version)
"
    )
}

/// Lists the flags by group, with their defaults and descriptions.
pub fn flag_listing() -> String {
    let mut text = String::new();
    for (group, title) in GROUPS {
        let _ = writeln!(text, "\n{title}:");
        for flag in FLAGS.iter().filter(|flag| flag.group == group) {
            let _ = writeln!(text, "  --{} '{}'\n    {}", flag.name, flag.default, flag.help);
        }
    }
    text
}

/// The candidate that `typed` most likely stands for: the one with the fewest typos, or else the
/// first that begins with `typed`. Case, `-` and `_` are ignored.
pub(crate) fn suggest<'a>(
    typed: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let letters = |name: &str| name.to_lowercase().replace(['-', '_'], "");
    let typed = letters(typed);
    let typos_max = (typed.len() / 3).min(3);
    let rank = |candidate: &'a str| {
        let name = letters(candidate);
        let typos = strsim::levenshtein(&typed, &name);
        let is_abbreviation = typed.len() >= 4 && name.starts_with(&typed);
        (typos <= typos_max || is_abbreviation).then_some((typos.min(typos_max + 1), candidate))
    };
    candidates.filter_map(rank).min_by_key(|(typos, _)| *typos).map(|(_, candidate)| candidate)
}
