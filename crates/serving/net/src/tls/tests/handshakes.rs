//! Tests negotiation, proof of key ownership, and stalled handshakes.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::super::keys::{Keys, Side};
use super::super::verifier::Verifier;
use super::super::*;
use super::fixture::{Pki, any, handshake, leaf};
use crate::stream::{RemoteAddress, Stream};

#[tokio::test]
async fn a_client_shows_its_certificate_each_time_whatever_it_remembers() {
    let pki = Pki::new();
    let settings = pki.settings("good");
    let keys = Keys::open(
        (&settings.cert_file, &settings.key_file),
        Side::Client,
        any().provider,
        pki.report(),
    )
    .and_then(|keys| keys.current());
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let server = pki.server(&settings).expect("settings");
        let verifier = Verifier::new(&settings, &any());
        let config = rustls::ClientConfig::builder_with_provider(any().provider)
            .with_protocol_versions(&[version])
            .expect("a version")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::clone(keys.as_ref().expect("keys")) as _);
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        for _ in 0..3 {
            let (near, far) = UnixStream::pair().expect("a pair");
            let accept = async {
                let accepted = server.accept(Stream::Unix(near), RemoteAddress::Unix).await;
                let (mut stream, _) = accepted.expect("served");
                stream.write_all(b"x").await.expect("written");
                stream.flush().await.expect("flushed");
            };
            let connect = async {
                let name = "m.example".try_into().expect("a name");
                let mut stream = connector.connect(name, far).await.expect("a handshake");
                // Read a byte, so that any session ticket is received too.
                stream.read_u8().await.expect("read");
                stream.get_ref().1.handshake_kind()
            };
            let ((), kind) = tokio::join!(accept, connect);
            assert_ne!(kind, Some(rustls::HandshakeKind::Resumed));
        }
    }
}

#[tokio::test]
async fn a_certificate_without_its_key_is_worth_nothing() {
    let pki = Pki::new();
    let settings = pki.settings("good");
    pki.issue("thief", leaf());
    let read = |name: &str| std::fs::read(pki.path(name)).expect("a file");
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(&read("good.pem")).map(|der| der.expect("PEM")).collect();
    let key = PrivateKeyDer::from_pem_slice(&read("thief-key.pem")).expect("a key");
    let key = any().provider.key_provider.load_private_key(key).expect("a key");
    let stolen = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let verifier = Verifier::new(&settings, &any());
        let builder = rustls::ClientConfig::builder_with_provider(any().provider)
            .with_protocol_versions(&[version])
            .expect("a version");
        let config = builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::clone(&stolen) as _);
        let server = pki.server(&settings).expect("settings");
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let (near, far) = UnixStream::pair().expect("a pair");
        let name = "m.example".try_into().expect("a name");
        let (accepted, _) = tokio::join!(
            server.accept(Stream::Unix(near), RemoteAddress::Unix),
            connector.connect(name, far)
        );
        let error = accepted.expect_err("refused").text;
        assert_eq!(error, "tls: failed to verify certificate: x509: BadSignature");

        let config = rustls::ServerConfig::builder_with_provider(any().provider)
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&stolen) as _);
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let (near, far) = UnixStream::pair().expect("a pair");
        let client = pki.client(&settings);
        let (_, connected) =
            tokio::join!(acceptor.accept(near), client.connect(Stream::Unix(far), "m.example"));
        assert!(connected.is_err());
    }
}

