//! Tables of the settings that stop a start, and of those that must still start a member.

use crate::{Config, Notice, Outcome, from_command_line};

const CLIENT_URLS: &str = "--listen-client-urls=https://[::]:1 --advertise-client-urls=https://a:1";
const PEER_URLS: &str = "--listen-peer-urls=https://[::]:2";
const TLS_FILE: &str = "listen-client-urls: https://[::]:1\nlisten-peer-urls: https://[::]:2\n";

/// Parses flags and `NAME=value` words, beside a configuration file unless `file` is empty.
fn read(words: &str, file: &str) -> Result<(Box<Config>, Vec<Notice>), String> {
    let words = words.replace("CLIENT_TLS", CLIENT_URLS).replace("PEER_TLS", PEER_URLS);
    let (flags, variables): (Vec<_>, Vec<_>) =
        words.split_whitespace().partition(|word| word.starts_with('-'));
    let mut flags = Vec::from_iter(flags.into_iter().map(str::to_owned));
    let variables = variables.iter().map(|word| word.split_once('=').unwrap());
    let variables = Vec::from_iter(variables.map(|(name, value)| (name.into(), value.into())));
    let path = tempfile::NamedTempFile::new().unwrap();
    if !file.is_empty() {
        std::fs::write(&path, file.replace("TLS_URLS\n", TLS_FILE)).unwrap();
        flags.push(format!("--config-file={}", path.path().display()));
    }
    match from_command_line(&flags, &variables) {
        Ok(Outcome::Serve(config, notices)) => Ok((config, notices)),
        Ok(other) => panic!("{other:?}"),
        Err((refusal, _)) => Err(refusal.to_string()),
    }
}

/// Requires an error of one line that has all parts of `expected`, which `|` separates.
fn assert_refused(words: &str, file: &str, expected: &str) {
    let Err(line) = read(words, file) else { panic!("{words} {file:?} starts") };
    assert!(expected.split('|').all(|part| line.contains(part)), "{words} {file:?}: {line}");
    assert!(!line.contains('\n') && !line.contains("hidden"), "{line}");
}

fn assert_starts(words: &str, file: &str) {
    assert_eq!(read(words, file).err(), None, "{words} {file:?}");
}

#[test]
fn a_demand_that_its_port_cancels_is_refused() {
    for (kind, prefix, urls) in [("client", "--", "CLIENT_TLS"), ("peer", "--peer-", "PEER_TLS")] {
        let (own, ca) =
            (format!("{prefix}cert-file=c {prefix}key-file=k"), format!("{prefix}trusted-ca-file"));
        let (auto, auth) = (format!("{prefix}auto-tls"), format!("{prefix}client-cert-auth"));
        let host = format!("--{kind}-cert-allowed-hostname=a");
        let uri = format!("--{kind}-cert-allowed-uri=s://a");
        for demand in [&auth, &host, &uri, &format!("--{kind}-crl-file=r")] {
            let flag = demand.split('=').next().unwrap();
            let refused = |words: String, remedy: &str| {
                let expected = format!("{flag} has no effect|{remedy}");
                assert_refused(&format!("{words} {demand}"), "", &expected);
            };
            refused(format!("{own} {ca}=a"), &format!("--listen-{kind}-urls has no https"));
            refused(format!("{urls} {auto} {ca}=a"), &auto);
            refused(format!("{urls} {own}"), &format!("set {ca}"));
            assert_starts(&format!("{urls} {own} {ca}=a {demand}"), "");
            assert_starts(&format!("{urls} {own} {auto} {ca}=a {demand}"), "");
        }
        assert_refused(&format!("{urls} {auto} {ca}=a"), "", &format!("{ca} has no effect"));
        assert_refused(&format!("{urls} {own} {auth} {uri}"), "", &format!("set {ca}"));
        assert_starts(&format!("{urls} {own} {auth} {host}"), "");
        assert_starts(&format!("{urls} {auto} {auth}=false {ca}= --{kind}-crl-file="), "");
        assert_starts(&format!("{own} {ca}=a"), "");
        assert_starts(&format!("{auto} {ca}=a"), "");
    }
}

