//! Parses the parameters of a v2 request from its query string and its form body.
//!
//! *Contract.* `ParseForm` of Go's `net/http`, and etcd's parsing of numbers and booleans.

use base::go;
use grpc::Source;
use grpc::plain::Query;
use http::header;
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use store::v2::Code;

/// The maximum size of a form body, the same as in Go.
const BODY_BYTES_MAX: usize = 10 << 20;

/// The cause for a body that exceeds that size.
pub(super) const TOO_LARGE: &str = "http: POST too large";

const FORM: &str = "application/x-www-form-urlencoded";

/// The v2 error code and the cause for invalid parameters.
pub(super) type FormError = (Code, String);

/// The parameters as names and values. Parameters from the body come before those from the query.
#[derive(Debug, Default)]
pub(super) struct Form(Query);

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
            let body = body.map_err(|_| invalid(TOO_LARGE))?.to_bytes();
            wrong = form.0.add(&body);
        }
        let query = request.uri().query().unwrap_or_default();
        let wrong = wrong.or(form.0.add(query.as_bytes()));
        wrong.map_or(Ok(form), |why| Err(invalid(&why)))
    }

    /// The first value of a parameter.
    pub(super) fn first(&self, name: &str) -> Option<&[u8]> {
        self.0.first_bytes(name)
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
        go::parse_bool(&String::from_utf8_lossy(text)).map(Some).map_err(|_| {
            // etcd quotes the parameter's name in this error, except for these two names.
            let quote = if matches!(name, "prevExist" | "refresh") { "" } else { "\"" };
            (Code::InvalidField, format!("invalid value for {quote}{name}{quote}"))
        })
    }

    /// Parses a boolean parameter. A missing parameter is false.
    pub(super) fn is(&self, name: &str) -> Result<bool, FormError> {
        Ok(self.parse_bool(name)?.unwrap_or(false))
    }
}

fn invalid(why: &str) -> FormError {
    (Code::InvalidForm, why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &str) -> (Form, Option<String>) {
        let mut form = Form::default();
        let wrong = form.0.add(text.as_bytes());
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
