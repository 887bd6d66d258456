//! The format of an export: JSON lines with a header, a line for each key, and a trailer.
//!
//! *Invariants.* The writer produces only printable ASCII and line feeds, which survive any editor
//! and terminal. The reader reports the end only after a trailer that matches the keys.
//!
//! *Contract.* "Export of a prefix" in docs/internals/formats.md.

use std::fmt::Write as _;
use std::io::BufRead;

use base::go;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cli::failure::{self, Failure, Outcome};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::lines::Lines;
use crate::explore::text;
use crate::plan::Selection;
use crate::plan::selection::By;

const NAME: &str = "quorate-export";
const VERSION: u64 = 1;

/// A key of an export.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) has_lease: bool,
}

/// The number and the checksum of the keys so far.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) keys: i64,
    digest: Sha256,
}

impl Summary {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.keys += 1;
        for bytes in [key, value] {
            self.digest.update((bytes.len() as u64).to_be_bytes());
            self.digest.update(bytes);
        }
    }

    fn checksum(&self) -> String {
        self.digest.clone().finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Counts a key, and appends its line to `out`.
    pub(super) fn row(&mut self, out: &mut String, key: &[u8], value: &[u8], lease: i64) {
        self.add(key, value);
        field(out, "{", "key", key);
        field(out, ",", "value", value);
        if lease != 0 {
            let _ = write!(out, ",\"lease\":\"{lease:016x}\"");
        }
        out.push_str("}\n");
    }

    pub(super) fn trailer(&self) -> String {
        format!("{{\"keys\":{},\"sha256\":\"{}\"}}\n", self.keys, self.checksum())
    }
}

pub(super) fn header(selection: &Selection, revision: i64, is_possibly_stale: bool) -> String {
    let mut out = format!("{{\"format\":\"{NAME}\",\"version\":{VERSION}");
    field(&mut out, ",", "prefix", &selection.prefix);
    let mut before = ",\"selection\":[{";
    for (kind, _, name) in By::ALL {
        for (_, selector) in selection.selectors.iter().filter(|(by, _)| *by == kind) {
            field(&mut out, std::mem::replace(&mut before, "},{"), name, selector);
        }
    }
    let end = if selection.selectors.is_empty() { "" } else { "}]" };
    let mark = if is_possibly_stale { ",\"possibly_stale\":true" } else { "" };
    format!("{out}{end},\"revision\":{revision}{mark}}}\n")
}

/// Appends `before`, and the field `name` if `bytes` are text, or else the field `name_base64`.
fn field(out: &mut String, before: &str, name: &str, bytes: &[u8]) {
    out.extend([before, "\"", name]);
    let start = out.len();
    if std::str::from_utf8(bytes).ok().and_then(|text| escape(out, text)).is_none() {
        out.truncate(start);
        out.push_str("_base64\":\"");
        STANDARD.encode_string(bytes, out);
    }
    out.push('"');
}

/// Appends the start of a field's value and `text` in ASCII. Gives up at a control character.
fn escape(out: &mut String, mut text: &str) -> Option<()> {
    out.push_str("\":\"");
    let is_special = |byte: u8| !(b' '..=b'~').contains(&byte) || byte == b'"' || byte == b'\\';
    while let Some(at) = text.bytes().position(is_special) {
        out.push_str(&text[..at]);
        let mut rest = text[at..].chars();
        match rest.next()? {
            letter @ ('"' | '\\' | '\t' | '\n' | '\r') => out.extend(letter.escape_default()),
            letter if letter.is_control() => return None,
            letter => {
                for unit in letter.encode_utf16(&mut [0; 2]) {
                    let _ = write!(out, "\\u{unit:04x}");
                }
            }
        }
        text = rest.as_str();
    }
    out.push_str(text);
    Some(())
}

type Object = Map<String, Value>;

/// Reads and checks an export.
pub(super) struct Reader<'a> {
    name: String,
    lines: Lines<'a>,
    summary: Summary,
    /// The keys that were exported.
    pub(super) selection: Selection,
    /// The revision of the export, or 0 if the header has none.
    pub(super) revision: i64,
    /// Whether the keys were read without a quorum.
    pub(super) is_possibly_stale: bool,
}