#[test]
fn other_cancelled_protections_are_refused() {
    for (words, expected) in [
        ("--peer-cert-allowed-cn=a", "--peer-cert-allowed-cn has no effect"),
        ("--peer-cert-allowed-uri=s://a,s://b/*", "without wildcards"),
        ("--peer-cert-allowed-uri=example.org/a", "whole URIs"),
        ("--client-cert-user=uri --trusted-ca-file=a", "needs --client-cert-auth"),
        ("--client-cert-user=url", "invalid value"),
        ("--audit-policy=p", "--audit-policy has no effect|set --audit-log-path"),
        ("ETCD_AUDIT_STRICT=true", "--audit-strict has no effect"),
        ("--proxy=on --client-cert-auth", "--client-cert-auth has no effect"),
        ("--proxy=on --audit-log-path=a", "--audit-log-path has no effect|HTTP proxy"),
        ("--proxy=on --limits=a", "--limits has no effect"),
        ("--proxy=on --backup-to=file:///b", "--backup-to has no effect"),
        ("--proxy=readonly --auth-init-password-file=a", "--auth-init-password-file has no"),
    ] {
        let line = read(words, "").map(drop).expect_err(words);
        assert!(expected.split('|').all(|part| line.contains(part)), "{words}: {line}");
    }
    let (proxy, _) = read("--proxy=on --peer-client-cert-auth", "").unwrap();
    assert!(proxy.check_protections(false).is_err(), "its data may make it a member");
    let file = "name: a\nclient-transport-security:\n  allowed-cn: [a]";
    assert_refused("", file, ":3: client-transport-security.allowed-cn has no effect");
}

#[test]
fn a_protection_beside_a_file_is_refused_unless_the_file_has_it() {
    let with_ca = "TLS_URLS\nclient-transport-security: {trusted-ca-file: a, crl-file: r}\n\
                   limits: l\nbackup-encrypt-to: k\n";
    for (words, file, key) in [
        ("--client-cert-auth", "TLS_URLS\n", "client-transport-security.client-cert-auth"),
        ("ETCD_PEER_CLIENT_CERT_AUTH=True", with_ca, "peer-transport-security.client-cert-auth"),
        ("ETCD_PEER_CLIENT_CERT_AUTH=yes", with_ca, "peer-transport-security.client-cert-auth"),
        ("--trusted-ca-file=hidden", with_ca, "client-transport-security.trusted-ca-file"),
        ("--peer-crl-file=hidden", with_ca, "peer-transport-security.crl-file"),
        ("--peer-cert-allowed-cn=hidden", with_ca, "peer-transport-security.allowed-cn"),
        ("--auth-init-password-file=hidden", "name: a", "auth-init-password-file"),
        ("ETCD_AUDIT_LOG_PATH=hidden", "name: a", "audit-log-path"),
        ("--limits= ETCD_LIMITS=hidden", with_ca, "limits"),
        ("--backup-to=s3://hidden", "name: a", "backup-to"),
        ("ETCD_BACKUP_RETENTION=30d", "backup-to: s3://b", "backup-retention"),
        ("--backup-encrypt-to=hidden", with_ca, "backup-encrypt-to"),
    ] {
        let source = words.rsplit(' ').next().unwrap().split('=').next().unwrap();
        assert_refused(words, file, &format!("{source} has no effect|the key `{key}`"));
    }
    for (words, file) in [
        ("--client-cert-auth=false --limits= ETCD_BACKUP_TO= ETCD_AUDIT_STRICT=0", with_ca),
        ("--trusted-ca-file=a --client-crl-file=r ETCD_LIMITS=l --backup-encrypt-to=k", with_ca),
        ("--client-cert-auth", with_ca),
        ("--trusted-ca-file=a --backup-encrypt-to=a --backup-encrypt-to=b", "name: a"),
    ] {
        assert_starts(words, file);
    }
    let words = "--name=b --cert-file=c --key-file=hidden --auto-tls=false ETCD_BCRYPT_COST=4";
    let (config, notices) = read(words, "client-transport-security: {cert-file: c}").unwrap();
    let [_, Notice::Warning(key), Notice::Warning(cost)] = &notices[..] else {
        panic!("{notices:?}");
    };
    assert!(key.starts_with("--key-file is ignored") && !key.contains("hidden"), "{key}");
    assert!(cost.starts_with("ETCD_BCRYPT_COST is ignored") && config.name == "default", "{cost}");
}

#[test]
fn a_protection_in_the_wrong_place_of_a_file_is_refused() {
    let (client, peer) = ("section `client-transport-security`", "`peer-transport-security`");
    for (file, line, place) in [
        ("client-cert-auth: true", 3, client),
        ("trusted-ca-file: hidden", 3, client),
        ("client-crl-file: hidden", 3, "`crl-file` in"),
        ("allowed-cn: [hidden]", 3, peer),
        ("ETCD_PEER_CLIENT_CERT_AUTH: 'true'", 3, peer),
        ("peer-transport-security:\n  peer-client-cert-auth: true", 4, peer),
        ("peer-transport-security:\n  cert-allowed-cn: hidden", 4, "`allowed-cn` in"),
        ("client-transport-securty:\n  client-cert-auth: true", 4, client),
        ("tls:\n  trusted-ca-file: hidden", 4, peer),
        ("socket-options:\n  audit-log-path: hidden", 4, "`audit-log-path` without indentation"),
        ("backup:\n  to: s3://hidden", 4, "`backup-to` without indentation"),
    ] {
        let expected = format!(":{line}: |has no effect in this place|{place}");
        assert_refused("", &format!("TLS_URLS\n{file}"), &expected);
    }
    for file in [
        "client-cert-auth: false\ntrusted-ca-file:\npeer-crl-file: ''\nallowed-cn: []",
        "trusted-ca-file: a\ncert-file: c\nresources: {limits: {cpu: 1}}",
        "TLS_URLS\ntrusted-ca-file: a\nclient-transport-security: {trusted-ca-file: a}",
        // The sample file of old etcd releases had this key. The CA demands certificates anyway.
        "TLS_URLS\npeer-transport-security: {peer-client-cert-auth: true, trusted-ca-file: a}",
        "TLS_URLS\nx: &x {client-cert-auth: true, trusted-ca-file: a}\npeer-transport-security: *x",
    ] {
        assert_starts("", file);
    }
}