#[tokio::test]
async fn versions_and_ciphers_bound_what_is_spoken() {
    let pki = Pki::new();
    let (settings, report) = (pki.settings("good"), pki.report());
    let speak = |ciphers: &[&str], min, max| {
        let ciphers: Vec<_> = ciphers.iter().map(|&name| name.to_owned()).collect();
        Algorithms::new(&ciphers, min, max)
    };
    let (old, new) = (Some(Version::Tls12), Some(Version::Tls13));
    let aes = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let chacha = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    let rsa_only = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    let none = "tls: no cipher suite supported by both client and server";
    let versions = "tls: client offered only unsupported versions";
    for (here, there, expected) in [
        (speak(&[], new, None), speak(&[], None, old), Some(versions)),
        (speak(&[], None, old), speak(&[], new, None), Some(versions)),
        (speak(&[], None, old), speak(&[], None, None), None),
        (speak(&[], new, None), speak(&[], None, None), None),
        (speak(&[aes], None, old), speak(&[aes], None, old), None),
        (speak(&[chacha], None, old), speak(&[aes, chacha], None, old), None),
        (speak(&[aes], None, old), speak(&[chacha], None, old), Some(none)),
        // The cipher list does not restrict TLS 1.3.
        (speak(&[aes], None, None), speak(&[chacha], None, None), None),
        (speak(&[rsa_only], None, None), speak(&[], None, None), None),
        // No supported TLS 1.2 suite remains, so TLS 1.3 is used.
        (speak(&["TLS_RSA_WITH_AES_128_CBC_SHA"], None, None), speak(&[], None, None), None),
    ] {
        let (here, there) = (here.expect("algorithms"), there.expect("algorithms"));
        let server = Server::new(&settings, &here, &[], 100, &report).expect("settings");
        let client = Client::new(&settings, &there, &[], &report).expect("settings");
        let outcome = handshake(&server, &client, "127.0.0.1").await;
        match expected {
            None => assert!(outcome.is_served()),
            Some(expected) => assert_eq!(outcome.refusal(), expected),
        }
    }
    let refused = speak(&["FOO"], None, None).expect_err("unknown");
    assert_eq!(refused.to_string(), "unexpected TLS cipher suite \"FOO\"");
    assert!(speak(&["TLS_RSA_WITH_AES_128_CBC_SHA"], None, old).is_err());
    let weak = ["TLS_RSA_WITH_RC4_128_SHA".to_owned(), aes.to_owned()];
    assert_eq!(check_ciphers(&weak), Ok(vec![weak[0].clone()]));
}

#[tokio::test]
async fn a_protocol_is_chosen_when_both_offer_it() {
    let pki = Pki::new();
    let (settings, report) = (pki.settings("good"), pki.report());
    let none = "tls: client requested unsupported application protocols";
    for (here, there, expected) in [
        (&["h2"][..], &["h2"][..], None),
        (&["h2"], &["foo"], Some(none)),
        (&["h2"], &[], None),
        (&[], &["foo"], None),
    ] {
        let server = Server::new(&settings, &any(), here, 100, &report).expect("settings");
        let client = Client::new(&settings, &any(), there, &report).expect("settings");
        let outcome = handshake(&server, &client, "127.0.0.1").await;
        match expected {
            None => assert!(outcome.is_served(), "{here:?} {there:?}"),
            Some(expected) => assert_eq!(outcome.refusal(), expected),
        }
    }
}

#[tokio::test]
async fn invalid_handshakes_are_refused_and_closed_connections_distinguished() {
    let pki = Pki::new();
    let server = pki.server(&pki.settings("good")).expect("settings");
    for (bytes, expected, reason) in [
        (&b""[..], "EOF", Reason::Closed),
        (
            b"GET / HTTP/1.1\r\n\r\n",
            "tls: first record does not look like a TLS handshake",
            Reason::PlainText,
        ),
    ] {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        far.write_all(bytes).await.expect("written");
        far.shutdown().await.expect("shut down");
        let refused = server.accept(Stream::Unix(near), RemoteAddress::Unix).await;
        let refused = refused.expect_err("refused");
        assert_eq!((refused.text.as_str(), refused.reason), (expected, reason));
    }
}

#[tokio::test]
async fn stalled_handshakes_do_not_keep_clients_out() {
    const HELD: usize = 300;
    let pki = Pki::new();
    let settings = pki.settings("good");
    let mut server = Server::new(&settings, &any(), &[], 32, &pki.report()).expect("settings");
    server.grace_period = Duration::from_millis(20);
    let server = Arc::new(server);
    let mut held = Vec::new();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..HELD {
        let (near, far) = UnixStream::pair().expect("a pair");
        held.push(far);
        let accepting = Arc::clone(&server);
        tasks.spawn(async move { accepting.accept(Stream::Unix(near), RemoteAddress::Unix).await });
        tokio::task::yield_now().await;
        assert!(server.handshakes() <= 32);
    }
    for _ in 0..HELD - 32 {
        let ended = tasks.join_next().await.expect("a task").expect("no panic");
        assert_eq!(ended.expect_err("refused").text, "too many TLS handshakes are in progress");
    }
    assert_eq!(server.handshakes(), 32);
    let client = pki.client(&settings);
    assert!(handshake(&server, &client, "127.0.0.1").await.is_served());
}

