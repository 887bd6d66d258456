//! Sends the requests that read, write and watch keys.
//!
//! *Contract.* `client/keys.go` of etcd v3.4.

use cli::command::Arg;
use hyper::Method;

use super::client::Client;
use super::command::Values;
use super::error::Error;
use super::http::{self, Request};
use super::node::Response;

const FORM: &str = "application/x-www-form-urlencoded";

/// The error for a directory tree that exceeds the JSON parser's recursion limit.
const TOO_DEEP: &str = "client: directories are nested more than 60 levels deep; list a \
                        subdirectory, or omit --recursive";

/// The URL path of a key.
fn path(key: &[u8]) -> Arg {
    [b"/v2/keys/", key].concat()
}

fn boolean(value: bool) -> Arg {
    value.to_string().into_bytes()
}

/// The value, the TTL and the preconditions of a write.
#[derive(Default)]
pub(super) struct Write {
    /// The new value, or `None` to write a directory.
    pub(super) value: Option<Arg>,
    /// The TTL in seconds; zero or less means that the key does not expire.
    pub(super) ttl: i64,
    /// The value that the key must have now; empty means any value.
    pub(super) prev_value: Arg,
    /// The modified index that the key must have now; zero means any index.
    pub(super) prev_index: u64,
    pub(super) prev_exist: Option<bool>,
}

impl Write {
    fn form(&self) -> Arg {
        let mut form = Vec::new();
        if self.ttl > 0 {
            form.push(("ttl", self.ttl.to_string().into_bytes()));
        }
        form.extend(self.value.clone().map(|value| ("value", value)));
        http::form(&form).into_bytes()
    }

    fn query(&self) -> Vec<(&'static str, Arg)> {
        let mut query = Vec::new();
        if self.value.is_none() {
            query.push(("dir", boolean(true)));
        }
        if let Some(exists) = self.prev_exist {
            query.push(("prevExist", boolean(exists)));
        }
        query.extend(conditions(self.prev_index, &self.prev_value));
        query
    }
}

/// The query parameters that make a change conditional on the key's index or value.
fn conditions(index: u64, value: &[u8]) -> Vec<(&'static str, Arg)> {
    let mut query = Vec::new();
    if index != 0 {
        query.push(("prevIndex", index.to_string().into_bytes()));
    }
    if !value.is_empty() {
        query.push(("prevValue", value.to_vec()));
    }
    query
}

/// The options and the preconditions of a deletion.
pub(super) struct Delete {
    pub(super) is_dir: bool,
    pub(super) is_recursive: bool,
    pub(super) prev_value: Arg,
    pub(super) prev_index: u64,
}

impl Client {
    pub(super) async fn set(&mut self, key: &[u8], write: &Write) -> Result<Response, Error> {
        let request = Request {
            query: write.query(),
            kind: Some(FORM),
            body: Some(write.form()),
            ..Request::new(Method::PUT, path(key))
        };
        let response = match write.prev_exist {
            Some(false) => self.send_once(&request).await?,
            _ => self.send(&request).await?,
        };
        read(response)
    }

    /// Creates a key in `dir` with a generated name that sorts after all earlier generated names.
    pub(super) async fn create_in_order(
        &mut self,
        dir: &[u8],
        write: &Write,
    ) -> Result<Response, Error> {
        let request = Request {
            kind: Some(FORM),
            body: Some(write.form()),
            ..Request::new(Method::POST, path(dir))
        };
        read(self.send(&request).await?)
    }

    /// Reads a key or a directory, with the options of `get` and `ls` in `flags`.
    pub(super) async fn get(&mut self, key: &[u8], flags: &Values) -> Result<Response, Error> {
        let query = vec![
            ("quorum", boolean(flags.bool("quorum"))),
            ("recursive", boolean(flags.bool("recursive"))),
            ("sorted", boolean(flags.bool("sort"))),
        ];
        read(self.send(&Request { query, ..Request::new(Method::GET, path(key)) }).await?)
    }

    pub(super) async fn delete(&mut self, key: &[u8], delete: &Delete) -> Result<Response, Error> {
        let mut query = Vec::new();
        if delete.is_dir {
            query.push(("dir", boolean(true)));
        }
        query.extend(conditions(delete.prev_index, &delete.prev_value));
        if delete.is_recursive {
            query.push(("recursive", boolean(true)));
        }
        let request =
            Request { query, kind: Some(FORM), ..Request::new(Method::DELETE, path(key)) };
        read(self.send_once(&request).await?)
    }
}

/// Long-polls for the changes of a key, one change per request.
pub(super) struct Watcher {
    key: Arg,
    is_recursive: bool,
    /// The index of the next change to wait for; zero means the next change that happens.
    index: u64,
}

impl Watcher {
    pub(super) fn new(key: &[u8], is_recursive: bool, after: u64) -> Self {
        let index = if after == 0 { 0 } else { after.wrapping_add(1) };
        Self { key: key.to_vec(), is_recursive, index }
    }

    pub(super) async fn next(&mut self, client: &mut Client) -> Result<Response, Error> {
        client.remove_timeout();
        loop {
            let query = vec![
                ("recursive", boolean(self.is_recursive)),
                ("wait", boolean(true)),
                ("waitIndex", self.index.to_string().into_bytes()),
            ];
            let request = Request { query, ..Request::new(Method::GET, path(&self.key)) };
            let response = client.send(&request).await?;
            // An empty body means that the member ended the wait without a change, so poll again.
            if response.status == 200 && response.body.is_empty() {
                continue;
            }
            let response = read(response)?;
            self.index = response.node.modified_index + 1;
            return Ok(response);
        }
    }
}

/// Decodes a response.
fn read(response: http::Response) -> Result<Response, Error> {
    let http::Response { status, body, index, .. } = response;
    if !matches!(status, 200 | 201) {
        return Err(match serde_json::from_slice(&body) {
            Ok(refusal) => Error::Refused(refusal),
            Err(_) => Error::not_etcd(&body),
        });
    }
    if body.is_empty() {
        return Err(Error::Other("client: response body is empty".to_owned()));
    }
    let read = serde_json::from_slice::<Response>(&body);
    let response = read.map_err(|error| match error.to_string() {
        text if text.starts_with("recursion limit") => Error::Other(TOO_DEEP.to_owned()),
        _ => Error::not_etcd(&body),
    })?;
    Ok(Response { index, ..response })
}
