//! Tests the conventions of each provider's own tools. Every endpoint is a mock.

use backup::{Bucket, Cause};

use super::mock::{Fault, Mock, S3_KEYS, SECRET, error, open, patient};
use super::{assert_fails, pattern, read};

#[test]
fn the_host_is_sent_in_the_case_in_which_it_is_signed() {
    let mock = Mock::start();
    let url = mock.url("s3").replace("127.0.0.1", "LocalHost");
    open(&url, patient(), &S3_KEYS).unwrap().list("").unwrap();
    assert!(mock.state().requests[0].headers["host"].starts_with("localhost:"));
}

#[test]
fn container_credentials_need_no_token_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "of file\r\n").unwrap();
    let keys = r#"{"AccessKeyId": "task", "SecretAccessKey": "s", "Token": "t",
                   "Expiration": "2200-01-01T00:00:00Z"}"#;
    let path = file.path().to_str().unwrap();
    for (token, path, expected) in
        [("", "", None), ("t", "", Some("t")), ("t", path, Some("of file"))]
    {
        let [mock, container, machine] = [(); 3].map(|()| Mock::start());
        let variables = [
            ("AWS_METADATA_ENDPOINT", format!("http://{}", machine.address)),
            ("AWS_ENDPOINT_URL_STS", format!("http://{}", machine.address)),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("http://{}/keys", container.address)),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", token.to_owned()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path.to_owned()),
        ];
        container.script([Fault::Respond(200, "", keys.to_owned())]);
        open(&mock.url("s3"), patient(), &variables).unwrap().list("").unwrap();
        let sent = container.state().requests[0].headers.get("authorization").cloned();
        assert_eq!(sent.as_deref(), expected);
        assert!(mock.state().requests[0].headers["authorization"].contains("=task/"));
        assert_eq!(machine.state().connections, 0);
    }
}

#[test]
fn a_customer_key_is_sent_and_signed_with_every_request_of_an_upload() {
    let (mock, key) = (Mock::start(), "A".repeat(43) + "=");
    let encryption =
        [("AWS_SERVER_SIDE_ENCRYPTION", "sse-c"), ("AWS_SSE_CUSTOMER_KEY_BASE64", &key)];
    let bucket = open(&mock.url("s3"), patient(), &[S3_KEYS, encryption].concat()).unwrap();
    for len in [8 << 20, 1] {
        bucket.put_stream("x", 0, &mut &pattern(len)[..]).unwrap();
    }
    read(&bucket, "x").unwrap();
    assert_eq!(mock.methods(), ["POST", "PUT", "POST", "PUT", "GET"]);
    for request in &mock.state().requests {
        let name = "x-amz-server-side-encryption-customer-key";
        assert_eq!(request.headers[name], key);
        assert_eq!(request.headers[&format!("{name}-md5")], "cLyPS3KoaSFGi/joRB3OUQ==");
        assert!(request.headers["authorization"].contains(name));
    }
}

#[test]
fn a_refused_part_or_customer_key_has_its_remedy() {
    let (mock, key) = (Mock::start(), "A".repeat(43) + "=");
    let upload = |bucket: &dyn Bucket| bucket.put_stream("x", 0, &mut &pattern(8 << 20)[..]);
    mock.script([Fault::None, error(501, "NotImplemented", "")]);
    assert_fails(upload(&mock.s3(patient())), Cause::Refused, "checksum=none");
    let encryption =
        [("AWS_SERVER_SIDE_ENCRYPTION", "sse-c"), ("AWS_SSE_CUSTOMER_KEY_BASE64", &key)];
    let bucket = open(&mock.url("s3"), patient(), &[S3_KEYS, encryption].concat()).unwrap();
    mock.script(vec![error(403, "AccessDenied", "Access Denied"); 3]);
    assert_fails(upload(&bucket), Cause::Refused, "BlockedEncryptionTypes");
    assert_fails(bucket.put("x", "1".into()), Cause::Refused, "BlockedEncryptionTypes");
    assert_fails(bucket.get("x"), Cause::Refused, "Denied); allow these credentials");
}

#[test]
fn azure_takes_the_variables_of_its_own_tools() {
    let (mock, machine) = (Mock::start(), Mock::start());
    let identity = format!("http://{}", machine.address);
    let list = |variables: &[(&str, &str)]| {
        let variables = [variables, &[("IDENTITY_ENDPOINT", &identity)]].concat();
        let result = open(&mock.url("az"), patient(), &variables).and_then(|it| it.list(""));
        result.map(|_| mock.state().requests.pop().unwrap())
    };
    let pair = [("AZURE_STORAGE_ACCOUNT", "a"), ("AZURE_STORAGE_KEY", SECRET)];
    assert!(list(&pair).unwrap().headers["authorization"].starts_with("SharedKey a:"));
    let (name, endpoint) =
        ("AZURE_STORAGE_CONNECTION_STRING", format!("BlobEndpoint=http://{}/", mock.address));
    let text = format!("AccountName=c;AccountKey={SECRET};{endpoint}");
    assert!(list(&[(name, &text)]).unwrap().headers["authorization"].starts_with("SharedKey c:"));
    assert_fails(list(&[pair[0], (name, &text)]), Cause::Refused, "disagree");
    let text = format!("{endpoint};SharedAccessSignature=sv=1&sig=a%3D");
    assert_eq!(list(&[(name, &text)]).unwrap().query["sig"], "a=");
    assert_eq!(machine.state().connections, 0);
}

#[test]
fn a_replaced_google_key_file_is_read_again() {
    let (mock, file) = (Mock::start(), tempfile::NamedTempFile::new().unwrap());
    // With a named key file, the library never asks a metadata service.
    let open_with = |name| open(&mock.url("gs"), patient(), &[(name, file.path())]);
    let key = r#"{"private_key": "", "private_key_id": "", "client_email": "",
                  "disable_oauth": true}"#;
    std::fs::write(&file, key).unwrap();
    let bucket = open_with("GOOGLE_SERVICE_ACCOUNT").unwrap();
    bucket.list("").unwrap();
    std::fs::write(&file, r#"{"type": "external_account"}"#).unwrap();
    let refusal = "type external_account are not supported";
    assert_fails(bucket.list(""), Cause::Refused, refusal);
    assert_fails(open_with("GOOGLE_APPLICATION_CREDENTIALS"), Cause::Refused, refusal);
    std::fs::write(&file, format!("{key}\n")).unwrap();
    bucket.list("").unwrap();
}
