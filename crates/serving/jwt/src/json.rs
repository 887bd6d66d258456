//! Parses the JSON objects of a token as leniently as Go's `encoding/json` does.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// Parses an object. Invalid UTF-8 and unpaired surrogates become U+FFFD. A value that is nested
/// too deeply for `serde_json` becomes an empty array, because no claim that etcd reads is nested.
pub(crate) fn parse_object(bytes: &[u8]) -> Option<Map<String, Value>> {
    let text = replace_unpaired_surrogates(&String::from_utf8_lossy(bytes));
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(&text).ok()?;
    let parse = |raw: &RawValue| match serde_json::from_str(raw.get()) {
        // `serde_json` has no error category for its nesting limit.
        Err(error) if error.to_string().starts_with("recursion limit") => {
            Some(Value::Array(vec![]))
        }
        parsed => parsed.ok(),
    };
    fields.into_iter().map(|(name, raw)| Some((name, parse(raw)?))).collect()
}

/// The length of an escape such as `\u00e9`.
const ESCAPE_LEN: usize = 6;

fn replace_unpaired_surrogates(text: &str) -> String {
    let code_at = |text: &str, at: usize| {
        u16::from_str_radix(text.get(at..at + ESCAPE_LEN)?.strip_prefix("\\u")?, 16).ok()
    };
    let (mut replaced, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find('\\') {
        replaced += &rest[..at];
        rest = &rest[at..];
        let (length, is_valid) = match (code_at(rest, 0), code_at(rest, ESCAPE_LEN)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (2 * ESCAPE_LEN, true),
            (Some(0xd800..=0xdfff), _) => (ESCAPE_LEN, false),
            // The second backslash of `\\` does not begin an escape.
            _ => (if rest.starts_with("\\\\") { 2 } else { 1 }, true),
        };
        replaced += if is_valid { &rest[..length] } else { "\u{fffd}" };
        rest = &rest[length..];
    }
    replaced + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unpaired_surrogates_are_replaced() {
        for (json, expected) in [
            (r"\ud83d\ude00", "\u{1f600}"),
            (r"\ud83dx\ude00", "\u{fffd}x\u{fffd}"),
            (r"\ud83d\ud83d\ude00", "\u{fffd}\u{1f600}"),
            (r"\\ud83d\n\u00e9", "\\ud83d\n\u{e9}"),
        ] {
            let object = parse_object(format!(r#"{{"a":"{json}"}}"#).as_bytes()).unwrap();
            assert_eq!(object["a"], expected, "{json}");
        }
    }
}
