//! Tests invalid, changing and self-generated TLS files.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use rcgen::SerialNumber;

use super::super::*;
use super::fixture::{FORMS, Pki, any, authority, handshake, key, leaf, saved};

#[tokio::test]
async fn a_revoked_certificate_is_refused_by_der_and_by_pem_and_a_broken_list_refuses_all() {
    let pki = Pki::new();
    let mut params = leaf();
    params.serial_number = Some(SerialNumber::from(0xbeef_u64));
    pki.issue("revoked", params);
    let settings = Settings { crl_file: pki.path("crl"), ..pki.settings("good") };
    let server = pki.server(&settings).expect("a missing list prevents no start");
    let warning = "failed to read a revocation list, so all certificates are rejected";
    assert_eq!(pki.reported(), [warning]);
    let revoked = pki.client(&pki.settings("revoked"));
    let good = pki.client(&pki.settings("good"));
    let outcome = handshake(&server, &revoked, "127.0.0.1").await;
    let path = pki.path("crl");
    assert_eq!(outcome.refusal(), format!("open {path}: no such file or directory"));

    let list = pki.revoke(0xbeef);
    let (der, pem) = (list.der().to_vec(), list.pem().expect("text").into_bytes());
    for contents in [[&der[..], b"\n"].concat(), der, pem] {
        pki.write("crl", contents);
        let outcome = handshake(&server, &revoked, "127.0.0.1").await;
        assert_eq!(outcome.refusal(), "transport: certificate serial beef revoked");
        let refused = outcome.server.expect_err("refused");
        let names = (vec![[127, 0, 0, 1].into()], vec!["m.example".to_owned()]);
        assert_eq!(refused.names, Some(names));
        assert!(handshake(&server, &good, "127.0.0.1").await.is_served());
    }
    pki.write("crl", "no list");
    assert_eq!(handshake(&server, &good, "127.0.0.1").await.refusal(), "x509: malformed crl");
    pki.write("crl", pki.revoke(1).der());
    assert!(handshake(&server, &revoked, "127.0.0.1").await.is_served(), "the list is read anew");
}

#[tokio::test]
async fn every_list_of_a_file_of_revocations_counts() {
    let pki = Pki::new();
    let mut params = leaf();
    params.serial_number = Some(SerialNumber::from(0x0a_u64));
    pki.issue("revoked", params);
    let settings = Settings { crl_file: pki.path("crl"), ..pki.settings("good") };
    let server = pki.server(&settings).expect("settings");
    let revoked = pki.client(&pki.settings("revoked"));
    let pem = |serial| pki.revoke(serial).pem().expect("text");
    for contents in
        [pem(1) + &pem(0x0a), pem(0x0a) + &pem(1), pem(1).trim().to_owned() + &pem(0x0a)]
    {
        pki.write("crl", contents);
        let outcome = handshake(&server, &revoked, "127.0.0.1").await;
        assert_eq!(outcome.refusal(), "transport: certificate serial a revoked");
    }
    let good = pki.client(&pki.settings("good"));
    for (contents, cause) in [
        (pem(1) + "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n", "is damaged"),
        (pem(1) + "-----BEGIN X509", "has no END line"),
        (pem(1) + &pem(2)[1..], "has no valid BEGIN line"),
        (format!("\n {}{}", pem(1), pem(2)), "at line 2 is indented or commented out"),
        (pem(1) + &pki.root.pem().replace("CERTIFICATE", "PKCS7"), "has a label"),
        (pki.root.pem(), "x509: malformed crl"),
    ] {
        pki.write("crl", contents);
        let outcome = handshake(&server, &good, "127.0.0.1").await;
        assert!(outcome.refusal().contains(cause), "{outcome:?}");
    }
}

#[tokio::test]
async fn certificates_and_keys_load_as_editors_save_them_and_cat_joins_them() {
    let pki = Pki::new();
    let read = |name| std::fs::read_to_string(pki.path(name)).expect("a file");
    let (certificate, key, other) = (read("good.pem"), read("good-key.pem"), authority("other"));
    for form in 0..FORMS {
        pki.write("good.pem", saved(&certificate, form));
        pki.write("good-key.pem", saved(&key, form));
        pki.write(
            "ca.pem",
            [saved(other.pem().trim(), form), saved(&pki.root.pem(), form)].concat(),
        );
        assert!(pki.connect("good").await.is_served(), "{form}");
    }
    pki.write("ca.pem", [b"# caf\xe9\n", pki.root.pem().as_bytes(), key.as_bytes()].concat());
    assert!(pki.connect("good").await.is_served());
    assert_eq!(pki.reported(), [""; 0]);
}

