//! Tests the keys, the key files and both directions of the stream.

use std::io::{self, Read};

use base64::Engine as _;

use crate::keys::Problem;
use crate::stream::{CHUNK_BYTES, HEADER_BYTES_MAX, HEADER_LINES_MAX, RECIPIENTS_MAX};
use crate::{DecryptError, Decryptor, Encryptor, Identity, KeyError, Recipient};
use crate::{parse_identities, parse_recipients};

/// The length of the tag that ends each chunk.
const TAG_BYTES: usize = 16;

/// A key pair from `age-keygen`. It protects nothing but the samples of these tests.
pub(crate) const SAMPLE_IDENTITY: &str =
    "AGE-SECRET-KEY-1W6S2WKFHRMEFQWRUV5SCS3K06RA5YXNC0H2FNQ5MNAKNUYDR62HSNJM3RL";
pub(crate) const SAMPLE_RECIPIENT: &str =
    "age1a4eyx4kfyxaglqjzv72zsm73epag6rhyhwqa5mpqq2758yjakpeqjrkpzj";

/// A file that the `age` tool encrypted to several recipients, in Base64.
const SAMPLE_FILE: &str = "\
    YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBxekcxVGJQZGVXRHZmYW43V3Y4cXVDdklVR2JKTHRsa2VPcGVO\
    cTlJSG5VCkljYUxQMkV1NEszdk9QTVhjVnFod0ZZa1FnYTZPdklaQ09lemtOYllQa0UKLT4gWDI1NTE5IHlXMlo0OGdH\
    Q0VqYktBZHU2L1VEMG9SZmcrSEErdnVQSmR2eGxVNnV4R0kKcG03aU1wWHJmSGNNMDFIeFA1eXhrekE5QVdoRHhUb1hn\
    NWZFTGdlQzluOAotPiBzc2gtZWQyNTUxOSBDME9VT0EgMWF1RDNJZFpHdkowS3pmcVJ5MnJNTWVmbVN4ZVNzeEEyTXBn\
    Q05qL3gwMAphMnliRDRQUjlJYTNvdHRlSE1sNDdRK1J2TWxiYVkvZ0NBYlAyOEtrSGZNCi0tLSBOUkFEbmhTSnNCbllk\
    MUdxbVN5bndxZXNld2ozcnNGMHp2OS94MEZxQkhZCg3Zszy3MzFzkaeN05tVcdGoyS7Ggr9taRXA6hDJM6YLQbZFlGWi\
    BjLqEsoIpxEpGAL7uid0aZaN";

/// A log segment that release 906c8dc encrypted with its own implementation, in Base64.
const RELEASED_SEGMENT: &str = "\
    YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBXbi9QOFArUEwxTG9MbE5QWW92cFhJLzJRTEllbC9jVk00YTc2\
    UGNMUmpZCnBiTzZ2NDJRdStjNHUyWFluTHpUWTFTRW4xUjNOdlVyaldEejZ0cDJPOFkKLS0tIExGZWFZL2kwS2l2RjIz\
    clZHZFdjelJpTWZZU2F6dUtXU2hCaWcvSXJPUTgKZhmx8JPT5iq9Ny2lvwz87MWAGnNcLAt9ZdWjWmbGcUB26iSJAhCb\
    eAAWg7PHIsu0rvuELlQZ3GvQq/ipqKr98Wv5UG8ZQC4fl37lfwH+qvl9nq1VRfSQCEHbY44A0HCzaPS6QtIQm1EOYzSx\
    WRm3KdqjP7S3g75SR7kxQADU8Rq2UwVXWhBO9lLgsP7guEFUxCB7mSsevWVIf7eaaoIhnw==";

/// The output of `age --decrypt` for that segment, in Base64.
const RELEASED_PLAINTEXT: &str = "\
    UVVPUkFURUIAAAABJGKJJBLhiKQAAAAAAAAABEt6kvny28O3AAAAAAAAAAWhO8S9xY0D6Soo8BkDAQIFApqL2OisNAEb\
    EAIYBSIVIgYKAWESAWKiBgoIg6Dor9HZ6KZpH8xeoZy52SIYiXLuzjGPSS4KiDGDdYCeLmkswdf8wEc=";