#[test]
fn a_protection_in_an_unread_part_of_a_file_is_refused() {
    let section = |keys: &str| format!("client-transport-security: {{{keys}}}\n");
    let (demand, own) = (section("trusted-ca-file: a"), section("cert-file: c"));
    assert_refused("", &format!("TLS_URLS\n{demand}{own}"), "trusted-ca-file has no|repeated");
    assert_refused("", &format!("TLS_URLS\n{own}---\n{demand}"), "trusted-ca-file has no|`---`");
    for rest in [
        format!("{own}{demand}"),
        format!("{demand}{}", section("trusted-ca-file: b")),
        format!("{demand}---\n{own}"),
        "limits: a\nlimits: b\n---\n[".to_owned(),
    ] {
        assert_starts("", &format!("TLS_URLS\n{rest}"));
    }
}

#[test]
fn the_settings_of_common_installations_start_a_member() {
    let both = |template: &str, prefixes: [&str; 2]| {
        prefixes.map(|prefix| template.replace('%', prefix)).join(" ")
    };
    let flags = "%cert-file=c %key-file=k %trusted-ca-file=a %client-cert-auth=true";
    let flags = both(flags, ["--", "--peer-"]);
    let variables = "%CERT_FILE=c %KEY_FILE=k %TRUSTED_CA_FILE=a %CLIENT_CERT_AUTH=True";
    let variables = both(variables, ["ETCD_", "ETCD_PEER_"]);
    let urls = "ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379,http://127.0.0.1:2379 \
                ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379 \
                ETCD_LISTEN_PEER_URLS=https://10.0.0.1:2380";
    let sections = |more: &str| {
        let trust = format!("{{cert-file: c, key-file: k, trusted-ca-file: a, {more}}}");
        format!("TLS_URLS\nclient-transport-security: {trust}\npeer-transport-security: {trust}\n")
    };
    let metrics = "listen-metrics-urls: http://127.0.0.1:2381";
    let assignments = |file: &str| {
        let lines = file.lines().map(|line| line.trim_start_matches('#'));
        Vec::from_iter(lines.filter(|line| line.starts_with("ETCD_"))).join(" ").replace('"', "")
    };
    let example = assignments(include_str!("../../../../../deploy/systemd/quorate.env"));
    for (name, words, file) in [
        (
            "kubeadm",
            format!("CLIENT_TLS PEER_TLS {flags} --listen-metrics-urls=http://[::1]:3"),
            "",
        ),
        (
            "Talos",
            format!("CLIENT_TLS PEER_TLS {flags} --auto-tls=false --peer-auto-tls=false"),
            "",
        ),
        ("k3s and RKE2", String::new(), &(sections("client-cert-auth: true") + metrics)),
        ("kubespray", format!("{urls} {variables} ETCD_PROXY=off ETCDCTL_CACERT=a"), ""),
        ("Patroni without TLS", "ETCD_ENABLE_V2=true ETCD_NAME=default".to_owned(), ""),
        ("Patroni with auto TLS", format!("{urls} ETCD_AUTO_TLS=true ETCD_PEER_AUTO_TLS=1"), ""),
        ("Patroni with Pigsty", String::new(), &sections("")),
        ("auto TLS beside files", String::new(), &sections("client-cert-auth: true, auto-tls: on")),
        ("Debian's unit", "ETCD_NAME=default ETCD_DATA_DIR=/var/lib/etcd/default".to_owned(), ""),
        ("Debian's unit with a file", "ETCD_NAME=a ETCD_DATA_DIR=/d".to_owned(), &sections("")),
        ("our example", example.replace("http://10", "https://10"), ""),
        ("our example file", String::new(), include_str!("../../../../../deploy/quorate.yaml")),
    ] {
        assert_eq!(read(&words, file).err(), None, "{name}");
    }
}