#[tokio::test]
async fn a_skipped_authority_is_reported_once_and_is_not_trusted() {
    let (pki, other) = (Pki::new(), authority("other"));
    pki.issue_by("foreign", leaf(), &other);
    let server = pki.server(&pki.settings("good")).expect("settings");
    pki.write("own-ca.pem", pki.root.pem());
    let [good, foreign] = ["good", "foreign"].map(|name| {
        pki.client(&Settings { trusted_ca_file: pki.path("own-ca.pem"), ..pki.settings(name) })
    });
    let prefixed = |start| other.pem().lines().map(|line| format!("{start}{line}\n")).collect();
    let root = pki.root.pem();
    for (before, skipped, cause) in [
        (&*root, prefixed("# "), "commented out"),
        (&root, prefixed("  "), "indented"),
        (&root, prefixed("\u{a0}"), "indented"),
        (&root, pki.revoke(1).pem().expect("text"), "has a label"),
        (root.trim(), other.pem().replace("MII", "MMM"), "is damaged"),
    ] {
        pki.write("ca.pem", format!("{before}{skipped}"));
        assert!(handshake(&server, &good, "127.0.0.1").await.is_served());
        assert!(!handshake(&server, &foreign, "127.0.0.1").await.is_served());
        let notes = std::mem::take(&mut *pki.notes.lock().expect("whole"));
        let [Note { is_warning: true, fields, .. }] = &notes[..] else { panic!("{notes:?}") };
        assert_eq!(fields[..2], [("file", pki.path("ca.pem")), ("blocks", "1".to_owned())]);
        assert!(fields[2].1.contains(cause), "{fields:?}");
    }
}

#[tokio::test]
async fn files_that_are_replaced_hold_for_the_next_connection() {
    let pki = Pki::new();
    let server = pki.server(&pki.settings("good")).expect("settings");
    let client = pki.client(&pki.settings("good"));
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());

    // Replace the CA, and then the certificate with one that the new CA signed.
    let other = authority("other");
    let before = pki.root.pem();
    pki.write("ca.pem", other.pem());
    assert!(!handshake(&server, &client, "127.0.0.1").await.is_served());
    pki.issue_by("good", leaf(), &other);
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());

    // An unreadable CA file changes nothing, and is reported once.
    pki.write("ca.pem", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());
    let msg = "failed to reload trusted CA file; keeping the previous certificates";
    assert_eq!(pki.reported(), [msg, msg], "the server's, the client's");
    // An empty CA file changes nothing either.
    pki.write("ca.pem", "");
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());
    assert_eq!(pki.reported(), [msg; 4]);
    pki.write("ca.pem", before);
    assert!(!handshake(&server, &client, "127.0.0.1").await.is_served());
    pki.write("ca.pem", other.pem());

    // A mismatched key rejects all connections until the right key is restored.
    let original = std::fs::read(pki.path("good-key.pem")).expect("a key");
    pki.write("good-key.pem", key().serialize_pem());
    for _ in 0..2 {
        let outcome = handshake(&server, &client, "127.0.0.1").await;
        assert_eq!(outcome.refusal(), "tls: private key does not match public key");
    }
    let reported = pki.reported();
    let count = reported.iter().filter(|msg| **msg == "failed to create peer certificate").count();
    assert_eq!(count, 1, "{reported:?}");
    std::fs::remove_file(pki.path("good-key.pem")).expect("removed");
    assert!(!handshake(&server, &client, "127.0.0.1").await.is_served());
    assert!(pki.reported().contains(&"failed to find peer cert files"));
    pki.write("good-key.pem", original);
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());
}