#[tokio::test]
async fn a_handshake_that_does_not_go_on_ends() {
    let pki = Pki::new();
    let mut server = pki.server(&pki.settings("good")).expect("settings");
    assert_eq!(server.hello_timeout, Duration::from_secs(10));
    server.hello_timeout = Duration::from_millis(20);
    let (near, _far) = UnixStream::pair().expect("a pair");
    let refused = server.accept(Stream::Unix(near), RemoteAddress::Unix).await;
    assert_eq!(refused.expect_err("refused").text, "i/o timeout");
    assert_eq!(server.handshakes(), 0);
}

#[tokio::test]
async fn a_displaced_handshake_may_finish_within_the_grace_period() {
    let pki = Pki::new();
    let settings = pki.settings("good");
    let mut server = Server::new(&settings, &any(), &[], 1, &pki.report()).expect("settings");
    assert_eq!(server.grace_period, Duration::from_secs(3));
    server.grace_period = Duration::from_secs(60);
    let client = pki.client(&settings);
    let connect = || handshake(&server, &client, "127.0.0.1");
    let (first, second, third) = tokio::join!(connect(), connect(), connect());
    assert!(first.is_served() && second.is_served() && third.is_served());
}

#[test]
fn thousands_of_clients_get_a_slot_if_the_connection_limit_allows() {
    assert_eq!([874, 12_000, 1 << 20].map(handshake_slots), [437, 6_000, HANDSHAKES_MAX]);
}

#[tokio::test]
async fn an_invalid_server_name_is_refused_with_the_cause() {
    let pki = Pki::new();
    let settings = pki.settings("good");
    let (server, client) = (pki.server(&settings).expect("settings"), pki.client(&settings));
    for (name, separator, cause) in
        [("member_2379", b':', "a port"), ("etcd-10.0.0_5", b'.', "ends with a number")]
    {
        // rustls cannot send such a name, so one character of its first message is replaced.
        let mut hello = hello_of(&client, name).await;
        let at = hello.windows(name.len()).position(|bytes| bytes == name.as_bytes());
        hello[at.expect("the name") + name.find('_').expect("the placeholder")] = separator;
        let (near, mut far) = UnixStream::pair().expect("a pair");
        far.write_all(&hello).await.expect("written");
        let refused = server.accept(Stream::Unix(near), RemoteAddress::Unix).await;
        let text = refused.expect_err("refused").text;
        assert!(text.contains("server name (SNI)") && text.contains(cause), "{text}");
    }
}

#[tokio::test]
async fn a_handshake_that_stalls_after_the_hello_ends() {
    let pki = Pki::new();
    let settings = pki.settings("good");
    let mut server = pki.server(&settings).expect("settings");
    assert_eq!(server.completion_timeout, Duration::from_secs(20));
    server.completion_timeout = Duration::from_millis(100);
    let (near, mut far) = UnixStream::pair().expect("a pair");
    far.write_all(&hello_of(&pki.client(&settings), "m.example").await).await.expect("written");
    let refused = server.accept(Stream::Unix(near), RemoteAddress::Unix).await;
    assert_eq!(refused.expect_err("refused").text, "i/o timeout");
    assert_eq!(server.handshakes(), 0);
}

/// The first message that `client` sends to `host`.
async fn hello_of(client: &Client, host: &str) -> Vec<u8> {
    let (near, mut far) = UnixStream::pair().expect("a pair");
    let mut hello = Vec::with_capacity(16 << 10);
    tokio::select! {
        ended = client.connect(Stream::Unix(near), host) => panic!("{ended:?}"),
        read = tokio::io::AsyncReadExt::read_buf(&mut far, &mut hello) => read.expect("a hello"),
    };
    hello
}
