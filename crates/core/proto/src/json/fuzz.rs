//! Fuzz tests with slightly corrupted JSON and protobuf. `fuzz_decoders` explains how to run them
//! for longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, mutate, mutate_text, pieces};

use super::{Form, Malformed, Message, Values, Writer, decode};
use crate::method::METHODS;

const SAMPLES: [&str; 8] = [
    r#"{"key":"YQ==","rangeEnd":"Yg","limit":"5","sort_order":"DESCEND","keys_only":true}"#,
    r#" {"compare":[{"key":"YQ==","target":2,"version":"0"}],"success":[{"request_put":{"key":"a"}},
        {"request_txn":{"failure":[{"request_range":{"limit":-1.5e1}}]}}]} "#,
    r#"{"create_request":{"key":"AA==","filters":["NOPUT",1],"watch_id":"-7"}}{"cancel_request":{}}"#,
    r#"{"name":"\ud83d\ude00\n","password":"\u00e4","options":{"no_password":true}}"#,
    r#"{"ID":18446744073709551615,"peerURLs":["http://a:1","b"],"isLearner":false}"#,
    r#"{"leader":{"name":"ZQ==","key":"ZS8x","rev":"1","lease":21},"value":null}"#,
    r#"{"action":"ENABLE","version":"3.6","unknown":{"a":[1,{"b":[]}]}}"#,
    r#"{"header":{"cluster_id":"1"},"kvs":[{"key":"a===","lease":"9e0"},{}],"more":true}"#,
];

/// Splits the chunks into JSON values. Returns the values before the first error, and that error.
fn values(text: &[&[u8]]) -> (Vec<Vec<u8>>, Option<String>) {
    let (mut values, mut found) = (Values::new(), Vec::new());
    for piece in text {
        values.push(piece);
        loop {
            match values.next_value() {
                Ok(Some(value)) => found.push(value.to_vec()),
                Ok(None) => break,
                Err(error) => return (found, Some(error.to_string())),
            }
        }
    }
    match values.end() {
        Ok(last) => found.extend(last.map(|value| value.to_vec())),
        Err(error) => return (found, Some(error.to_string())),
    }
    (found, None)
}

fn write(message: &'static Message, bytes: &[&[u8]]) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::new();
    let mut writer = Writer::new(message, Form::Html, &mut out);
    for piece in bytes {
        writer.push(piece, &mut out)?;
    }
    writer.end(&mut out)?;
    Ok(out)
}

#[test]
fn requests_are_rejected_or_round_trip() {
    fuzz("JSON requests", |u| {
        let sample = *u.choose(&SAMPLES)?;
        let text = mutate_text(u, sample)?;
        let cut = pieces(u, text.as_bytes())?;
        let (found, end) = values(&cut);
        assert_eq!((&found, &end), (&values(&[text.as_bytes()]).0, &values(&[text.as_bytes()]).1));
        let message = u.choose(METHODS)?.request;
        let Some(value) = found.first() else { return Ok(Verdict::Refused) };
        let decoded = decode(message, value);
        if let Ok(bytes) = &decoded {
            let json = write(message, &[bytes]).expect("a message");
            // Another round trip through the wire format must produce the same JSON.
            let again = decode(message, &json).expect("what was written");
            assert_eq!(write(message, &[&again]).as_ref(), Ok(&json));
            check_one_value(&json);
        }
        Ok(Verdict::of(&decoded))
    });
}

/// Asserts that `json` is exactly one valid JSON value.
fn check_one_value(json: &[u8]) {
    let (found, end) = values(&[json]);
    assert_eq!((found.len(), end), (1, None));
}

#[test]
fn responses_are_rejected_or_the_same_for_any_chunking() {
    let samples: Vec<_> = METHODS
        .iter()
        .flat_map(|method| {
            let read = |text: &&str| decode(method.response, text.as_bytes()).ok();
            SAMPLES.iter().filter_map(read).map(|bytes| (method.response, bytes))
        })
        .filter(|(_, bytes)| !bytes.is_empty())
        .collect();
    assert!(samples.len() > 10);
    fuzz("JSON answers", |u| {
        let (message, sample) = u.choose(&samples)?;
        let mut bytes = sample.repeat(u.int_in_range(1..=4)?);
        mutate(u, &mut bytes)?;
        let undivided = write(message, &[&bytes]);
        let cut = pieces(u, &bytes)?;
        assert_eq!(write(message, &cut), undivided);
        if let Ok(json) = &undivided {
            check_one_value(json);
        }
        Ok(Verdict::of(&undivided))
    });
}
