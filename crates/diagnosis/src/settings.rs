//! The settings in a member's record, and how to read them from etcd's command line.
//!
//! *Invariants.* Only the settings that are named here enter a record. None is a secret or a path.

use std::collections::BTreeMap;
use std::time::Duration;

use base::go;
use proto::quorate::v1::Setting;

/// The peer URLs with which the member was started.
pub const PEER_URLS: &str = "initial-advertise-peer-urls";
/// The client URLs with which the member was started.
pub const CLIENT_URLS: &str = "advertise-client-urls";
/// Whether the member was started with this flag.
pub const FORCE_NEW_CLUSTER: &str = "force-new-cluster";
/// A duration, a number of revisions, or `0s`.
pub const RETENTION: &str = "auto-compaction-retention";
/// The fingerprints of the CAs for clients.
pub const CLIENT_CAS: &str = "trusted-ca-file";
/// The fingerprints of the CAs for peers.
pub const PEER_CAS: &str = "peer-trusted-ca-file";
/// The fingerprint of the public key that verifies tokens.
pub const TOKEN_KEY: &str = "auth-token pub-key";
/// Whether an etcd member has a second certificate for the connections that it opens.
pub(crate) const HAS_PEER_CLIENT_CERT: &str = "peer-client-cert-file";
/// Whether an etcd member demands a certificate from its peers.
pub(crate) const VERIFIES_PEERS: &str = "verifies-peers";

const REQUESTS: &str = "A request can succeed on one member and fail on another.";
const ELECTIONS: &str = "Unequal timing causes needless elections.";
const TOKENS: &str = "One member rejects tokens that another accepts.";
const ACCESS: &str = "One member rejects connections that another accepts.";

/// The settings that should be equal: the name, etcd's default if its command line shows the
/// setting, and the effect of a difference.
pub(crate) const EQUAL: &[(&str, Option<&str>, &str)] = &[
    ("heartbeat-interval", Some("100"), ELECTIONS),
    ("election-timeout", Some("1000"), ELECTIONS),
    ("pre-vote", Some("true"), "A member without pre-votes deposes the leader when it reconnects."),
    ("max-request-bytes", Some("1572864"), REQUESTS),
    ("max-txn-ops", Some("128"), REQUESTS),
    ("max-learners", Some("1"), "An etcd member exits if there are more learners than it allows."),
    ("strict-reconfig-check", Some("true"), REQUESTS),
    (RETENTION, Some("0"), "Only the leader compacts, so the history depends on who leads."),
    ("auth-token", Some("simple"), TOKENS),
    ("auth-token-ttl", Some("300"), TOKENS),
    (TOKEN_KEY, None, TOKENS),
    ("client-cert-auth", Some("false"), ACCESS),
    ("peer-client-cert-auth", Some("false"), ACCESS),
    (CLIENT_CAS, None, ACCESS),
    (PEER_CAS, None, ACCESS),
];

/// A setting with this name and value.
pub fn setting(name: &str, value: impl ToString) -> Setting {
    Setting { name: name.to_owned(), value: value.to_string() }
}

/// The type and the signing method in a value of `--auth-token`, without its files.
pub fn token_type(value: &str) -> String {
    let mut options = value.split(',').map(str::trim);
    let kind = options.next().into_iter();
    Vec::from_iter(kind.chain(options.filter(|it| it.starts_with("sign-method=")))).join(",")
}

/// Reads the settings from etcd's `/debug/vars`, which shows neither variables nor a configuration
/// file. A missing flag counts as its default only if the member has its addresses in flags.
pub fn of_debug_vars(all: &serde_json::Value) -> Vec<Setting> {
    let words = all["cmdline"].as_array().into_iter().flatten().filter_map(|it| it.as_str());
    let flags = flags(words.skip(1));
    if flags.contains_key("config-file") {
        return Vec::new();
    }
    let uses_flags = flags.contains_key(CLIENT_URLS) && flags.contains_key("listen-client-urls");
    let known = EQUAL.iter().filter_map(|(name, default, _)| Some((*name, (*default)?)));
    let mut settings = Vec::new();
    for (name, default) in known.chain([(FORCE_NEW_CLUSTER, "false")]) {
        let Some(text) = flags.get(name).copied().or(uses_flags.then_some(default)) else {
            continue;
        };
        let value = match (name, default) {
            ("auth-token", _) => token_type(text),
            (RETENTION, _) => {
                retention(text, flags.get("auto-compaction-mode") == Some(&"revision"))
            }
            (_, "true" | "false") => go::parse_bool(text).unwrap_or(true).to_string(),
            _ => text.to_owned(),
        };
        settings.push(setting(name, value));
    }
    for name in [PEER_URLS, CLIENT_URLS] {
        // A URL can contain a password.
        settings.extend(flags.get(name).filter(|it| !it.contains('@')).map(|it| setting(name, it)));
    }
    if flags.contains_key("peer-cert-file") {
        let verifies = [PEER_CAS, "peer-client-cert-auth"].iter().any(|it| flags.contains_key(it));
        settings.push(setting(HAS_PEER_CLIENT_CERT, flags.contains_key(HAS_PEER_CLIENT_CERT)));
        settings.push(setting(VERIFIES_PEERS, verifies));
    }
    settings
}

/// etcd takes no positional arguments, so a word without a dash is the value of the flag before it.
fn flags<'a>(words: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, &'a str> {
    let (mut words, mut flags) = (words.peekable(), BTreeMap::new());
    while let Some(word) = words.next() {
        let flag = word.trim_start_matches('-').trim_start_matches("experimental-");
        let separate = || (flag, words.next_if(|it| !it.starts_with('-')).unwrap_or("true"));
        flags.extend([flag.split_once('=').unwrap_or_else(separate)]);
    }
    flags
}

fn retention(text: &str, counts_revisions: bool) -> String {
    match text.parse::<u64>() {
        Ok(count @ 1..) if counts_revisions => format!("{count} revisions"),
        Ok(hours) => go::format_duration(Duration::from_secs(hours.saturating_mul(3600))),
        Err(_) => go::parse_duration(text).map_or_else(|_| text.to_owned(), go::format_duration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> String {
        let json = serde_json::json!({ "cmdline": Vec::from_iter(line.split(' ')) });
        of_debug_vars(&json).iter().map(|it| format!("{}={} ", it.name, it.value)).collect()
    }

    #[test]
    fn equal_settings_read_alike_and_others_are_dropped() {
        let expected = "pre-vote=true max-learners=2 auto-compaction-retention=1h0m0s \
                        auth-token=jwt,sign-method=HS256 ";
        for flags in [
            "--pre-vote --max-learners 2 --auto-compaction-retention=1",
            "-pre-vote=1 --experimental-max-learners=2 --auto-compaction-retention 60m",
        ] {
            let private = "--discovery-password x --auth-token jwt,priv-key=/x,sign-method=HS256";
            assert_eq!(read(&format!("etcd {flags} {private}")), expected);
        }
    }

    #[test]
    fn defaults_count_only_for_a_member_that_is_configured_by_flags() {
        let flags = "etcd --listen-client-urls=a --advertise-client-urls=a";
        assert!(read(flags).contains("max-txn-ops=128"));
        assert_eq!(read(&format!("{flags} --config-file f")), "");
        assert_eq!(read("etcd"), "");
    }
}
