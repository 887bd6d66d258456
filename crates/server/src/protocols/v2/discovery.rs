//! Serves `/new?size=N`, which creates a discovery token as the public discovery service did.
//!
//! Members then read and write ordinary v2 keys under that token.

use grpc::Body;
use grpc::method::Method as Rpc;
use grpc::plain::response as plain;
use http::{Response, StatusCode, header};
use proto::etcdserverpb::Request as Change;

use super::access::Permission;
use super::form::Form;
use super::keys::change;
use super::response::Failure;
use super::{Call, Demand, refuse_method};
use crate::state::core::random;

/// The path that creates discovery tokens.
pub(super) const NEW: &str = "/new";

/// The v2 directory that holds the discovery tokens.
const DIRECTORY: &str = "/discovery";

/// The default and the maximum cluster size.
const SIZE_DEFAULT: u64 = 3;
const SIZE_MAX: u64 = 99;

/// Creates a token, and responds with the URL for `--discovery`.
pub(super) async fn create(call: &mut Call<'_>) -> Response<Body> {
    if let Some(refusal) = refuse_method(call, "GET,PUT,POST") {
        return refusal;
    }
    let form = Form::read(&mut call.request).await.unwrap_or_default();
    let size = match form.first("size") {
        None | Some([]) => Some(SIZE_DEFAULT),
        Some(text) => std::str::from_utf8(text).ok().and_then(|text| text.trim().parse().ok()),
    };
    let Some(size) = size.filter(|size| (1..=SIZE_MAX).contains(size)) else {
        let text = format!("size must be a number from 1 to {SIZE_MAX}");
        return plain::error(StatusCode::BAD_REQUEST, &text);
    };
    let token: String = random::<16>().iter().map(|byte| format!("{byte:02x}")).collect();
    let token = format!("{DIRECTORY}/{token}");
    match write(call, &token, size).await {
        Ok(()) => plain::with_type(plain::PLAIN, format!("{}/v2/keys{token}", address(call))),
        Err(failure) => failure.into_response(call.pipeline.cluster_id()),
    }
}

async fn write(call: &mut Call<'_>, token: &str, size: u64) -> Result<(), Failure> {
    let permission =
        Permission::Key { key: token.to_owned().into(), is_write: true, is_recursive: false };
    let demand = Demand { permission, ..Demand::open(Rpc::Put) };
    let permit = call.admit(&demand).await?;
    let request = Change {
        method: Some("PUT".to_owned()),
        path: Some(format!("/1{token}/_config/size").into()),
        val: Some(size.to_string().into()),
        prev_exist: Some(false),
        time: Some(call.pipeline.unix_ns()),
        ..Change::default()
    };
    permit.act(&demand, |api| change(api, request)).await.map(drop)
}

/// The scheme and the host through which the client reached this member.
fn address(call: &Call<'_>) -> String {
    let is_tls = call.request.extensions().get::<net::RemoteIdentity>().is_some();
    let host = call.request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or(call.request.uri().authority().map(|authority| authority.as_str()));
    format!("{}://{}", if is_tls { "https" } else { "http" }, host.unwrap_or("localhost"))
}
