//! Tests the settings from the environment, and the message for each common mistake.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;

use backup::{Bucket, Cause};
use net::tls;

use super::assert_fails;
use super::mock::{Fault, Mock, S3_KEYS, SECRET, error, open, patient};
use crate::Access;
use crate::http::Policy;
use crate::runtime::{Runtime, panicked};

#[test]
fn each_refusal_is_explained_and_not_repeated() {
    let mock = Mock::start();
    let bucket = mock.s3(patient());
    let respond = |status, headers, body: &str| Fault::Respond(status, headers, body.to_owned());
    for (fault, part) in [
        (error(404, "NoSuchBucket", ""), "bucket does not exist"),
        (respond(404, "x-ms-error-code: ContainerNotFound\r\n", ""), "bucket does not exist"),
        (error(403, "InvalidAccessKeyId", ""), "check AWS_ACCESS_KEY_ID"),
        (error(403, "SignatureDoesNotMatch", ""), "check AWS_SECRET_ACCESS_KEY"),
        (error(403, "AccessDenied", "Forbidden: Invalid signature"), "check AWS_SECRET_ACCESS_KEY"),
        (error(400, "InvalidBucketName", ""), "lowercase"),
        (error(403, "AccessDenied", "No kms:Decrypt."), "allow kms:GenerateDataKey"),
        (error(400, "ExpiredToken", ""), "renew"),
        (error(403, "AccessDenied", "No.\nMore"), "denied (HTTP 403, AccessDenied, No); allow"),
        (error(403, "AccessDenied", "It has an Object Lock."), "object lock"),
        (error(403, "RequestTimeTooSkewed", ""), "correct the time"),
        (error(403, "InvalidObjectState", ""), "archive storage class"),
        (error(501, "NotImplemented", "x-amz-checksum-sha256"), "checksum=none"),
        (error(400, "Odd", &format!("&#27;&apos;{SECRET}&#39;")), "Odd,  '***')"),
        (respond(301, "x-amz-bucket-region: eu-1\r\n", ""), "add region=eu-1"),
        (respond(302, "location: /login\r\n", ""), "region and endpoint"),
        (respond(400, "", "An HTTP request came to the HTTPS port."), "with https://"),
        (respond(404, "", "<html>Not here</html>"), "like an object store"),
    ] {
        mock.script(vec![fault; 3]);
        assert_fails(bucket.list(""), Cause::Refused, part);
        assert_fails(bucket.get("x"), Cause::Refused, part);
        assert_fails(bucket.put("x", "1".into()), Cause::Refused, part);
        assert_eq!(mock.methods().len(), 3);
    }
    mock.script([respond(200, "", "<html>Welcome</html>"), respond(404, "", "")]);
    assert_fails(bucket.list(""), Cause::Refused, "like an object store");
    assert_fails(bucket.list("a"), Cause::Refused, "cannot list s3://b/p/a: the bucket was not");
}

#[test]
fn a_lock_on_one_object_fails_a_bulk_deletion() {
    let mock = Mock::start();
    let entry = "<Error><Key>p/x</Key><Code>ObjectLocked</Code><Message>No</Message></Error>";
    let bulk = Fault::Respond(200, "", format!("<DeleteResult>{entry}</DeleteResult>"));
    mock.script([bulk, error(403, "ObjectLocked", "")]);
    let result = mock.s3(patient()).delete(&["x".to_owned()]);
    assert_fails(result, Cause::Refused, "cannot delete s3://b/p/x: an object lock");
}

#[test]
fn a_panic_fails_only_its_request() {
    let runtime = Runtime::start().unwrap();
    assert_eq!(runtime.run(async { Ok(net::contain::is_contained()) }), Ok(true));
    assert_eq!(runtime.run::<()>(async { panic!("in the library") }), Err(panicked()));
    assert_eq!(runtime.run(async { Ok(1) }), Ok(1));
}

