//! Reads the responses of the keys API.
//!
//! *Contract.* `client/keys.go` of etcd v3.4.

use net::http1::FullResponse;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A key or a directory.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "fields are named as in the API")]
pub struct Node {
    pub key: String,
    #[serde(skip_serializing_if = "is_default")]
    pub dir: bool,
    pub value: String,
    pub nodes: Option<Vec<Node>>,
    pub created_index: u64,
    pub modified_index: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub expiration: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub ttl: i64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The body of an error response.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, thiserror::Error)]
#[serde(default)]
#[error("{code}: {message} ({cause}) [{index}]")]
pub struct Refusal {
    /// The error code of the v2 API.
    #[serde(rename = "errorCode")]
    pub code: i64,
    message: String,
    cause: String,
    index: u64,
}

/// Why a response carries no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The member rejected the request.
    #[error(transparent)]
    Refused(Refusal),
    /// The body is empty, as it is when a member ends a wait without a change.
    #[error("client: response body is empty")]
    Empty,
    /// A directory tree exceeds the recursion limit of the JSON parser.
    #[error(
        "client: directories are nested more than 60 levels deep; list a subdirectory, or omit \
         --recursive"
    )]
    TooDeep,
    /// The body is not JSON of the v2 API.
    #[error(
        "client: response is invalid json. The endpoint is probably not valid etcd cluster endpoint"
    )]
    NotTheApi,
}

/// Decodes a response, and returns it with the store's index at the arrival of the request.
pub fn read<T: DeserializeOwned>(response: &FullResponse) -> Result<(T, u64), Error> {
    let index = response.header("x-etcd-index").and_then(|it| it.parse().ok()).unwrap_or(0);
    if !matches!(response.status, 200 | 201) {
        return Err(serde_json::from_slice(&response.body).map_or(Error::NotTheApi, Error::Refused));
    }
    match serde_json::from_slice(&response.body) {
        Ok(result) => Ok((result, index)),
        Err(_) if response.body.is_empty() => Err(Error::Empty),
        Err(error) if error.to_string().starts_with("recursion limit") => Err(Error::TooDeep),
        Err(_) => Err(Error::NotTheApi),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_distinguished() {
        let of = |status, body: &'static str| {
            let response = FullResponse { status, headers: <_>::default(), body: body.into() };
            read::<Node>(&response).map(|(node, _)| node.created_index)
        };
        assert_eq!(of(200, r#"{"key":"/a/b","value":"3","createdIndex":7}"#), Ok(7));
        let missing = r#"{"errorCode":100,"message":"Key not found","cause":"/a","index":9}"#;
        assert_eq!(of(404, missing).unwrap_err().to_string(), "100: Key not found (/a) [9]");
        assert_eq!(of(404, "404 page not found\n"), Err(Error::NotTheApi));
        assert_eq!(of(200, "<html>"), Err(Error::NotTheApi));
        assert_eq!(of(200, ""), Err(Error::Empty));
    }
}
