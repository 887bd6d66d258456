//! Tests `Client::secure` against a member that requires client certificates and a login.

use std::time::Duration;

use quorate_recipes::{Client, Error, Lock, Session, Tls};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::member::within;
use crate::process::{Server, run};

/// Writes a CA, and a certificate for the member and its clients. Returns the three paths.
fn write_certificates(directory: &std::path::Path) -> [String; 3] {
    let mut root = CertificateParams::default();
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.distinguished_name.push(DnType::CommonName, "authority");
    let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf =
        CertificateParams::new(["127.0.0.1".into()]).unwrap().signed_by(&key, &root).unwrap();
    [("ca", root.pem()), ("cert", leaf.pem()), ("key", key.serialize_pem())].map(|(name, pem)| {
        std::fs::write(directory.join(name), pem).unwrap();
        directory.join(name).display().to_string()
    })
}

#[tokio::test]
async fn a_client_connects_with_a_ca_a_certificate_and_a_user() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, cert, key] = write_certificates(directory.path());
    let server = Server::begin(&[
        &format!("--data-dir={}/data", directory.path().display()),
        "--listen-client-urls=https://127.0.0.1:0",
        "--advertise-client-urls=https://127.0.0.1:2379",
        "--listen-peer-urls=http://127.0.0.1:0",
        "--client-cert-auth",
        &format!("--trusted-ca-file={ca}"),
        &format!("--cert-file={cert}"),
        &format!("--key-file={key}"),
    ]);
    let line = server.line("serving client traffic securely");
    let address = line["address"].as_str().unwrap();
    let ctl = ["ctl", "--endpoints", address, "--cacert", &ca, "--cert", &cert, "--key", &key];
    for command in ["user add root:Correct-Horse-7", "user grant-role root root", "auth enable"] {
        let output = run(&Vec::from_iter(ctl.into_iter().chain(command.split(' '))));
        assert!(output.status.success(), "{output:?}");
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = [silent.local_addr().unwrap().to_string(), format!("https://{address}")];
    let client = Client::secure(endpoints, &Tls::new().with_ca(&ca).with_certificate(&cert, &key));
    let client = client.unwrap();
    // A rejected handshake sends no request, so the write is not unclear.
    let fails_with = async |tls: Tls, cause: &str| {
        let client = Client::secure([address], &tls).unwrap().with_patience(Duration::ZERO);
        loop {
            match client.put("a", "1").await {
                Err(Error::Unavailable(text)) if text.contains(cause) => break,
                result => assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}"),
            }
        }
    };
    within(async {
        assert!(matches!(client.put("a", "1").await, Err(Error::Refused(_))));
        let root = client.with_user("root", "Correct-Horse-7");
        let session = Session::open(&root, Duration::from_secs(30)).await.unwrap();
        Lock::new(&session, "job").lock().await.unwrap().unlock().await.unwrap();
        tokio::join!(
            fails_with(Tls::new().with_certificate(&cert, &key), "signed by unknown authority"),
            fails_with(Tls::new().with_ca(&ca), address),
        );
    })
    .await;
}

#[test]
fn a_plain_endpoint_or_a_missing_file_is_named() {
    let error = |endpoint, tls| Client::secure([endpoint], &tls).unwrap_err().to_string();
    assert!(error("http://127.0.0.1:1", Tls::new()).ends_with("TLS needs the scheme https"));
    assert!(error("127.0.0.1:1", Tls::new().with_ca("/no/ca.pem")).contains("open /no/ca.pem"));
}
