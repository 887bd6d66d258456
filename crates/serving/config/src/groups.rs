//! Settings that belong together: TLS, automatic joining, discovery and the HTTP proxy.

use std::time::Duration;

/// Declares the type of a field of `Config` that holds several flags, with the flags' defaults.
macro_rules! group {
    ($field:ident: $(#[$meta:meta])* pub struct $name:ident {
        $($(#[$doc:meta])* pub $key:ident: $type:ty,)*
    }) => {
        $(#[$meta])*
        pub struct $name {
            $($(#[$doc])* pub $key: $type,)*
        }

        impl $name {
            pub(crate) fn unset() -> Self {
                Self { $($key: <$type>::default(),)* }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                $crate::flags::DEFAULT.$field.clone()
            }
        }
    };
}
pub(crate) use group;

/// The TLS settings of the client ports or of the peer ports. A path that is not set is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "fields are named as their flags")]
pub struct Tls {
    pub cert_file: String,
    pub key_file: String,
    /// The certificate that this member presents when it opens a connection.
    pub client_cert_file: String,
    pub client_key_file: String,
    pub client_cert_auth: bool,
    pub trusted_ca_file: String,
    pub crl_file: String,
    pub allowed_cns: Vec<String>,
    pub allowed_hostnames: Vec<String>,
    pub allowed_uris: Vec<String>,
    pub auto_tls: bool,
    pub skip_client_san_verification: bool,
}

/// The field of a client's certificate that names its user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CertificateUser {
    /// The common name, as in etcd.
    #[default]
    CommonName,
    /// The only URI among the alternative names.
    Uri,
}

impl CertificateUser {
    /// The value of `--client-cert-user`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::CommonName => "common-name",
            Self::Uri => "uri",
        }
    }
}

group! {
    auto_join:
    /// The settings of `--auto-join`.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct AutoJoin {
        /// Whether a member without data founds or joins its cluster by itself.
        pub is_enabled: bool,
        /// The user to log in as if the cluster has authentication enabled.
        pub user: String,
        /// The user's password, unless `password_file` is set.
        pub password: String,
        /// The file with the user's password.
        pub password_file: String,
    }
}

group! {
    discovery:
    /// The settings for connecting to a v3 discovery service.
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[expect(missing_docs, reason = "fields are named as their flags")]
    pub struct Discovery {
        pub token: String,
        pub endpoints: Vec<String>,
        pub dial_timeout: Duration,
        pub request_timeout: Duration,
        pub keepalive_time: Duration,
        pub keepalive_timeout: Duration,
        pub insecure_transport: bool,
        pub insecure_skip_tls_verify: bool,
        pub cert: String,
        pub key: String,
        pub cacert: String,
        pub user: String,
        pub password: String,
    }
}

/// Whether this process is an HTTP proxy instead of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProxyMode {
    /// The process is a member.
    #[default]
    Off,
    /// The process is a proxy that forwards all requests.
    On,
    /// The process is a proxy that rejects requests that could change data.
    ReadOnly,
}

impl ProxyMode {
    /// The value of `--proxy`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::On => "on",
            Self::ReadOnly => "readonly",
        }
    }
}

group! {
    proxy:
    /// The settings of the HTTP proxy. Times are in milliseconds; a timeout of 0 means no timeout.
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[expect(missing_docs, reason = "fields are named as their flags")]
    pub struct Proxy {
        pub mode: ProxyMode,
        pub failure_wait_ms: u64,
        pub refresh_interval_ms: u64,
        pub dial_timeout_ms: u64,
        pub write_timeout_ms: u64,
        pub read_timeout_ms: u64,
    }
}
