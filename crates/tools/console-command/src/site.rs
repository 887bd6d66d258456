//! Checks and routes the browser's requests.
//!
//! ```text
//!  host ─► origin ─► session ─► route ─► body ─► read-only ─► api
//! ```
//!
//! *Invariants.* Without a session, at most [`SESSION_BYTES_MAX`] of a body are read.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use grpc::Body;
use grpc::json::{Failure, failure};
use grpc::method::Info;
use grpc::plain::response;
use http::uri::Authority;
use http::{HeaderMap, Request, Response, StatusCode, header, request};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde_json::{Value, json};
use webapp::{App, read_only};

use crate::api;
use crate::cluster::{Cluster, Identity, Token};
use crate::overview::Overview;
use crate::session::Sessions;

/// The size limit of the request that opens a session.
const SESSION_BYTES_MAX: usize = 1_024;

/// The size limit of JSON, as a multiple of the limit of a request. Base64 alone adds a third.
const JSON_BYTES_PER_BYTE: usize = 2;

/// The time limit for receiving a body.
const BODY_TIME_MAX: Duration = Duration::from_secs(60);

const FOREIGN_HOST: &str = "the console answers only for localhost and loopback addresses; \
    behind nginx, serve HTTPS and remove \"proxy_set_header Host\"";

/// The state of the console's server.
pub(crate) struct Site {
    pub(crate) app: App,
    pub(crate) cluster: Cluster,
    pub(crate) sessions: Mutex<Sessions>,
    overview: Overview,
}

impl Site {
    pub(crate) fn new(app: App, cluster: Cluster) -> Self {
        Self { app, cluster, sessions: Mutex::default(), overview: Overview::default() }
    }

    pub(crate) async fn serve(&self, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        webapp::secure(self.route(&head, body).await.unwrap_or_else(|cause| failure(&cause)))
    }

    async fn route(
        &self,
        head: &request::Parts,
        body: Incoming,
    ) -> Result<Response<Body>, Failure> {
        if !head.headers.get(header::HOST).is_some_and(|host| is_loopback(host.as_bytes())) {
            return Ok(response::error(StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST));
        }
        let name = webapp::name_of(head.uri.path());
        if let Some(response) = self.app.answer(head, name).await {
            return Ok(response);
        }
        if name == "session" {
            return self.open_session(&read(body, SESSION_BYTES_MAX).await?);
        }
        let token = head.headers.get(webapp::SESSION);
        if !token.is_some_and(|token| self.sessions.lock().is_open(token.as_bytes())) {
            return Ok(no_session("this browser has no session"));
        }
        let method = Info::of_route(&format!("/{name}")).ok_or(Failure::NOT_FOUND)?;
        let bytes_max = self.cluster.settings().request_bytes_max;
        let text = read(body, bytes_max.saturating_mul(JSON_BYTES_PER_BYTE)).await?;
        let text = if text.trim_ascii().is_empty() { &b"{}"[..] } else { &text };
        let request = proto::json::check_syntax(text)
            .and_then(|()| proto::json::decode(method.request, text))
            .map_err(|error| Failure::invalid(error.to_string()))?;
        if self.app.is_read_only {
            read_only::check(method, &request)?;
        }
        let cluster = self.cluster.with_identity(identity(&head.headers)?);
        api::call(cluster, &self.overview, method, request.into()).await
    }

    fn open_session(&self, body: &[u8]) -> Result<Response<Body>, Failure> {
        let request: Value = serde_json::from_slice(body).unwrap_or_default();
        let secret = request["secret"].as_str().unwrap_or_default();
        let opened = self.sessions.lock().open(secret.as_bytes());
        let no_random = |_| Failure::constant(13, "the system provides no random bytes");
        let Some(token) = opened.map_err(no_random)? else {
            return Ok(no_session("this link was already used, or is not the latest one"));
        };
        let settings = self.cluster.settings();
        let (endpoints, command) = (&settings.connection.endpoints, settings.command());
        let session = json!({ "token": token, "endpoints": endpoints, "command": command });
        Ok(response::json(StatusCode::OK, session.to_string()))
    }
}

/// The field `session` tells the page that a new link is needed, and not a login to the cluster.
fn no_session(cause: &str) -> Response<Body> {
    let message = format!("{cause}; press Enter in the terminal of quorate console for a new link");
    let error = json!({ "code": 16, "message": message, "session": true });
    response::json(StatusCode::UNAUTHORIZED, error.to_string())
}

/// Whether a Host header names this machine. A page that rebinds its own DNS name to a loopback
/// address still sends that name. Any port is accepted, because a tunnel may change it.
fn is_loopback(host: &[u8]) -> bool {
    let Ok(authority) = Authority::try_from(host) else { return false };
    let address = authority.host().trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    let is_local = authority.host().eq_ignore_ascii_case("localhost");
    !host.contains(&b'@') && (is_local || address.is_ok_and(|address| address.is_loopback()))
}

fn identity(headers: &HeaderMap) -> Result<Identity, Failure> {
    // Basic credentials are meant for a proxy in front of the console.
    let value =
        headers.get(header::AUTHORIZATION).filter(|it| !it.as_bytes().starts_with(b"Basic "));
    let Some(value) = value else { return Ok(Identity::Flags) };
    let token = value.to_str().ok().map(|text| text.strip_prefix("Bearer ").unwrap_or(text));
    let token = token.and_then(|token| token.parse::<Token>().ok());
    token.map(Identity::Browser).ok_or(Failure::constant(16, rpc::status::OUTDATED_TOKEN[0]))
}

async fn read(body: Incoming, bytes_max: usize) -> Result<Bytes, Failure> {
    match tokio::time::timeout(BODY_TIME_MAX, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(Failure::exhausted(format!("the request is larger than {bytes_max} bytes")))
        }
        Ok(Err(_)) => Err(Failure::GONE),
        Err(_) => Err(Failure::REQUEST_TIMEOUT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_hosts_are_served() {
        for host in ["127.0.0.1:80", "127.0.0.2", "localhost:9", "LOCALHOST", "[::1]:8080"] {
            assert!(is_loopback(host.as_bytes()), "{host}");
        }
        for host in ["", "a.example", "127.0.0.1.example", "localhost.a", "0.0.0.0", "a@localhost"]
        {
            assert!(!is_loopback(host.as_bytes()), "{host}");
        }
    }
}
