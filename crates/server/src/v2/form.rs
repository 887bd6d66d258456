//! Parses the parameters of a v2 request from its query string and its form body.
//!
//! *Contract.* `ParseForm` of Go's `net/http`, and etcd's parsing of numbers and booleans.

use base::percent;
use grpc::Source;
use http::header;
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use store::v2::Code;

/// The maximum size of a form body, the same as in Go.
const BODY_BYTES_MAX: usize = 10 << 20;

const FORM: &str = "application/x-www-form-urlencoded";

/// The v2 error code and the cause for invalid parameters.
pub(super) type FormError = (Code, String);

/// The parameters as names and values. Parameters from the body come before those from the query.
#[derive(Debug, Default)]
pub(super) struct Form(Vec<(Vec<u8>, Vec<u8>)>);

impl Form {
    /// Reads a request's parameters. The body is used only for POST, PUT and PATCH.
    pub(super) async fn read(request: &mut Request<Source>) -> Result<Self, FormError> {
        let (mut form, mut wrong) = (Self::default(), None);
        let has_body = matches!(request.method().as_str(), "POST" | "PUT" | "PATCH");
        let kind = request.headers().get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        if has_body && kind == FORM {
            let body = Limited::new(request.body_mut(), BODY_BYTES_MAX).collect().await;
            let body = body.map_err(|_| invalid("http: POST too large"))?.to_bytes();
            wrong = form.add(&body);
        }
        let query = request.uri().query().unwrap_or_default();
        let wrong = wrong.or(form.add(query.as_bytes()));
        wrong.map_or(Ok(form), |why| Err(invalid(&why)))
    }

    /// Adds all valid `name=value` pairs, and returns the error for the first invalid pair.
    fn add(&mut self, text: &[u8]) -> Option<String> {
        let mut wrong = None;
        for pair in text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
            if pair.contains(&b';') {
                wrong.get_or_insert("invalid semicolon separator in query".to_owned());
                continue;
            }
            let at = pair.iter().position(|byte| *byte == b'=');
            let (name, value) = at.map_or((pair, &[][..]), |at| (&pair[..at], &pair[at + 1..]));
            if let Some(escape) = [name, value].into_iter().find_map(percent::invalid_escape) {
                let escape = String::from_utf8_lossy(escape);
                wrong.get_or_insert(format!("invalid URL escape \"{escape}\""));
                continue;
            }
            self.0.push((unescape(name), unescape(value)));
        }
        wrong
    }

    /// The first value of a parameter.
    pub(super) fn first(&self, name: &str) -> Option<&[u8]> {
        let named = self.0.iter().find(|(known, _)| known == name.as_bytes());
        named.map(|(_, value)| value.as_slice())
    }

    /// Parses a numeric parameter. A missing parameter is 0.
    pub(super) fn number(&self, name: &str, code: Code) -> Result<u64, FormError> {
        let Some(text) = self.first(name) else { return Ok(0) };
        let text = std::str::from_utf8(text).ok().filter(|text| !text.starts_with('+'));
        let number = text.and_then(|text| text.parse().ok());
        number.ok_or_else(|| (code, format!("invalid value for \"{name}\"")))
    }

    /// Parses a boolean parameter. Returns `None` if the parameter is missing.
    pub(super) fn parse_bool(&self, name: &str) -> Result<Option<bool>, FormError> {
        let Some(text) = self.first(name) else { return Ok(None) };
        match text {
            b"1" | b"t" | b"T" | b"true" | b"TRUE" | b"True" => Ok(Some(true)),
            b"0" | b"f" | b"F" | b"false" | b"FALSE" | b"False" => Ok(Some(false)),
            _ => {
                // etcd quotes the parameter's name in this error, except for these two names.
                let is_plain = matches!(name, "prevExist" | "refresh");
                let name = if is_plain { name.to_owned() } else { format!("\"{name}\"") };
                Err((Code::InvalidField, format!("invalid value for {name}")))
            }
        }
    }

    /// Parses a boolean parameter. A missing parameter is false.
    pub(super) fn is(&self, name: &str) -> Result<bool, FormError> {
        Ok(self.parse_bool(name)?.unwrap_or(false))
    }
}

fn unescape(text: &[u8]) -> Vec<u8> {
    let text: Vec<u8> = text.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    percent::decode(&text)
}

fn invalid(why: &str) -> FormError {
    (Code::InvalidForm, why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &str) -> (Form, Option<String>) {
        let mut form = Form::default();
        let wrong = form.add(text.as_bytes());
        (form, wrong)
    }

    #[test]
    fn pairs_are_read_as_go_does() {
        let (read, wrong) = form("value=a+b%20c&value=second&dir&x=1=2&empty=");
        assert_eq!(wrong, None);
        assert_eq!(read.first("value"), Some(&b"a b c"[..]));
        assert_eq!((read.first("dir"), read.first("x")), (Some(&b""[..]), Some(&b"1=2"[..])));
        assert_eq!(read.first("none"), None);
        for (text, why) in [
            ("a=%zz", "invalid URL escape \"%zz\""),
            ("a=%2", "invalid URL escape \"%2\""),
            ("a=1;b=2", "invalid semicolon separator in query"),
        ] {
            assert_eq!(form(text).1.as_deref(), Some(why), "{text}");
        }
    }

    #[test]
    fn numbers_and_booleans_are_parsed_as_in_etcd() {
        let (read, _) = form("a=7&b=-1&c=%2B1&d=T&e=&prevExist=yes&recursive=yes");
        let number = |name| read.number(name, Code::IndexNotNumber).map_err(|(_, why)| why);
        assert_eq!((number("a"), number("none")), (Ok(7), Ok(0)));
        assert_eq!(number("b"), Err("invalid value for \"b\"".to_owned()));
        assert!(number("c").is_err() && number("e").is_err());
        assert_eq!((read.is("d"), read.is("none")), (Ok(true), Ok(false)));
        let why = |name| read.parse_bool(name).expect_err(name).1;
        assert_eq!(why("prevExist"), "invalid value for prevExist");
        assert_eq!(why("recursive"), "invalid value for \"recursive\"");
    }
}