/// Reading a named pipe blocks until the test writes to it, which it does only after this thread
/// has run another task. A handshake that read on this thread would never end.
#[tokio::test]
async fn a_handshake_waits_for_a_file_on_another_thread() {
    use rustix::fs::{Mode, OFlags, open};

    for name in ["server.pem", "server-ca.pem", "crl", "good-key.pem", "ca.pem"] {
        let pki = Pki::new();
        pki.issue("server", leaf());
        pki.write("server-ca.pem", pki.root.pem());
        pki.write("crl", pki.revoke(1).der());
        let (trusted_ca_file, crl_file) = (pki.path("server-ca.pem"), pki.path("crl"));
        let server = pki.server(&Settings { trusted_ca_file, crl_file, ..pki.settings("server") });
        let (server, client) = (server.expect("settings"), pki.client(&pki.settings("good")));
        let (path, contents) = (pki.path(name), std::fs::read(pki.path(name)).expect("a file"));
        std::fs::remove_file(&path).expect("removed");
        assert!(std::process::Command::new("mkfifo").arg(&path).status().expect("runs").success());
        let deliver = async {
            // This succeeds once the handshake has opened the pipe.
            loop {
                match open(&path, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()) {
                    Ok(pipe) => break rustix::io::write(pipe, &contents).expect("written"),
                    Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
                }
            }
        };
        let (outcome, _) = tokio::join!(handshake(&server, &client, "127.0.0.1"), deliver);
        assert!(outcome.is_served(), "{name}");
    }
}

#[tokio::test]
async fn a_file_that_is_overwritten_in_place_is_seen() {
    let pki = Pki::new();
    let server = pki.server(&pki.settings("good")).expect("settings");
    let client = pki.client(&pki.settings("good"));
    // Pad both files, so that the size does not reveal the change.
    let padded = |pem: String| format!("{pem:\n<1000}");
    let (ours, other) = (padded(pki.root.pem()), padded(authority("other").pem()));
    let moment = std::time::SystemTime::now();
    for (contents, is_served) in [(&ours, true), (&other, false), (&ours, true)] {
        std::fs::write(pki.path("ca.pem"), contents).expect("written");
        // Keep the mtime equal too, as a coarse file system clock would.
        let file = std::fs::File::options().append(true).open(pki.path("ca.pem"));
        file.expect("a file").set_modified(moment).expect("a time");
        assert_eq!(handshake(&server, &client, "127.0.0.1").await.is_served(), is_served);
    }
}

#[test]
fn settings_that_do_not_fit_are_refused_in_etcds_words() {
    let pki = Pki::new();
    let good = pki.settings("good");
    let (cert, key_file) = (&good.cert_file, &good.key_file);
    pki.write("stray-key.pem", key().serialize_pem());
    pki.write("empty", "");
    let path = |name: &str| pki.path(name);
    let words = |word: &str| vec![word.to_owned()];
    for (settings, expected) in [
        (
            Settings { key_file: String::new(), ..good.clone() },
            format!("KeyFile and CertFile must both be present[key: , cert: {cert}]"),
        ),
        (
            Settings { client_cert_file: cert.clone(), ..good.clone() },
            format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: , \
                 cert: {cert}]"
            ),
        ),
        (
            Settings { allowed_cns: words("a"), allowed_hostnames: words("b"), ..good.clone() },
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], \
             hostnames=[\"b\"])"
                .to_owned(),
        ),
        (
            Settings { key_file: path("stray-key.pem"), ..good.clone() },
            "tls: private key does not match public key".to_owned(),
        ),
        (
            Settings { cert_file: path("nope"), ..good.clone() },
            format!("open {}: no such file or directory", path("nope")),
        ),
        (
            Settings { trusted_ca_file: path("nope"), ..good.clone() },
            format!("open {}: no such file or directory", path("nope")),
        ),
        (
            Settings { cert_file: path("empty"), ..good.clone() },
            "tls: failed to find any PEM data in certificate input".to_owned(),
        ),
        (
            Settings { key_file: path("empty"), ..good.clone() },
            "tls: failed to find any PEM data in key input".to_owned(),
        ),
        (
            Settings {
                client_cert_file: cert.clone(),
                client_key_file: path("stray-key.pem"),
                ..good.clone()
            },
            "tls: private key does not match public key".to_owned(),
        ),
    ] {
        assert_eq!(pki.server(&settings).expect_err("refused").to_string(), expected);
        let client = Client::new(&settings, &any(), &[], &pki.report());
        assert_eq!(client.expect_err("refused").to_string(), expected);
    }
    assert!(pki.server(&Settings { key_file: key_file.clone(), ..good }).is_ok());
}

