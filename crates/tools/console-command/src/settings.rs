//! The settings of the connection to the cluster, from etcdctl's flags and variables.

use std::time::Duration;

use cli::command::Call;
use cli::failure::{Outcome, bad_args};
use diagnosis::text::shell_word;
use rpc::{Credentials, Http2, TlsOptions};

/// How the console reaches the cluster.
pub(crate) struct Settings {
    /// At least one endpoint.
    pub(crate) endpoints: Vec<String>,
    pub(crate) tls: TlsOptions,
    pub(crate) credentials: Option<Credentials>,
    /// The user that the credentials or the certificate name.
    pub(crate) user: Option<String>,
    pub(crate) http2: Http2,
    pub(crate) dial_timeout: Duration,
    pub(crate) command_timeout: Duration,
    pub(crate) request_bytes_max: usize,
    pub(crate) response_bytes_max: usize,
    pub(crate) collector: ctl::Collector,
}

/// The default size limit of a request. It is above etcd's recommended maximum, so that the
/// cluster's own limit decides.
const REQUEST_BYTES_MAX: usize = 16 << 20;

impl Settings {
    pub(crate) fn of(call: &mut Call) -> Outcome<Self> {
        let ctl::Connection {
            mut endpoints,
            tls,
            credentials,
            dial_timeout,
            command_timeout,
            collector,
        } = ctl::Connection::of(call)?;
        let values = &call.values;
        if endpoints.is_empty() {
            endpoints = values.words("endpoints").to_vec();
        }
        if endpoints.is_empty() {
            return Err(bad_args("--endpoints is empty; name at least one member"));
        }
        if command_timeout.is_zero() {
            return Err(bad_args("--command-timeout must be more than 0"));
        }
        tls.dialer(&endpoints).map_err(bad_args)?;
        let credentials = ctl::login_of(credentials, &tls);
        let limit = |name| usize::try_from(values.int(name)).ok().filter(|given| *given > 0);
        let ping_interval = Some(values.duration("keepalive-time")).filter(|it| !it.is_zero());
        Ok(Self {
            user: ctl::user_name(credentials.as_ref(), &tls),
            endpoints,
            tls,
            credentials,
            http2: rpc::http2(ping_interval, values.duration("keepalive-timeout")),
            dial_timeout: if dial_timeout.is_zero() { command_timeout } else { dial_timeout },
            command_timeout,
            collector,
            request_bytes_max: limit("max-request-bytes").unwrap_or(REQUEST_BYTES_MAX),
            response_bytes_max: limit("max-recv-bytes").unwrap_or(explore::RESPONSE_BYTES_MAX),
        })
    }

    /// The start of an etcdctl command that connects in the same way. It has no password or token.
    pub(crate) fn command(&self) -> String {
        let endpoints = self.endpoints.join(",");
        let user = match &self.credentials {
            Some(Credentials::Password { user, .. }) => user.as_str(),
            _ => "",
        };
        let flags = [
            ("endpoints", endpoints.as_str()),
            ("cacert", &self.tls.cacert),
            ("cert", &self.tls.cert),
            ("key", &self.tls.key),
            ("user", user),
        ];
        let mut command = "etcdctl".to_owned();
        for (flag, value) in flags.iter().filter(|(_, value)| !value.is_empty()) {
            command += &format!(" --{flag} {}", shell_word(value));
        }
        if !self.tls.insecure_transport {
            command += " --insecure-transport=false";
        }
        if self.tls.insecure_skip_tls_verify {
            command += " --insecure-skip-tls-verify";
        }
        command
    }
}
