//! The reason why a request failed, and how it becomes the one line of a [`BucketError`].

use std::error::Error;
use std::io;

use backup::{BucketError, Cause};
use base::go::error_text;

/// The maximum length of a text from a server or a library within a message.
const FOREIGN_CHARACTERS_MAX: usize = 240;

/// A cause and its remedy, without the request that was tried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}{}{remedy}", if remedy.is_empty() { "" } else { "; " })]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) reason: String,
    pub(crate) remedy: String,
}

impl Failure {
    pub(crate) fn new(cause: Cause, reason: impl Into<String>) -> Self {
        Self { cause, reason: reason.into(), remedy: String::new() }
    }

    pub(crate) fn advise(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self::new(Cause::Refused, reason)
    }

    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::new(Cause::Unavailable, reason)
    }

    /// The failure of the reader whose bytes were to be uploaded.
    pub(crate) fn of_content(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<BucketError>()) {
            Some(inner) => Self::new(inner.cause, &inner.message),
            None => Self::unavailable(format!("cannot read the content: {}", error_text(error))),
        }
    }

    /// Adds the request: a verb such as `write`, and the object's name below `location`.
    pub(crate) fn during(self, verb: &str, location: &str, name: &str) -> BucketError {
        let separator = if name.is_empty() { "" } else { "/" };
        let message = format!("cannot {verb} {location}{separator}{name}: {self}");
        BucketError { cause: self.cause, message: message.replace(char::is_control, " ") }
    }
}

/// The text of the innermost source of an error.
pub(crate) fn root_text(error: &(dyn Error + 'static)) -> String {
    shorten(&net::http1::reason(error))
}

/// Reduces a text from a server or a library to its first line, without markup, and bounds it.
pub(crate) fn shorten(text: &str) -> String {
    let line = text.trim().split(['\n', '\r', '<']).next().unwrap_or_default();
    let line: String = line.chars().take(FOREIGN_CHARACTERS_MAX).collect();
    line.trim_end_matches(['.', ':', ' ']).to_owned()
}
