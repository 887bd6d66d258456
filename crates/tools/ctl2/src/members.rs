//! Sends the requests that manage cluster members.
//!
//! *Contract.* `client/members.go` of etcd v3.4.

use base::go;
use hyper::Method;
use net::Url;
use net::http1::FullResponse as Response;
use serde::Deserialize;
use v2_client::Request;

use super::client::{Client, get};
use super::error::{Error, advice};

const PATH: &str = "/v2/members";

/// An entry of the cluster's member list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    pub(super) id: String,
    /// The member's name; empty until the member has started.
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub(super) client_urls: Vec<String>,
}

#[derive(Deserialize)]
struct Members {
    #[serde(default)]
    members: Vec<Member>,
}

/// The body of an error response from the members API or the auth API.
#[derive(Deserialize)]
struct Message {
    #[serde(default)]
    message: String,
}

/// Extracts the error message from an error response.
pub(super) fn refusal(response: &Response) -> Error {
    match json::<Message>(&response.body) {
        Ok(Message { message }) => Error::Other(message),
        Err(error) => error,
    }
}

/// Parses JSON. Errors have the text of Go's `encoding/json`.
pub(super) fn json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    use serde_json::error::Category;
    // Go validates the syntax of the entire text before it decodes any field.
    let checked = serde_json::from_slice::<serde::de::IgnoredAny>(body);
    checked.and_then(|_| serde_json::from_slice(body)).map_err(|error| {
        let line = body.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1));
        let at = error.column().saturating_sub(1);
        let found = line.and_then(|line| line.get(at)).copied().unwrap_or_default();
        let found = go::quote_rune(char::from(found));
        let reason = match error.classify() {
            Category::Eof => "unexpected end of JSON input".to_owned(),
            Category::Syntax if error.to_string().starts_with("trailing") => {
                format!("invalid character {found} after top-level value")
            }
            Category::Syntax => format!("invalid character {found} looking for beginning of value"),
            Category::Data | Category::Io => format!("json: {error}"),
        };
        Error::Other(format!("{reason}{}", advice(body)))
    })
}

/// Fails unless the response has one of the `expected` statuses.
pub(super) fn expect(response: Response, expected: &[u16]) -> Result<Response, Error> {
    if expected.contains(&response.status) {
        return Ok(response);
    }
    Err(Error::status(response.status, &response.body))
}

/// Builds the JSON body for a comma-separated list of peer URLs.
fn peer_urls(urls: &str) -> Result<serde_json::Value, Error> {
    let read = urls.split(',').map(|url| Url::parse(url).map(|url| url.to_string()));
    let mut peer_urls =
        read.collect::<Result<Vec<_>, _>>().map_err(|error| Error::Other(error.to_string()))?;
    peer_urls.sort();
    Ok(serde_json::json!({ "peerURLs": peer_urls }))
}

/// Fetches all members.
pub(super) async fn list(client: &mut Client) -> Result<Vec<Member>, Error> {
    let response = expect(client.send(&get(PATH)).await?, &[200])?;
    json::<Members>(&response.body).map(|found| found.members)
}

/// Fetches the current leader.
pub(super) async fn leader(client: &mut Client) -> Result<Member, Error> {
    let response = expect(client.send(&get("/v2/members/leader")).await?, &[200])?;
    json(&response.body)
}

/// Adds a member with the peer URL `url`.
pub(super) async fn add(client: &mut Client, url: &str) -> Result<Member, Error> {
    let request = Request::new(Method::POST, PATH).json(&peer_urls(url)?);
    let response = expect(client.send(&request).await?, &[201, 409])?;
    if response.status == 409 { Err(refusal(&response)) } else { json(&response.body) }
}

/// Removes a member. Succeeds if the member has already been removed.
pub(super) async fn remove(client: &mut Client, id: &str) -> Result<(), Error> {
    let request = Request::new(Method::DELETE, format!("{PATH}/{id}"));
    expect(client.send(&request).await?, &[204, 410]).map(drop)
}

/// Replaces a member's peer URLs.
pub(super) async fn update(client: &mut Client, id: &str, urls: &str) -> Result<(), Error> {
    let request = Request::new(Method::PUT, format!("{PATH}/{id}")).json(&peer_urls(urls)?);
    let response = expect(client.send(&request).await?, &[204, 404, 409])?;
    if response.status == 204 { Ok(()) } else { Err(refusal(&response)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_json_gets_the_errors_of_go() {
        for (body, reason) in [
            ("", "unexpected end of JSON input"),
            ("<html>", "invalid character '<' looking for beginning of value"),
            ("404 gone", "invalid character 'g' after top-level value"),
        ] {
            let error = json::<Member>(body.as_bytes()).unwrap_err();
            assert_eq!(error.to_string(), reason);
        }
    }
}
