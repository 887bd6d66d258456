//! Identifies the caller of a request by the credentials in its headers.

use http::{HeaderMap, HeaderValue};

use super::upstream;

/// The names of the request headers that carry credentials.
const NAMES: [&str; 2] = ["token", "authorization"];

/// A caller's credentials. Only calls with equal credentials may be merged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Caller([Option<HeaderValue>; 2]);

/// Proves that a caller has no credentials. Members treat all such callers alike, so they may share
/// cached responses.
#[derive(Clone, Copy)]
pub(super) struct Anonymous(());

impl Caller {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self(NAMES.map(|name| headers.get(name).cloned()))
    }

    /// Whether the caller sent credentials, in which case a member must authorize each read.
    pub(super) fn has_credentials(&self) -> bool {
        self.0.iter().any(Option::is_some)
    }

    pub(super) fn anonymous(&self) -> Option<Anonymous> {
        (!self.has_credentials()).then_some(Anonymous(()))
    }

    /// Builds the headers for a call to a member on behalf of this caller.
    pub(super) fn headers(&self) -> HeaderMap {
        let mut headers = upstream::headers();
        for (name, value) in NAMES.into_iter().zip(&self.0) {
            if let Some(value) = value {
                headers.insert(name, value.clone());
            }
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_distinguished_by_their_credentials() {
        let mut headers = upstream::headers();
        assert!(!Caller::of(&headers).has_credentials());
        headers.insert("token", HeaderValue::from_static("abc"));
        let caller = Caller::of(&headers);
        assert!(caller.has_credentials() && caller.headers() == headers);
        headers.insert("token", HeaderValue::from_static("abd"));
        assert_ne!(Caller::of(&headers), caller);
    }
}
