//! The settings in a member's record, and how to read them from etcd's command line.
//!
//! *Invariants.* No setting in a record is a secret or a path. Of etcd's command line, only the
//! flags that are named here enter one.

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
/// The fingerprint of the limits in effect, or `unset`.
pub const LIMITS: &str = "limits";
/// The fingerprint of the audit policy in effect, or `unset`.
pub const AUDIT_POLICY: &str = "audit-policy";
/// The fingerprints of the public keys of a member that makes a backup.
pub const BACKUP_KEYS: &str = "backup-encrypt-to keys";
pub(crate) const QUOTA: &str = "quota-backend-bytes";
pub(crate) const CHECKPOINTS: &str = "feature-gates LeaseCheckpoint";
/// Whether an etcd member has a second certificate for the connections that it opens.
pub(crate) const HAS_PEER_CLIENT_CERT: &str = "peer-client-cert-file";
/// Whether an etcd member demands a certificate from its peers.
pub(crate) const VERIFIES_PEERS: &str = "verifies-peers";

const REQUESTS: &str = "A request can succeed on one member and fail on another.";
const ELECTIONS: &str = "Unequal timing causes needless elections.";
const TOKENS: &str = "One member rejects tokens that another accepts.";
const ACCESS: &str = "One member rejects connections that another accepts.";
const AUDIT: &str = "What is audited depends on the member that a client asks.";

/// The reported settings that describe one member, and are not compared.
pub(crate) const OWN: [&str; 5] =
    [PEER_URLS, CLIENT_URLS, FORCE_NEW_CLUSTER, HAS_PEER_CLIENT_CERT, VERIFIES_PEERS];

/// How etcd's command line shows a setting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    Switch,
    List,
    /// Only as a path, which says nothing about the contents.
    File,
    /// Not at all, because etcd lacks the setting, or shows it in another way.
    Absent,
}

/// The settings whose difference needs action, each with its effect. Any other is only advice.
pub(crate) const EQUAL: &[(&str, Form, &str)] = &[
    ("heartbeat-interval", Form::Text, ELECTIONS),
    ("election-timeout", Form::Text, ELECTIONS),
    ("pre-vote", Form::Switch, "A member without pre-votes deposes the leader when it reconnects."),
    ("max-request-bytes", Form::Text, REQUESTS),
    ("max-txn-ops", Form::Text, REQUESTS),
    ("max-learners", Form::Text, "An etcd member exits if there are more learners than it allows."),
    ("strict-reconfig-check", Form::Switch, REQUESTS),
    (RETENTION, Form::Text, "Only the leader compacts, so the history depends on who leads."),
    ("auth-token", Form::Text, TOKENS),
    ("auth-token-ttl", Form::Text, TOKENS),
    (TOKEN_KEY, Form::File, TOKENS),
    ("client-cert-auth", Form::Switch, ACCESS),
    ("peer-client-cert-auth", Form::Switch, ACCESS),
    ("client-cert-allowed-hostname", Form::List, ACCESS),
    ("client-cert-user", Form::Absent, "One certificate names different users."),
    ("client-cert-allowed-uri", Form::Absent, ACCESS),
    ("peer-cert-allowed-uri", Form::Absent, ACCESS),
    ("cipher-suites", Form::List, ACCESS),
    ("tls-min-version", Form::Text, ACCESS),
    ("client-crl-file", Form::File, ACCESS),
    ("peer-crl-file", Form::File, ACCESS),
    (CLIENT_CAS, Form::File, ACCESS),
    (PEER_CAS, Form::File, ACCESS),
    (BACKUP_KEYS, Form::Absent, "Which key can restore the backup depends on who has uploaded it."),
    (LIMITS, Form::Absent, REQUESTS),
    ("audit-log-path", Form::Absent, AUDIT),
    (AUDIT_POLICY, Form::Absent, AUDIT),
    ("audit-strict", Form::Absent, AUDIT),
    (
        QUOTA,
        Form::Absent,
        "The lowest quota of a voter stops all writes, and that of a replica its own.",
    ),
    (CHECKPOINTS, Form::Absent, "The remaining time of a lease depends on who leads."),
];

/// The effect of a difference in a setting, if that needs action.
pub(crate) fn effect(name: &str) -> Option<&'static str> {
    EQUAL.iter().find(|it| it.0 == name).map(|it| it.2)
}

