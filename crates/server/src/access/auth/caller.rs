//! Identifies the caller of a request from its connection and its metadata.

use std::sync::Arc;

use grpc::{BY_GATEWAY, BY_PROXY};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use net::{RemoteAddress, RemoteIdentity};
use process::rejection::{Cause, Fields};

/// The header in which gRPC clients send their token. Gateway clients use `authorization`.
const TOKEN: HeaderName = HeaderName::from_static("token");
const BEARER: &str = "Bearer ";

/// The connection that a call arrived on.
#[derive(Debug, Clone)]
pub(crate) struct CallOrigin(Arc<Connection>);

#[derive(Debug, Clone)]
struct Connection {
    address: RemoteAddress,
    /// The name in the client's certificate, if the server requested a certificate.
    certificate: Option<Arc<str>>,
    /// The call comes from this member's own gateway, so the certificate is the real client's.
    is_own_gateway: bool,
    is_chunked: bool,
    is_local: bool,
}

impl CallOrigin {
    pub(crate) fn new(address: RemoteAddress, identity: Option<&RemoteIdentity>) -> Self {
        let certificate = identity.and_then(|identity| identity.name.clone());
        Self(Arc::new(Connection {
            address,
            certificate,
            is_own_gateway: false,
            is_chunked: false,
            is_local: false,
        }))
    }

    /// A connection of the local socket, whose client can read the data directory.
    pub(crate) fn local() -> Self {
        let unix = Self::new(RemoteAddress::Unix, None);
        Self(Arc::new(Connection { is_local: true, ..Connection::clone(&unix.0) }))
    }

    pub(crate) fn is_local(&self) -> bool {
        self.0.is_local
    }

    /// Returns this origin without its certificate, for a certificate that belongs to a proxy.
    pub(crate) fn without_certificate(&self) -> Self {
        Self(Arc::new(Connection { certificate: None, ..Connection::clone(&self.0) }))
    }

    /// Returns this origin for a call of the gRPC proxy, whose certificate counts as nameless.
    fn by_proxy(self) -> Self {
        if self.0.certificate.as_ref().is_none_or(|name| name.is_empty()) {
            return self;
        }
        Self(Arc::new(Connection { certificate: Some("".into()), ..Connection::clone(&self.0) }))
    }

    /// Returns this origin for a call that this member's gateway makes on the client's behalf.
    pub(crate) fn by_gateway(&self) -> Self {
        // As in etcd, a JSON client without a common name is anonymous, and so is told to log in.
        let certificate = self.0.certificate.clone().filter(|name| !name.is_empty());
        Self(Arc::new(Connection {
            certificate,
            is_own_gateway: true,
            ..Connection::clone(&self.0)
        }))
    }

    /// Returns this origin for a gateway call that is answered over HTTP/1.1.
    pub(crate) fn chunked(&self) -> Self {
        Self(Arc::new(Connection { is_chunked: true, ..Connection::clone(&self.0) }))
    }

    /// Whether each message of a stream is sent as an HTTP chunk, which begins with its length.
    pub(crate) fn is_chunked(&self) -> bool {
        self.0.is_chunked
    }

    pub(crate) fn address(&self) -> &RemoteAddress {
        &self.0.address
    }

    /// Logs that a request of this connection was rejected. `user` is empty if it is unknown.
    pub(crate) fn log(&self, cause: Cause, user: &str, details: impl FnOnce(Fields) -> Fields) {
        let certificate = self.0.certificate.as_deref().filter(|name| !name.is_empty());
        cause.log(self.0.address, (user, certificate), |fields| {
            let fields = fields.optional("user-name", Some(user).filter(|it| !it.is_empty()));
            details(fields.optional("certificate-name", certificate))
        });
    }
}

/// The connection and the credentials of a call.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    origin: CallOrigin,
    token: Option<HeaderValue>,
    is_by_other_gateway: bool,
}

impl Caller {
    pub(crate) fn new(origin: CallOrigin, metadata: &HeaderMap) -> Self {
        let origin = if metadata.contains_key(BY_PROXY) { origin.by_proxy() } else { origin };
        let is_by_other_gateway = !origin.0.is_own_gateway && metadata.contains_key(BY_GATEWAY);
        let token = metadata.get(TOKEN).or_else(|| metadata.get(header::AUTHORIZATION)).cloned();
        Self { origin, token, is_by_other_gateway }
    }

    pub(crate) fn origin(&self) -> &CallOrigin {
        &self.origin
    }

    pub(crate) fn address(&self) -> &RemoteAddress {
        self.origin.address()
    }

    /// The name in the client's certificate, unless the certificate belongs to a gateway.
    pub(crate) fn certificate(&self) -> Option<&Arc<str>> {
        self.origin.0.certificate.as_ref().filter(|_| !self.is_by_other_gateway)
    }

    /// The caller's token. A token that is not valid text is returned as empty, which is invalid.
    pub(crate) fn token(&self) -> Option<&str> {
        let token = self.token.as_ref()?.to_str().unwrap_or_default();
        Some(token.strip_prefix(BEARER).unwrap_or(token))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(is_own_gateway: bool, metadata: &[(HeaderName, &'static str)]) -> Caller {
        let identity = RemoteIdentity { name: Some("ann".into()) };
        let origin = CallOrigin::new(RemoteAddress::Unix, Some(&identity));
        let origin = if is_own_gateway { origin.by_gateway() } else { origin };
        let metadata: HeaderMap = metadata
            .iter()
            .map(|(name, value)| (name.clone(), HeaderValue::from_static(value)))
            .collect();
        Caller::new(origin, &metadata)
    }

    #[test]
    fn tokens_are_found_where_clients_put_them() {
        let token = |metadata: &[_]| caller(false, metadata).token().map(str::to_owned);
        let given = |text: &str| Some(text.to_owned());
        assert_eq!(token(&[]), None);
        assert_eq!(token(&[(TOKEN, "a.1")]), given("a.1"));
        assert_eq!(token(&[(header::AUTHORIZATION, "Bearer a.1")]), given("a.1"));
        assert_eq!(token(&[(header::AUTHORIZATION, "x"), (TOKEN, "a.1")]), given("a.1"));
        assert_eq!(token(&[(TOKEN, "")]), given(""), "an empty token is present but invalid");
    }

    #[test]
    fn the_certificate_of_a_gateway_is_not_its_clients() {
        let accept = [(BY_GATEWAY, "*/*")];
        assert_eq!(caller(false, &[]).certificate().map(|name| &**name), Some("ann"));
        assert_eq!(caller(false, &accept).certificate(), None);
        assert_eq!(caller(false, &[(BY_PROXY, "1")]).certificate().map(|name| &**name), Some(""));
        assert!(
            caller(true, &accept).certificate().is_some(),
            "the own gateway passes on the client's certificate"
        );
    }
}
