//! Connects a client with TLS, by the same rules for certificates as etcdctl.

use rpc::{Pool, Target, TlsOptions};

use crate::{Client, Error, Result, limits};

/// The PEM files for TLS. They are read again for a new connection if they have changed.
#[derive(Debug, Clone, Default)]
pub struct Tls(TlsOptions);

impl Tls {
    /// Trusts the system's certificate authorities, and presents no certificate.
    pub fn new() -> Tls {
        Tls::default()
    }

    /// Trusts only the authorities in this file, like etcdctl's `--cacert`.
    #[must_use]
    pub fn with_ca(self, path: impl Into<String>) -> Tls {
        Tls(TlsOptions { cacert: path.into(), ..self.0 })
    }

    /// Presents the certificate in the file `cert`, like etcdctl's `--cert` and `--key`.
    #[must_use]
    pub fn with_certificate(self, cert: impl Into<String>, key: impl Into<String>) -> Tls {
        Tls(TlsOptions { cert: cert.into(), key: key.into(), ..self.0 })
    }
}

impl Client {
    /// Like [`Client::new`], with TLS. The endpoints are `host:port` or `https` URLs. The client
    /// connects to them in the background. Needs the feature `tls`.
    pub fn secure(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        tls: &Tls,
    ) -> Result<Client> {
        let target =
            |text: &str| match Target::parse(text, &tls.0, &(std::sync::Arc::new(drop) as _)) {
                Ok(target) if target.is_secure() => Ok(target),
                Ok(_) => {
                    Err(Error::Invalid(format!("endpoint {text:?}: TLS needs the scheme https")))
                }
                Err(error) => Err(Error::Invalid(format!("endpoint {text:?}: {error}"))),
            };
        let targets: Vec<_> =
            endpoints.into_iter().map(|it| target(it.as_ref())).collect::<Result<_>>()?;
        if targets.is_empty() {
            return Err(Error::Invalid("at least one endpoint is required".to_owned()));
        }
        let mut options = rpc::http2(Some(limits::PING_INTERVAL), limits::PING_MAX);
        options.initial_connection_window_size(limits::CONNECTION_WINDOW);
        let pool = Pool::new(targets, &options, limits::CONNECT_MAX, |_, _| ());
        Ok(Client::of(pool.client_with_timeout(limits::CONNECT_MAX)))
    }
}