#[test]
fn variables_are_trimmed_and_the_url_overrides_them() {
    let (mock, other) = (Mock::start(), Mock::start());
    let variables = [
        ("AWS_ACCESS_KEY_ID", "\u{feff}id\r\n".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", format!("{SECRET}\n")),
        ("AWS_SESSION_TOKEN", String::new()),
        ("AWS_REGION", "eu-1\n".to_owned()),
        ("AWS_ENDPOINT_URL_S3", format!("http://{}/\n", other.address)),
    ];
    let overriding = mock.url("s3") + "&region=eu-2&checksum=none";
    for (url, server, region, has_checksum) in
        [("s3://b/p", &other, "/eu-1/", true), (&overriding, &mock, "/eu-2/", false)]
    {
        open(url, patient(), &variables).unwrap().put("x", "1".into()).unwrap();
        let headers = &server.state().requests[0].headers;
        let authorization = &headers["authorization"];
        assert!(authorization.contains("=id/") && authorization.contains(region));
        assert!(!headers.contains_key("x-amz-security-token"));
        assert_eq!(headers.contains_key("x-amz-checksum-sha256"), has_checksum);
    }
}

#[test]
fn invalid_settings_are_refused_without_a_request() {
    let mock = Mock::start();
    let key = format!("\"{SECRET}\"");
    for (scheme, name, value, part) in [
        ("s3", "AWS_SESSION_TOKEN", &b"\xff"[..], "AWS_SESSION_TOKEN is not UTF-8"),
        ("s3", "AWS_ACCESS_KEY_ID", b"a\nb", "AWS_ACCESS_KEY_ID contains a line break"),
        ("s3", "AWS_ENDPOINT_URL", b"store:9000", "AWS_ENDPOINT_URL must be a URL"),
        ("s3", "AWS_REGION", b"eu 1", "AWS_REGION must be a name"),
        ("s3", "AWS_ACCESS_KEY_ID", b"id", "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        ("gs", "GOOGLE_SERVICE_ACCOUNT_KEY", key.as_bytes(), "GOOGLE_APPLICATION_CREDENTIALS"),
        ("az", "AZURE_STORAGE_ACCOUNT_KEY", SECRET.as_bytes(), "add account=NAME"),
        ("s3", "AWS_CA_BUNDLE", b"/nonexistent", "as AWS_CA_BUNDLE"),
        ("s3", "AWS_SSE_KMS_KEY_ID", b"k", "set AWS_SERVER_SIDE_ENCRYPTION=aws:kms"),
        ("s3", "AWS_SSE_CUSTOMER_KEY_BASE64", b"k", "set AWS_SERVER_SIDE_ENCRYPTION=sse-c"),
        ("s3", "AWS_SERVER_SIDE_ENCRYPTION", b"sse-c", "KEY_BASE64 must be 32 bytes"),
        ("gs", "GOOGLE_SERVICE_ACCOUNT_KEY", br#"{"type":"external_account"}"#, "external_account"),
        ("az", "AZURE_STORAGE_CONNECTION_STRING", SECRET.as_bytes(), "without a value"),
        ("az", "AZURE_STORAGE_CONNECTION_STRING", b"AccountName=a", "needs AccountName and"),
        ("az", "AZURE_STORAGE_CONNECTION_STRING", b"UseDevelopmentStorage=true", "not supported"),
    ] {
        let variables = [(name, OsString::from_vec(value.to_vec()))];
        assert_fails(open(&mock.url(scheme), patient(), &variables), Cause::Refused, part);
    }
    let url = mock.url("s3") + "&ca-file=/nonexistent";
    assert_fails(open(&url, patient(), &S3_KEYS), Cause::Refused, "PEM file");
    assert_eq!(mock.state().connections, 0);
}

#[test]
fn credentials_come_from_a_metadata_service_or_the_variables_are_named() {
    let (mock, metadata) = (Mock::start(), Mock::start());
    let variables = [("AWS_METADATA_ENDPOINT", format!("http://{}", metadata.address))];
    let bucket = open(&mock.url("s3"), patient(), &variables).unwrap();
    for status in [404, 403] {
        metadata.script(vec![Fault::Respond(status, "", String::new()); 2]);
        assert_fails(bucket.get("x"), Cause::Refused, "no credentials were found");
        assert_fails(bucket.list(""), Cause::Refused, "; set AWS_ACCESS_KEY_ID and");
    }
    let keys = r#"{"AccessKeyId": "role", "SecretAccessKey": "s", "Token": "t",
                   "Expiration": "2200-01-01T00:00:00Z"}"#;
    metadata.script(["token", "name", keys].map(|body| Fault::Respond(200, "", body.to_owned())));
    bucket.put("x", "1".into()).unwrap();
    assert!(mock.state().requests[0].headers["authorization"].contains("=role/"));
}

#[test]
fn a_refused_connection_is_unavailable() {
    // A socket that is bound but does not listen keeps the port from other tests.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("s3://b?endpoint=http://{}", socket.local_addr().unwrap());
    // Without the shortcut for a server that has never responded, this would not end.
    let policy =
        Policy { retries_max: u32::MAX, retry_window: std::time::Duration::MAX, ..patient() };
    let bucket = open(&url, policy, &S3_KEYS).unwrap();
    assert_fails(bucket.list(""), Cause::Unavailable, "cannot connect to 127.0.0.1");
}

#[test]
fn tls_to_a_plain_server_names_the_scheme() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("s3://b?endpoint=https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        stream.read_to_end(&mut Vec::new())
    });
    let bucket = open(&url, Policy::of(Access::Tool), &S3_KEYS).unwrap();
    assert_fails(bucket.list(""), Cause::Refused, "write the endpoint with http://");
}

#[test]
fn a_certificate_is_trusted_only_through_its_ca() {
    let (mock, scratch) = (Mock::start(), tempfile::tempdir().unwrap());
    let report: tls::Report = Arc::new(drop);
    let hosts = ["127.0.0.1".to_owned()];
    let made = tls::SelfMade { directory: scratch.path(), hosts: &hosts, years: 1 };
    let settings = made.settings(&report).unwrap();
    let algorithms = tls::Algorithms::new(&[], None, None).unwrap();
    let server = Arc::new(tls::Server::new(&settings, &algorithms, &[], 8, &report).unwrap());
    let runtime = Runtime::start().unwrap();
    let bind = async { Ok(net::Listener::bind(&net::Url::parse("https://127.0.0.1:0").unwrap())) };
    let listener = runtime.run(bind).unwrap().unwrap().with_tls(server);
    let (address, backend) = (listener.address().to_owned(), mock.address);
    let _terminator = runtime.spawn(async move {
        while let Ok((accepted, _)) = listener.accept().await {
            let Ok((mut stream, _)) = accepted.open().await else { continue };
            let mut plain = tokio::net::TcpStream::connect(backend).await.unwrap();
            let _closed = tokio::io::copy_bidirectional(&mut stream, &mut plain).await;
        }
    });
    let list = |url: String| open(&url, patient(), &S3_KEYS).unwrap().list("");
    let url = format!("s3://b?endpoint=https://{address}");
    assert_fails(list(url.clone()), Cause::Refused, "add ca-file=FILE");
    assert_fails(list(url.replace("https", "http")), Cause::Refused, "endpoint with https://");
    assert_eq!(list(format!("{url}&ca-file={}", settings.cert_file)), Ok(Vec::new()));
    let variables = [S3_KEYS[0], S3_KEYS[1], ("AWS_CA_BUNDLE", &settings.cert_file)];
    assert_eq!(open(&url, patient(), &variables).unwrap().list(""), Ok(Vec::new()));
}