pub(crate) fn plaintext(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

pub(crate) fn encrypt(recipients: &[Recipient], plain: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encryptor = Encryptor::new(recipients, plain).expect("there are recipients");
    encryptor.read_to_end(&mut file).expect("a slice does not fail");
    file
}

/// Returns the bytes that were yielded, and how the stream ended.
pub(crate) fn decrypt(identity: &Identity, file: &[u8]) -> (Vec<u8>, Result<(), DecryptError>) {
    let mut plain = Vec::new();
    let result = Decryptor::new(std::slice::from_ref(identity), file)
        .and_then(|mut decryptor| decryptor.read_to_end(&mut plain));
    let result = result.map(drop).map_err(|error| {
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        error.downcast().expect("a DecryptError")
    });
    (plain, result)
}

#[test]
fn a_file_of_the_age_tool_is_decrypted() {
    let identity: Identity = SAMPLE_IDENTITY.parse().unwrap();
    assert_eq!(identity.recipient().to_string(), SAMPLE_RECIPIENT);
    assert_eq!(identity.expose(), SAMPLE_IDENTITY);
    assert_eq!(format!("{identity:?}"), format!("Identity(for {SAMPLE_RECIPIENT})"));
    let file = base64::engine::general_purpose::STANDARD.decode(SAMPLE_FILE).unwrap();
    assert_eq!(decrypt(&identity, &file), (b"written by the age tool\n".to_vec(), Ok(())));
}

#[test]
fn each_recipient_decrypts_every_size() {
    let identities = [Identity::generate(), Identity::generate()];
    let recipients = identities.each_ref().map(Identity::recipient);
    for len in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES] {
        let plain = plaintext(len);
        let file = encrypt(&recipients, &plain);
        assert_ne!(file, encrypt(&recipients, &plain));
        for identity in &identities {
            assert!(decrypt(identity, &file) == (plain.clone(), Ok(())), "{len} bytes");
        }
        assert_eq!(decrypt(&Identity::generate(), &file).1, Err(DecryptError::NoMatchingIdentity));
    }
}

#[test]
fn a_backup_segment_of_release_906c8dc_is_decrypted() {
    let decode = |text| base64::engine::general_purpose::STANDARD.decode(text).unwrap();
    let decrypted = decrypt(&SAMPLE_IDENTITY.parse().unwrap(), &decode(RELEASED_SEGMENT));
    assert_eq!(decrypted, (decode(RELEASED_PLAINTEXT), Ok(())));
}

#[test]
fn the_most_recipients_fit_into_the_longest_header() {
    let recipients = vec![Identity::generate().recipient(); RECIPIENTS_MAX + 1];
    assert!(Encryptor::new(&[], io::empty()).is_err());
    assert!(Encryptor::new(&recipients, io::empty()).is_err());
    let file = encrypt(&recipients[1..], b"");
    assert!(file.len() < HEADER_BYTES_MAX);
    assert!(file.split(|byte| *byte == b'\n').count() < HEADER_LINES_MAX);
}

#[test]
fn truncated_extended_and_altered_files_are_detected() {
    let identity = Identity::generate();
    let file = encrypt(&[identity.recipient()], &plaintext(2 * CHUNK_BYTES));
    let sealed_len = CHUNK_BYTES + TAG_BYTES;
    let first = file.len() - 2 * sealed_len;
    let error = |file: &[u8]| decrypt(&identity, file).1.unwrap_err();
    for len in (0..=first).chain([first + sealed_len]) {
        assert_eq!(error(&file[..len]), DecryptError::Truncated, "{len} bytes");
    }
    assert_eq!(error(&file[..file.len() - 1]), DecryptError::DamagedChunk);
    assert_eq!(error(&[&file, &b"\n"[..]].concat()), DecryptError::DamagedChunk);
    assert_eq!(error(b"plain text"), DecryptError::NotAge);
    let mut swapped = file.clone();
    swapped[first..].rotate_left(sealed_len);
    assert_eq!(decrypt(&identity, &swapped), (Vec::new(), Err(DecryptError::DamagedChunk)));
}

#[test]
fn an_endless_or_altered_header_is_damaged() {
    let identities = [Identity::generate()];
    let version = "age-encryption.org/v1\n";
    for start in ["-> ", "-> a\n\n--- "] {
        let file = version.as_bytes().chain(start.as_bytes()).chain(io::repeat(b'A'));
        let error = Decryptor::new(&identities, file).err().unwrap();
        assert_eq!(error.downcast().ok(), Some(DecryptError::DamagedHeader));
    }
    for stanzas in [1, HEADER_LINES_MAX] {
        let mut file = encrypt(&[identities[0].recipient()], b"x");
        file.splice(version.len()..version.len(), b"-> a\n\n".repeat(stanzas));
        assert_eq!(decrypt(&identities[0], &file).1, Err(DecryptError::DamagedHeader));
    }
}

/// Fails once, and then reports the end of the stream.
struct FailsOnce(bool);

impl Read for FailsOnce {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        if std::mem::replace(&mut self.0, true) {
            return Ok(0);
        }
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the link is down"))
    }
}

