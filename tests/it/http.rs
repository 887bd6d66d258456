//! Tests the plain HTTP endpoints of a member.

use base::etcd::VERSION;
use std::io::{Read, Write};
use std::net::TcpStream;

use rustix::process::Signal;
use tempfile::tempdir;

use crate::process::Server;

/// Sends a request. Returns the status, the headers in lower case, and the body.
pub(crate) fn request(
    address: &str,
    method: &str,
    target: &str,
    headers: &str,
) -> (u16, String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    let request = format!(
        "{method} {target} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head.to_lowercase(), body.to_owned())
}

#[test]
fn client_port() {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), &["--cors=http://ok.example:80"]);
    let get = |target: &str| {
        let (status, _, body) = request(&server.client, "GET", target, "");
        (status, body)
    };
    let version =
        format!("{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"3.7.0\",\"storage\":\"3.7.0\"}}");
    for (target, status, body) in [
        ("/version", 200, version.as_str()),
        ("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/health?serializable=true", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/livez", 200, "ok\n"),
        ("/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
        ("/readyz", 200, "ok\n"),
        ("/readyz/data_corruption?verbose", 200, "[+]data_corruption ok\nok\n"),
        ("/readyz/nothing", 404, "404 page not found\n"),
        ("/v2/keys/a", 404, "404 page not found: the v2 API is served only with --enable-v2\n"),
        ("/v3/kv/range", 501, "{\"code\":12,\"message\":\"Method Not Allowed\"}"),
        ("/%76ersion", 200, version.as_str()),
        ("/readyz/%64ata_corruption", 200, "ok\n"),
        ("/readyz%2fdata_corruption", 404, "404 page not found\n"),
        ("/%2568ealth", 404, "404 page not found\n"),
        ("/%zz", 400, "400 Bad Request\n"),
        ("/v3/%zz", 400, "400 Bad Request\n"),
        ("/", 404, "404 page not found\n"),
    ] {
        assert_eq!(get(target), (status, body.to_owned()), "{target}");
    }
    let (status, head, body) = request(&server.client, "POST", "/health", "");
    assert_eq!((status, body.as_str()), (405, "Method Not Allowed\n"));
    assert!(head.contains("allow: get"), "{head}");
    let (status, head, _) =
        request(&server.client, "OPTIONS", "/anything", "Origin: http://ok.example:80\r\n");
    assert_eq!(status, 200);
    assert!(head.contains("access-control-allow-origin: http://ok.example:80"), "{head}");
    let (_, head, _) = request(&server.client, "GET", "/health", "Origin: http://evil.example\r\n");
    assert!(!head.contains("access-control"), "{head}");
}

#[test]
fn a_page_of_another_origin_gets_nothing() {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), &["--enable-v2"]);
    let (other, embedded) = ("Origin: https://app.example\r\n", "Sec-Fetch-Site: cross-site\r\n");
    let socket = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                  Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
    for (port, method, target, headers) in [
        (&server.client, "POST", "/v3/lease/grant", other),
        (&server.client, "OPTIONS", "/v3/kv/put", other),
        (&server.client, "GET", "/v3/watch", &format!("{other}{socket}")),
        (&server.client, "POST", "/v2/keys/queue?value=1", other),
        (&server.client, "GET", "/v2/keys/", embedded),
        (&server.peer, "POST", "/leases", other),
    ] {
        let (status, head, _) = request(port, method, target, headers);
        assert_eq!(status, 403, "{method} {target}");
        assert!(!head.contains("access-control"), "{head}");
    }
    // The page has pointed its own name at the member.
    for (target, headers, status) in [
        ("/v2/keys/", "Accept-Language: en\r\n", "421"),
        ("/v2/members", "", "200"),
        ("/v2/members", "Accept-Language: *\r\nSec-Fetch-Mode: cors\r\n", "200"),
        ("/version", "Accept-Language: en\r\n", "200"),
    ] {
        let mut stream = TcpStream::connect(&server.client).unwrap();
        write!(stream, "GET {target} HTTP/1.1\r\nHost: app.example\r\n{headers}\r\n").unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        assert!(start.ends_with(status.as_bytes()), "{target} {headers}: {start:?}");
    }
    let (status, _, body) = request(&server.client, "POST", "/v3/lease/leases", "");
    assert!(status == 200 && !body.contains("\"ID\""), "{body}");
}

