//! Sends the requests that read, write and watch keys.
//!
//! *Contract.* `client/keys.go` of etcd v3.4.

use cli::command::Arg;
use cli::failure::Outcome;
use hyper::Method;
use net::http1::FullResponse;
use v2_client::{FORM, Request, keys};

use super::client::Client;
use super::command::Values;
use super::error::{Error, advice};
use super::node::Response;

/// The URL path of a key.
fn path(key: &[u8]) -> Arg {
    [b"/v2/keys/", key].concat()
}

fn boolean(value: bool) -> Arg {
    value.to_string().into_bytes()
}

/// The query parameters that make a change conditional on the key's index or value. Zero and
/// the empty value match every key.
fn conditions(index: i64, value: &[u8]) -> Vec<(&'static str, Arg)> {
    let mut query = Vec::new();
    if index != 0 {
        query.push(("prevIndex", index.cast_unsigned().to_string().into_bytes()));
    }
    if !value.is_empty() {
        query.push(("prevValue", value.to_vec()));
    }
    query
}

impl Client {
    /// Writes `value`, or a directory if it is `None`, with the TTL and the conditions in `flags`.
    /// A flag that the command lacks reads as not given.
    pub(super) async fn set(
        &mut self,
        key: &[u8],
        value: Option<Arg>,
        prev_exist: Option<bool>,
        flags: &Values,
    ) -> Result<Response, Error> {
        let mut query = Vec::new();
        query.extend(value.is_none().then(|| ("dir", boolean(true))));
        query.extend(prev_exist.map(|exists| ("prevExist", boolean(exists))));
        query.extend(conditions(flags.int("swap-with-index"), flags.bytes("swap-with-value")));
        let (mut form, ttl) = (Vec::new(), flags.int("ttl"));
        form.extend((ttl > 0).then(|| ("ttl", ttl.to_string().into_bytes())));
        form.extend(value.map(|value| ("value", value)));
        let body = Some(v2_client::form(&form).into_bytes());
        let put = Request { method: Method::PUT, path: path(key), query, kind: Some(FORM), body };
        read(if flags.bool("in-order") {
            // The member generates a name in this directory that sorts after all earlier ones.
            self.send(&Request { method: Method::POST, query: Vec::new(), ..put }).await?
        } else if prev_exist == Some(false) {
            self.send_once(&put).await?
        } else {
            self.send(&put).await?
        })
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

    /// Deletes a key or a directory, with the options and the conditions of `rm` in `flags`.
    pub(super) async fn delete(
        &mut self,
        key: &[u8],
        is_dir: bool,
        flags: &Values,
    ) -> Result<Response, Error> {
        let mut query = Vec::new();
        query.extend((is_dir || flags.bool("dir")).then(|| ("dir", boolean(true))));
        query.extend(conditions(flags.int("with-index"), flags.bytes("with-value")));
        query.extend(flags.bool("recursive").then(|| ("recursive", boolean(true))));
        let request =
            Request { query, kind: Some(FORM), ..Request::new(Method::DELETE, path(key)) };
        read(self.send_once(&request).await?)
    }

    /// Long-polls for the changes after the index `after`, or for new changes if it is zero. Passes
    /// each change to `handle`, which returns whether to wait for another one.
    pub(super) async fn watch(
        &mut self,
        key: &[u8],
        is_recursive: bool,
        after: u64,
        handle: &dyn Fn(&Response) -> Outcome<bool>,
    ) -> Outcome {
        self.remove_timeout();
        let mut index = if after == 0 { 0 } else { after.wrapping_add(1) };
        loop {
            let query = vec![
                ("recursive", boolean(is_recursive)),
                ("wait", boolean(true)),
                ("waitIndex", index.to_string().into_bytes()),
            ];
            let request = Request { query, ..Request::new(Method::GET, path(key)) };
            let response = self.send(&request).await?;
            // An empty body means that the member ended the wait without a change, so poll again.
            if response.status == 200 && response.body.is_empty() {
                continue;
            }
            let change = read(response)?;
            index = change.node.modified_index + 1;
            if !handle(&change)? {
                return Ok(());
            }
        }
    }
}

/// Decodes a response.
fn read(response: FullResponse) -> Result<Response, Error> {
    let failed = |error| Error::Other(format!("{error}{}", advice(&response.body)));
    let (decoded, index) = keys::read(&response).map_err(failed)?;
    Ok(Response { index, ..decoded })
}