/// A flag of Quorate, in the form in which members of every release and etcd's flags are compared.
pub fn comparable(name: &str, value: &str) -> String {
    let is_list =
        EQUAL.iter().any(|it| it.0 == name && it.1 == Form::List) || name.ends_with("-allowed-uri");
    match name {
        "tls-min-version" => value.max("TLS1.2").to_owned(),
        _ if is_list => list(value),
        _ => value.to_owned(),
    }
}

/// A setting with this name and value.
pub fn setting(name: &str, value: impl ToString) -> Setting {
    Setting { name: name.to_owned(), value: value.to_string() }
}

/// The items of a comma-separated list, in a form in which their order does not matter.
fn list(items: &str) -> String {
    format!("[{}]", crate::record::sorted(items.split(',')))
}

/// The lifetime of a JWT without the option `ttl`.
const JWT_TTL: Duration = Duration::from_secs(300);

/// The type, the signing method and any other lifetime than the default in a value of
/// `--auth-token`, without its files.
pub fn token_type(value: &str) -> String {
    let options = || value.split(',').map(str::trim);
    let method = options().filter(|it| it.starts_with("sign-method="));
    let ttl = options().find_map(|it| go::parse_duration(it.strip_prefix("ttl=")?).ok());
    let ttl = ttl.filter(|it| *it != JWT_TTL).map(|it| format!("ttl={}", go::format_duration(it)));
    Vec::from_iter(options().take(1).chain(method).chain(ttl.as_deref())).join(",")
}

/// Reads the settings from etcd's `/debug/vars`, which shows neither variables nor a configuration
/// file. A setting without a flag is therefore unknown.
pub fn of_debug_vars(all: &serde_json::Value) -> Vec<Setting> {
    let words = all["cmdline"].as_array().into_iter().flatten().filter_map(|it| it.as_str());
    let flags = flags(words.skip(1));
    if flags.contains_key("config-file") {
        return Vec::new();
    }
    let known = EQUAL.iter().map(|(name, form, _)| (*name, *form));
    let mut settings = Vec::new();
    for (name, form) in known.chain([(FORCE_NEW_CLUSTER, Form::Switch)]) {
        let Some(text) = flags.get(name).copied() else { continue };
        let value = match (name, form) {
            (_, Form::File | Form::Absent) => continue,
            ("auth-token", _) => token_type(text),
            (RETENTION, _) => match flags.get("auto-compaction-mode") {
                None if matches!(text.parse::<u64>(), Ok(1..)) => continue,
                mode => retention(text, mode == Some(&"revision")),
            },
            (_, Form::Switch) => go::parse_bool(text).unwrap_or(true).to_string(),
            (_, Form::List) => list(text),
            _ => text.to_owned(),
        };
        settings.push(setting(name, value));
    }
    for name in [PEER_URLS, CLIENT_URLS] {
        // A URL can contain a password.
        settings.extend(flags.get(name).filter(|it| !it.contains('@')).map(|it| setting(name, it)));
    }
    settings.extend(flags.get(HAS_PEER_CLIENT_CERT).map(|_| setting(HAS_PEER_CLIENT_CERT, true)));
    if [PEER_CAS, "peer-client-cert-auth"].iter().any(|it| flags.contains_key(it)) {
        settings.push(setting(VERIFIES_PEERS, true));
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
            "--pre-vote --max-learners 2 --auto-compaction-retention=1 -auto-compaction-mode periodic",
            "-pre-vote=1 --experimental-max-learners=2 --auto-compaction-retention 60m",
        ] {
            let private = "--discovery-password x --auth-token jwt,priv-key=/x,sign-method=HS256";
            assert_eq!(read(&format!("etcd {flags} {private}")), expected);
        }
    }

    #[test]
    fn lifetimes_and_lists_are_compared_by_their_meaning() {
        assert_eq!(token_type("jwt,ttl=60m"), "jwt,ttl=1h0m0s");
        assert_eq!(token_type("jwt,ttl=300s"), "jwt");
        assert_eq!(read("etcd --cipher-suites b,a"), "cipher-suites=[a,b] ");
    }

    #[test]
    fn an_absent_flag_is_unknown() {
        let flags = "etcd --listen-client-urls=a --advertise-client-urls=a --peer-cert-file=a \
                     --auto-compaction-retention=8";
        assert_eq!(read(flags), "advertise-client-urls=a ");
        assert_eq!(read(&format!("{flags} --config-file f")), "");
        assert_eq!(read("etcd"), "");
    }
}