#[test]
fn a_wrong_v2_password_is_refused_and_audited_however_the_path_is_encoded() {
    let directory = tempdir().unwrap();
    let log = directory.path().join("audit");
    let flag = format!("--audit-log-path={}", log.display());
    let server = Server::start(directory.path(), &["--enable-v2", "--bcrypt-cost=4", &flag]);
    let root = r#"{"user":"root","password":"pw"}"#;
    // The request ends with a line break, which counts as a part of the body.
    let with_body = format!("Content-Length: {}\r\n\r\n{root}", root.len() + 2);
    assert_eq!(request(&server.client, "PUT", "/v2/auth/users/root", &with_body).0, 201);
    assert_eq!(request(&server.client, "PUT", "/v2/auth/enable", "").0, 200);
    // These are the credentials `root:no`.
    let wrong = "Authorization: Basic cm9vdDpubw==\r\n";
    let targets = ["/v2/auth/users/ann", "/%762/auth/users/%61nn", "/v2%2fauth%2Fusers/ann"];
    for target in targets {
        assert_eq!(request(&server.client, "GET", target, wrong).0, 401, "{target}");
    }
    server.end(Signal::TERM);
    let lines = std::fs::read_to_string(log).unwrap();
    let refused: Vec<_> = lines.lines().filter(|line| line.contains("v2/UserGet")).collect();
    assert_eq!(refused.len(), targets.len(), "{lines}");
    for line in refused {
        assert!(line.contains(r#""claimedUser":"root""#) && !line.contains(r#""user":"#), "{line}");
        assert!(line.contains(r#""aboutUser":"ann""#), "{line}");
    }
}

#[test]
fn alarms_and_metrics() {
    let directory = tempdir().unwrap();
    // Even an empty database exceeds this quota.
    let server = Server::start(directory.path(), &["--quota-backend-bytes=1000"]);
    let metrics = || request(&server.client, "GET", "/metrics", "").2;
    let before = metrics();
    for line in [
        "etcd_server_has_leader 1\n",
        "etcd_server_is_leader 1\n",
        &format!("etcd_server_version{{server_version=\"{VERSION}\"}} 1\n"),
        "etcd_cluster_version{cluster_version=\"3.7\"} 1\n",
        "etcd_server_quota_backend_bytes 1000\n",
        "etcd_mvcc_put_total 0\n",
        "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 0\n",
    ] {
        assert!(before.contains(line), "{line}{before}");
    }
    let refused = crate::process::run(&["ctl", "--endpoints", &server.client, "put", "a", "1"]);
    assert!(!refused.status.success());
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(stderr.contains("etcdserver: mvcc: database space exceeded"), "{stderr}");
    let (status, _, body) = request(&server.client, "GET", "/health", "");
    assert_eq!(
        (status, body.as_str()),
        (503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n")
    );
    let (status, _, _) = request(&server.client, "GET", "/health?exclude=NOSPACE", "");
    assert_eq!(status, 200);
    let (status, _, _) = request(&server.client, "GET", "/readyz", "");
    assert_eq!(status, 200, "a full database is no reason to stop asking");
    let after = metrics();
    assert!(after.contains("etcd_server_health_failures 1\n"), "{after}");
    assert!(after.contains("grpc_code=\"ResourceExhausted\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1\n"), "{after}");
}

#[test]
fn other_ports() {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), &["--host-whitelist=127.0.0.1"]);
    let (status, head, body) = request(&server.peer, "GET", "/members", "");
    assert_eq!(status, 200);
    assert!(head.contains("x-etcd-cluster-id: "), "{head}");
    assert!(body.starts_with("[{\"id\":") && body.ends_with("}]\n"), "{body}");
    assert!(body.contains("\"name\":\"m\",\"clientURLs\":[\"http://127.0.0.1:2379\"]"), "{body}");
    let (_, _, body) = request(&server.peer, "GET", "/raft/probing", "");
    assert!(body.starts_with("{\"OK\":true,\"Now\":\""), "{body}");
    assert_eq!(request(&server.peer, "GET", "/health", "").0, 404);
    assert_eq!(request(&server.peer, "GET", "/%6dembers", "").0, 200);
    assert_eq!(request(&server.peer, "GET", "/%zz", "").0, 400);

    let mut stream = TcpStream::connect(&server.client).unwrap();
    stream
        .write_all(b"GET /health HTTP/1.1\r\nHost: evil.example\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 421 "), "{response}");
}