#[test]
fn an_error_of_the_source_passes_through_and_is_final() {
    let identities = [Identity::generate()];
    let recipients = [identities[0].recipient()];
    let mut encryptor = Encryptor::new(&recipients, b"abc".chain(FailsOnce(false))).unwrap();
    let error = encryptor.read_to_end(&mut Vec::new()).unwrap_err();
    assert_eq!(error.to_string(), "the link is down");
    assert!(encryptor.read(&mut [0; 9]).is_err());

    let file = encrypt(&recipients, &plaintext(HEADER_BYTES_MAX + CHUNK_BYTES));
    for len in [0, 50, HEADER_BYTES_MAX, file.len() - 1, file.len()] {
        let error = Decryptor::new(&identities, file[..len].chain(FailsOnce(false)))
            .and_then(|mut decryptor| decryptor.read_to_end(&mut Vec::new()))
            .unwrap_err();
        assert_eq!(error.to_string(), "the link is down", "{len} bytes");
    }
}

#[test]
fn key_files_are_read_as_people_save_them() {
    let other = Identity::generate().recipient();
    let text = format!("\u{feff}# ops\r\n\r\n  {SAMPLE_RECIPIENT}\t# Ann\r\nPublic key: {other}");
    assert_eq!(parse_recipients(&text).unwrap(), [SAMPLE_RECIPIENT.parse().unwrap(), other]);
    let text = format!("# public key: {SAMPLE_RECIPIENT}\r\n{SAMPLE_IDENTITY} \r\n\r\n");
    let identities = parse_identities(&text).unwrap();
    assert_eq!(identities.iter().map(Identity::expose).collect::<Vec<_>>(), [SAMPLE_IDENTITY]);
}

#[test]
fn each_wrong_key_has_its_own_error() {
    let on_line_2 = |problem| KeyError { line: Some(2), problem };
    let prefix = bech32::Hrp::parse("age").unwrap();
    let encode = |point: &[u8]| bech32::encode::<bech32::Bech32>(prefix, point).unwrap();
    let mut order_4 = [0; 32];
    order_4[0] = 1;
    for (text, problem) in [
        (SAMPLE_IDENTITY.to_owned(), Problem::SecretKey),
        (SAMPLE_RECIPIENT[..61].to_owned(), Problem::Mistyped),
        (format!("{}1", &SAMPLE_RECIPIENT[..61]), Problem::Mistyped),
        (format!("{SAMPLE_RECIPIENT},{SAMPLE_RECIPIENT}"), Problem::ExtraText),
        (encode(&[0; 32]), Problem::WeakKey),
        (encode(&order_4), Problem::WeakKey),
        (encode(&[0x99; 32]), Problem::WeakKey),
        ("ssh-ed25519 AAAA ann@host".to_owned(), Problem::Ssh),
        ("age1yubikey1qqqq".to_owned(), Problem::Plugin),
        ("age1pq1qqqq".to_owned(), Problem::PostQuantum),
        ("keys/backup.txt".to_owned(), Problem::NotRecipient),
    ] {
        assert_eq!(parse_recipients(&format!("\n{text}")), Err(on_line_2(problem)), "{text}");
    }
    for (text, problem) in [
        (SAMPLE_RECIPIENT, Problem::PublicKey),
        (&SAMPLE_IDENTITY[..70], Problem::Mistyped),
        ("-----BEGIN OPENSSH PRIVATE KEY-----", Problem::Ssh),
        ("AGE-PLUGIN-YUBIKEY-1QQQQ", Problem::Plugin),
        ("AGE-SECRET-KEY-PQ-1QQQQ", Problem::PostQuantum),
        ("age-encryption.org/v1\n-> scrypt a 18\n\0", Problem::Encrypted),
        ("-----BEGIN AGE ENCRYPTED FILE-----", Problem::Encrypted),
        ("hunter2", Problem::NotIdentity),
    ] {
        assert_eq!(parse_identities(&format!("\n{text}")).unwrap_err(), on_line_2(problem));
    }
    assert_eq!(parse_recipients("# none\n").unwrap_err(), Problem::NoRecipient.into());
    assert_eq!(parse_identities("").unwrap_err(), Problem::NoIdentity.into());
}

#[test]
fn utf_16_is_named_with_its_remedy() {
    let text = format!("\u{feff}# a comment\r\n{SAMPLE_IDENTITY}\r\n");
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let error = parse_identities(&String::from_utf8_lossy(&bytes)).unwrap_err();
    assert_eq!(error.to_string(), "line 1: the file is UTF-16 or binary; save it as UTF-8 text");
}
