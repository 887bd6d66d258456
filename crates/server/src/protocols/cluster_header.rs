//! The HTTP header that names the cluster.

use base::ClusterId;
use grpc::Body;
use http::{HeaderName, HeaderValue, Response};

pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

/// Adds the cluster ID header to a response.
pub(crate) fn with_cluster_id(cluster: ClusterId, mut response: Response<Body>) -> Response<Body> {
    // A hexadecimal ID is always a valid header value.
    if let Ok(id) = HeaderValue::from_str(&cluster.to_string()) {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    response
}
