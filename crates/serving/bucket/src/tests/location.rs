//! Tests the parsing of locations.

use crate::Location;

#[test]
fn equal_places_have_one_identity() {
    let here = std::env::current_dir().unwrap();
    for (text, identity) in [
        ("s3://b", "s3://b"),
        (" S3://b//x/./y/?region=eu-1&endpoint=http://[::1]:9000/\r\n", "s3://b/x/y"),
        ("s3://b/my backups/100%/a@b#c", "s3://b/my backups/100%/a@b#c"),
        ("gs://b/my%20backups/100%25", "gs://b/my backups/100%"),
        ("az://c/p?account=a1", "az://c/p"),
        ("file:///var//backup/", "file:///var/backup"),
        ("file://localhost/var/backup", "file:///var/backup"),
        ("file://./x", &format!("file://{}/x", here.display())),
    ] {
        let location = Location::parse(text).unwrap();
        assert_eq!(location.identity(), identity);
    }
}

#[test]
fn mistakes_get_their_remedy_and_secrets_are_not_repeated() {
    for (text, remedy) in [
        ("/var/backup", "write file:///"),
        ("", "s3://BUCKET"),
        ("file://var/backup", "three slashes"),
        ("file://", "three slashes"),
        ("file:///x?region=a", "no options"),
        ("ftp://b", "unknown scheme"),
        ("https://store.example/b", "?endpoint="),
        ("s3://store.example:9000/b", "?endpoint="),
        ("s3:///p", "bucket name"),
        ("s3://b/a/../c", "`..`"),
        ("s3://b/a%0a", "%25"),
        ("s3://b/a\nb", "one line"),
        ("s3://b?regoin=a", "`regoin`; the options of s3:// are endpoint, region"),
        ("gs://b?region=a", "the options of gs:// are endpoint, ca-file"),
        ("s3://b?region=", "no value"),
        ("s3://b?region=a&region=b", "twice"),
        ("s3://b?region=a?checksum=none", "with &"),
        ("s3://b?checksum=md5", "sha256 or none"),
        ("s3://b?virtual-hosted=yes", "true or false"),
        ("s3://b?endpoint=store:9000", "https://HOST"),
        ("s3://b?endpoint=http://10.0.0.999", "https://HOST"),
        ("s3://b?endpoint=http://store:99999", "https://HOST"),
        ("s3://id:Hunter2@b/p", "credentials"),
        ("s3://id:Hunter2/x@b/p", "credentials"),
        ("s3://b?secretAccessKey=Hunter2", "credentials"),
        ("az://c?sig=Hunter2", "credentials"),
        ("s3://b?Hunter2", "unknown option;"),
        ("s3://b?endpoint=https://id:Hunter2@store", "credentials"),
        ("az://c?endpoint=https://store?sig=Hunter2", "credentials"),
    ] {
        let message = Location::parse(text).unwrap_err().to_string();
        assert!(message.contains(remedy) && !message.contains("Hunter2"), "{text}: {message}");
    }
}