impl<'a> Reader<'a> {
    /// Reads the header. `name` is the name of the file in errors.
    pub(super) fn new(name: &str, input: Box<dyn BufRead + 'a>) -> Outcome<Reader<'a>> {
        let mut lines = Lines::new(input).map_err(|error| unreadable(name, &error))?;
        let first = lines.next().map_err(|error| unreadable(name, &error))?;
        let first = first.ok_or_else(|| invalid(format!("{name} is empty; export it again")))?;
        let header = serde_json::from_slice::<Object>(&first).ok();
        let Some(mut header) = header.filter(|it| it.get("format").is_some_and(|it| it == NAME))
        else {
            return Err(invalid(format!(
                "{name} does not start with the header of an export; expected a file that the \
                 export command has written, with one JSON object on each line"
            )));
        };
        let (name, summary) = (name.to_owned(), Summary::default());
        let is_possibly_stale = header.get("possibly_stale") == Some(&Value::Bool(true));
        let revision = header.get("revision").and_then(Value::as_i64).unwrap_or(0);
        let selection = Selection::default();
        let mut reader = Reader { name, lines, summary, selection, revision, is_possibly_stale };
        if header.get("version").and_then(Value::as_u64) != Some(VERSION) {
            return Err(reader.error("expected \"version\":1; a later one needs a newer release"));
        }
        let prefix = reader.bytes(&mut header, "prefix")?.into();
        let listed = header.remove("selection").map(serde_json::from_value::<Vec<Object>>);
        let listed = listed.transpose().map_err(|_| reader.error("invalid \"selection\""))?;
        let selectors = listed.into_iter().flatten().map(|object| reader.selector(object));
        let selection = Selection::new(prefix, selectors.collect::<Outcome<_>>()?);
        reader.selection = selection.map_err(|reason| reader.error(&reason))?;
        Ok(reader)
    }

    fn selector(&self, mut object: Object) -> Outcome<(By, Bytes)> {
        let read = |(by, _, name)| Some((by, self.bytes(&mut object, name).ok()?.into()));
        let selector = By::ALL.into_iter().find_map(read).filter(|_| object.is_empty());
        selector
            .ok_or_else(|| self.error("a selector needs one of \"prefix\", \"key\" and \"match\""))
    }

    /// Returns the next key, or `None` after a valid trailer.
    pub(super) fn next(&mut self) -> Outcome<Option<Row>> {
        let Some(mut object) = self.object()? else {
            return Err(self.error("the file ends without its trailer; copy or export it again"));
        };
        if object.contains_key("keys") {
            return self.finish(object).map(|()| None);
        }
        let (key, value) = (self.bytes(&mut object, "key")?, self.bytes(&mut object, "value")?);
        let has_lease = object.remove("lease").is_some_and(|lease| !lease.is_null());
        self.reject_other_fields(&object)?;
        if key.is_empty() || !key.starts_with(&self.selection.prefix) {
            let (key, prefix) = (text::word(&key), text::word(&self.selection.prefix));
            return Err(
                self.error(&format!("{key} is not a key with the header's prefix {prefix}"))
            );
        }
        self.summary.add(&key, &value);
        Ok(Some(Row { key, value, has_lease }))
    }

    fn finish(&mut self, mut trailer: Object) -> Outcome {
        let found = self.summary.keys;
        if trailer.remove("keys").is_none_or(|keys| keys != found) {
            return Err(self.error(&format!(
                "the trailer does not match the {} before it; if you added or removed lines, \
                 correct \"keys\" and remove \"sha256\"",
                text::count(found, "key")
            )));
        }
        if trailer.remove("sha256").is_some_and(|sum| sum != self.summary.checksum()) {
            return Err(self.error(
                "the checksum does not match the keys; if you edited them, remove \"sha256\"",
            ));
        }
        self.reject_other_fields(&trailer)?;
        match self.object()? {
            Some(_) => Err(self.error("text follows the trailer; import one export at a time")),
            None => Ok(()),
        }
    }

    fn object(&mut self) -> Outcome<Option<Object>> {
        let line = self.lines.next().map_err(|error| unreadable(&self.name, &error))?;
        let parsed = line.map(|line| serde_json::from_slice(&line)).transpose();
        parsed.map_err(|error| match error.is_eof() {
            true => self.error("the line is cut off; copy or export the file again"),
            false => self.error(&format!("invalid JSON object at column {}", error.column())),
        })
    }

    /// Removes the field `name` or `name_base64` from `object`, and decodes it.
    fn bytes(&self, object: &mut Object, name: &str) -> Outcome<Vec<u8>> {
        match (object.remove(name), object.remove(&format!("{name}_base64"))) {
            (Some(Value::String(text)), None) => Ok(text.into_bytes()),
            (None, Some(Value::String(text))) => STANDARD
                .decode(text)
                .map_err(|_| self.error(&format!("\"{name}_base64\" is not valid base64"))),
            _ => Err(self.error(&format!("expected one string \"{name}\" or \"{name}_base64\""))),
        }
    }

    fn reject_other_fields(&self, object: &Object) -> Outcome {
        let unknown = |name: &String| format!("unknown field {}", text::quote(name.as_bytes()));
        object.keys().next().map_or(Ok(()), |name| Err(self.error(&unknown(name))))
    }

    fn error(&self, reason: &str) -> Failure {
        invalid(format!("{}, line {}: {reason}", self.name, self.lines.number))
    }
}

pub(super) fn invalid(reason: String) -> Failure {
    Failure::new(failure::INVALID_INPUT, reason)
}

pub(super) fn unreadable(name: &str, error: &std::io::Error) -> Failure {
    invalid(format!("cannot read {name}: {}", go::error_text(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> Vec<Row> {
        let row = |key: &[u8], value: &[u8], has_lease| Row {
            key: key.to_vec(),
            value: value.to_vec(),
            has_lease,
        };
        vec![row(b"/a", "é\u{202e}😀\r\n\"".as_bytes(), false), row(b"/\xff", b"\x7f", true)]
    }

    fn selection() -> Selection {
        let selectors = vec![(By::Key, b"/\xff"[..].into()), (By::Match, "a$".into())];
        Selection::new("/".into(), selectors).unwrap()
    }

    #[test]
    fn the_header_records_the_selection() {
        let text = sample();
        let read = Reader::new("f", Box::new(text.as_bytes())).unwrap().selection;
        assert!(read.prefix == "/" && read.selectors == selection().selectors);
    }

    fn sample() -> String {
        let (mut summary, mut text) = (Summary::default(), header(&selection(), 7, false));
        for row in rows() {
            summary.row(&mut text, &row.key, &row.value, row.has_lease.into());
        }
        text + &summary.trailer()
    }

    fn read(bytes: &[u8]) -> Outcome<Vec<Row>> {
        let mut reader = Reader::new("f", Box::new(bytes))?;
        std::iter::from_fn(|| reader.next().transpose()).collect()
    }

    #[test]
    fn a_file_is_ascii_and_is_read_however_it_was_saved() {
        let text = sample();
        assert!(text.bytes().all(|byte| byte == b'\n' || (b' '..=b'~').contains(&byte)));
        let windows = format!("\u{feff}# A comment\r\n{}", text.replace('\n', " \r\n\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), text.trim_end().as_bytes(), windows.as_bytes(), &utf16] {
            assert_eq!(read(bytes).ok(), Some(rows()));
        }
    }

    #[test]
    fn every_truncation_is_detected() {
        let text = sample();
        for length in 0..text.trim_end().len() {
            assert!(read(&text.as_bytes()[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn an_error_names_the_line_and_the_cause() {
        for (old, new, expected) in [
            ("\"version\":1", "\"version\":2", "f, line 1: expected \"version"),
            ("\"match\"", "\"glob\"", "f, line 1: a selector needs"),
            ("\"/a\"", "\"/b\"", "f, line 4: the checksum"),
            ("\"/a\"", "\"a\"", "f, line 2: a is not a key with"),
            ("\"lease\"", "\"ttl\"", "f, line 3: unknown field \"ttl\""),
            ("\"keys\":2", "\"keys\":3", "f, line 4: the trailer"),
        ] {
            let failure = read(sample().replace(old, new).as_bytes()).err().unwrap();
            assert!(failure.reason().starts_with(expected), "{}", failure.reason());
        }
        assert!(read(sample().repeat(2).as_bytes()).is_err());
    }
}