#[tokio::test]
async fn a_member_makes_its_certificate_once_and_diallers_believe_it() {
    let pki = Pki::new();
    let directory = std::path::PathBuf::from(pki.path("fixtures/peer"));
    let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned(), String::new()];
    let made = SelfMade { directory: &directory, hosts: &hosts, years: 2 };
    let settings = made.settings(&pki.report()).expect("a certificate");
    assert_eq!(settings.cert_file, pki.path("fixtures/peer/cert.pem"));
    assert!(!settings.demands_certificates());
    let mode = std::fs::metadata(&settings.key_file).expect("a key").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let pem = std::fs::read(&settings.cert_file).expect("a certificate");
    let server = pki.server(&settings).expect("settings");
    let client = pki.client(&settings);
    assert!(handshake(&server, &client, "10.9.9.9").await.is_served());
    let again = made.settings(&pki.report()).expect("the same");
    assert_eq!(again, settings);
    assert_eq!(std::fs::read(&settings.cert_file).expect("a certificate"), pem);
    let expected = ["automatically generate certificates", "created cert file", "created key file"];
    assert_eq!(pki.reported(), expected);
    // A world-readable key is replaced by a new file instead of being overwritten.
    std::fs::remove_file(&settings.cert_file).expect("removed");
    let open = std::fs::Permissions::from_mode(0o644);
    std::fs::set_permissions(&settings.key_file, open).expect("set");
    let others = std::fs::File::open(&settings.key_file).expect("a key");
    std::fs::write(pki.path("fixtures/peer/key.pem.tmp"), "left").expect("written");
    made.settings(&pki.report()).expect("another");
    let metadata = |file: &std::fs::File| file.metadata().expect("metadata");
    let new = std::fs::File::open(&settings.key_file).expect("a key");
    assert_eq!(metadata(&new).permissions().mode() & 0o777, 0o600);
    assert_ne!(metadata(&new).ino(), metadata(&others).ino());
    let count = std::fs::read_dir(&directory).expect("a directory").count();
    assert_eq!(count, 2, "nothing else is left");
    let never = SelfMade { years: 0, ..made }.settings(&pki.report()).expect_err("refused");
    assert!(never.to_string().contains("should be greater than 0"));
}

#[tokio::test]
async fn authorities_are_demanded_under_any_name_and_a_key_without_a_password() {
    let pki = Pki::new();
    let trusting = |name: &str| Settings {
        trusted_ca_file: pki.path(name),
        client_cert_auth: true,
        ..pki.settings("good")
    };
    for (name, contents) in [("empty", String::new()), ("text", "nothing\n".to_owned())] {
        pki.write(name, contents);
        let refused = pki.server(&trusting(name)).expect_err("no authority");
        let path = pki.path(name);
        assert_eq!(refused.to_string(), format!("{path}: the file contains no certificate"));
    }
    pki.write("trusted", pki.root.pem().replace(" CERTIFICATE", " TRUSTED CERTIFICATE"));
    let server = pki.server(&trusting("trusted")).expect("it is a certificate");
    let good = pki.client(&pki.settings("good"));
    assert!(handshake(&server, &good, "127.0.0.1").await.is_served());

    let locked =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    pki.write("locked", locked);
    let settings = Settings { key_file: pki.path("locked"), ..pki.settings("good") };
    let refused = pki.server(&settings).expect_err("encrypted").to_string();
    assert!(refused.contains("it is encrypted"), "{refused}");
}

#[tokio::test]
async fn a_key_is_read_by_its_content_under_any_label_of_a_private_key() {
    let pki = Pki::new();
    let key = std::fs::read_to_string(pki.path("good-key.pem")).expect("a key");
    for label in ["RSA PRIVATE", "EC PRIVATE", "ECDSA PRIVATE"] {
        pki.write("good-key.pem", pki.root.pem() + &key.replace("PRIVATE", label));
        assert!(pki.connect("good").await.is_served(), "{label}");
    }
}
