//! Serves the web console below `/console/`, with `--enable-console`.
//!
//! *Invariants.*
//! 1. The console's API is the JSON gateway, so its requests take the same pipeline as all others.
//! 2. No response has CORS headers, whatever `--cors` allows for the other paths.
//!
//! *Absent.* Websockets, because their messages would bypass the check of a read-only console.

use grpc::json::{Failure, failure};
use grpc::method::Info;
use grpc::plain::header_items;
use grpc::{Body, Source};
use http::{HeaderMap, Request, Response, StatusCode, header, request};
use webapp::{App, read_only};

use crate::access::auth::CallOrigin;
use crate::access::rejections;
use crate::protocols::gateway::{self, Sockets, Target};
use crate::requests::pipeline::Pipeline;

const NO_SESSION: Failure =
    Failure::constant(7, "the console's API needs the header X-Console-Session");

/// Whether `path` belongs to the console.
pub(super) fn serves(path: &str) -> bool {
    path == "/console" || path.starts_with("/console/")
}

/// Whether a browser has opened an unknown path, as it does behind a proxy with a wrong setting.
pub(super) fn is_missed(request: &HeaderMap, status: StatusCode) -> bool {
    status == StatusCode::NOT_FOUND
        && header_items(request, header::ACCEPT).any(|kind| kind == "text/html")
}

/// Serves a request for which [`serves`] is true.
pub(super) async fn serve(
    pipeline: &Pipeline,
    app: App,
    origin: &CallOrigin,
    request: Request<Source>,
) -> Response<Body> {
    let (mut head, mut body) = request.into_parts();
    let response = match admit(pipeline, app, origin, &head, &mut body).await {
        Ok(path) => {
            head.extensions.remove::<Sockets>();
            let request = Request::from_parts(head, body);
            gateway::serve(pipeline, Target::Path(path), origin, request).await
        }
        Err(response) => {
            body.drain().await;
            *response
        }
    };
    webapp::secure(response)
}

/// Runs the console's own checks. Returns the path for the gateway, or the console's own response.
async fn admit(
    pipeline: &Pipeline,
    app: App,
    origin: &CallOrigin,
    head: &request::Parts,
    body: &mut Source,
) -> Result<String, Box<Response<Body>>> {
    let answered = |response| Err(Box::new(response));
    let name = webapp::name_of(head.uri.path().strip_prefix("/console").unwrap_or_default());
    if let Some(response) = app.answer(head, name).await {
        return answered(response);
    }
    if !head.headers.contains_key(webapp::SESSION) {
        return answered(failure(&NO_SESSION));
    }
    let path = format!("/{name}");
    if app.is_read_only
        && let Err(refusal) = check_read_only(pipeline, origin, &path, body).await
    {
        return answered(failure(&refusal));
    }
    Ok(path)
}

/// Refuses a request that may write. A body that was read is replaced by the checked value.
async fn check_read_only(
    pipeline: &Pipeline,
    origin: &CallOrigin,
    path: &str,
    body: &mut Source,
) -> Result<(), Failure> {
    let method = Info::of_route(path).ok_or(Failure::NOT_FOUND)?;
    let mut request = Vec::new();
    if read_only::depends_on_request(method) {
        let value = gateway::read_value(body, pipeline, origin, method)
            .await?
            .unwrap_or_else(|| "{}".into());
        request = proto::json::decode(method.request, &value)
            .map_err(|error| Failure::invalid(error.to_string()))?;
        *body = Source::Unary(value);
    }
    read_only::check(method, &request).inspect_err(|_| {
        origin.log(rejections::READ_ONLY_CONSOLE, "", |fields| fields.text("method", method.path));
    })
}
