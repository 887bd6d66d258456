//! Tests credentials that were damaged by pasting. Every source of credentials is a mock or a file.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use backup::{Bucket, BucketError, Cause};

use super::assert_fails;
use super::mock::{Mock, S3_KEYS, SECRET, open, patient};

/// Line breaks, a space, a no-break space, a zero-width space, a curly quote and invalid UTF-8.
const DAMAGE: [&[u8]; 7] =
    [b"\n", b"\r\n", b" ", b"\xc2\xa0", b"\xe2\x80\x8b", b"\xe2\x80\x9d", b"\xff"];

fn damaged(damage: &[u8]) -> Vec<u8> {
    let (head, tail) = SECRET.as_bytes().split_at(8);
    [head, damage, tail].concat()
}

/// Lists a bucket with one more variable. The sources of credentials find none.
fn list(
    scheme: &str,
    others: &[(&str, &str)],
    name: &str,
    value: OsString,
) -> Result<(), BucketError> {
    let (store, source) = (Mock::start(), Mock::start());
    let sources = [
        "AWS_METADATA_ENDPOINT",
        "AWS_ENDPOINT_URL_STS",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AZURE_AUTHORITY_HOST",
        "IDENTITY_ENDPOINT",
    ];
    let mut variables =
        sources.map(|it| (it, format!("http://{}", source.address).into())).to_vec();
    variables.extend(others.iter().map(|(name, value)| (*name, OsString::from(value))));
    variables.push((name, value));
    let account = if scheme == "az" { "&account=a" } else { "" };
    open(&(store.url(scheme) + account), patient(), &variables)?.list("").map(drop)
}

#[test]
fn a_damaged_variable_is_named() {
    let aws = "ACCESS_KEY_ID SESSION_TOKEN CONTAINER_AUTHORIZATION_TOKEN ROLE_ARN ROLE_SESSION_NAME \
               CONTAINER_CREDENTIALS_FULL_URI SSE_KMS_KEY_ID SSE_CUSTOMER_KEY_BASE64";
    let google = "BEARER_TOKEN SERVICE_ACCOUNT_KEY SERVICE_ACCOUNT APPLICATION_CREDENTIALS";
    let azure = "STORAGE_KEY STORAGE_ACCOUNT_KEY STORAGE_SAS_TOKEN STORAGE_TOKEN STORAGE_ACCOUNT \
                 STORAGE_CONNECTION_STRING CLIENT_ID CLIENT_SECRET TENANT_ID";
    for (scheme, prefix, names) in
        [("s3", "AWS_", aws), ("gs", "GOOGLE_", google), ("az", "AZURE_", azure)]
    {
        for name in names.split(' ').map(|name| format!("{prefix}{name}")) {
            for damage in DAMAGE {
                let result = list(scheme, &[], &name, OsString::from_vec(damaged(damage)));
                let message = result.as_ref().map_or_else(|error| error.message.as_str(), |()| "");
                assert!(!message.contains(&SECRET[8..]), "{message}");
                assert_fails(result, Cause::Refused, &name);
            }
        }
    }
}

#[test]
fn a_damaged_file_is_named_by_its_variable() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let others = [("AWS_ROLE_ARN", "r"), ("AZURE_CLIENT_ID", "c"), ("AZURE_TENANT_ID", "t")];
    for (scheme, name) in [
        ("s3", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ("s3", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("gs", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("gs", "GOOGLE_SERVICE_ACCOUNT"),
        ("az", "AZURE_FEDERATED_TOKEN_FILE"),
    ] {
        for damage in DAMAGE {
            let start =
                br#"{"type": "service_account", "private_key_id": "", "client_email": "", "#;
            let key = [&start[..], br#""private_key": ""#, &damaged(damage), br#""}"#].concat();
            std::fs::write(&file, if scheme == "gs" { key } else { damaged(damage) }).unwrap();
            assert_fails(list(scheme, &others, name, file.path().into()), Cause::Refused, name);
        }
    }
}

#[test]
fn a_passphrase_and_a_path_may_have_any_text() {
    list("s3", &S3_KEYS[..1], "AWS_SECRET_ACCESS_KEY", "caf\u{e9} au lait".into()).unwrap();
    list("s3", &S3_KEYS, "AWS_CONTAINER_AUTHORIZATION_TOKEN", "Basic abc".into()).unwrap();
    list("s3", &S3_KEYS, "AWS_WEB_IDENTITY_TOKEN_FILE", "/caf\u{e9} au lait".into()).unwrap();
}
