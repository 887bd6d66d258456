//! The reason why a request failed, and how it becomes the one line of a [`BucketError`].

use std::error::Error;
use std::io;

use backup::{BucketError, Cause};
use base::go::error_text;

/// The maximum length of a text from a server or a library within a message.
const FOREIGN_CHARACTERS_MAX: usize = 240;

/// A cause and its remedy, without the request that was tried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) reason: String,
}

impl Failure {
    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self { cause: Cause::Refused, reason: reason.into() }
    }

    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self { cause: Cause::Unavailable, reason: reason.into() }
    }

    /// The failure of the reader whose bytes were to be uploaded.
    pub(crate) fn of_content(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<BucketError>()) {
            Some(inner) => Self { cause: inner.cause, reason: inner.message.clone() },
            None => Self::unavailable(format!("cannot read the content: {}", error_text(error))),
        }
    }

    /// Adds the request: a verb such as `write`, and the object's name below `location`.
    pub(crate) fn during(self, verb: &str, location: &str, name: &str) -> BucketError {
        let separator = if name.is_empty() { "" } else { "/" };
        let message = format!("cannot {verb} {location}{separator}{name}: {}", self.reason);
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
