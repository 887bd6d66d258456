//! The settings of the connection to the cluster, from etcdctl's flags and variables.

use cli::command::Call;
use cli::failure::{Outcome, bad_args};
use ctl::Connection;
use diagnosis::text::shell_word;
use rpc::{Credentials, Http2};

/// How the console reaches the cluster.
pub(crate) struct Settings {
    /// It has at least one endpoint, and no timeout of zero.
    pub(crate) connection: Connection,
    /// The user that the credentials or the certificate name.
    pub(crate) user: Option<String>,
    pub(crate) http2: Http2,
    pub(crate) request_bytes_max: usize,
    pub(crate) response_bytes_max: usize,
}

/// The default size limit of a request. It is above etcd's recommended maximum, so that the
/// cluster's own limit decides.
const REQUEST_BYTES_MAX: usize = 16 << 20;

impl Settings {
    pub(crate) fn of(call: &mut Call) -> Outcome<Self> {
        let mut connection = Connection::of(call)?;
        let values = &call.values;
        if connection.endpoints.is_empty() {
            connection.endpoints = values.words("endpoints").to_vec();
        }
        if connection.endpoints.is_empty() {
            return Err(bad_args("--endpoints is empty; name at least one member"));
        }
        if connection.command_timeout.is_zero() {
            return Err(bad_args("--command-timeout must be more than 0"));
        }
        if connection.dial_timeout.is_zero() {
            connection.dial_timeout = connection.command_timeout;
        }
        connection.tls.dialer(&connection.endpoints).map_err(bad_args)?;
        connection.credentials = ctl::login_of(connection.credentials, &connection.tls);
        let limit = |name| usize::try_from(values.int(name)).ok().filter(|given| *given > 0);
        let ping_interval = Some(values.duration("keepalive-time")).filter(|it| !it.is_zero());
        Ok(Self {
            user: ctl::user_name(connection.credentials.as_ref(), &connection.tls),
            connection,
            http2: rpc::http2(ping_interval, values.duration("keepalive-timeout")),
            request_bytes_max: limit("max-request-bytes").unwrap_or(REQUEST_BYTES_MAX),
            response_bytes_max: limit("max-recv-bytes").unwrap_or(explore::RESPONSE_BYTES_MAX),
        })
    }

    /// The start of an etcdctl command that connects in the same way. It has no password or token.
    pub(crate) fn command(&self) -> String {
        let Connection { endpoints, tls, credentials, .. } = &self.connection;
        let endpoints = endpoints.join(",");
        let user = match credentials {
            Some(Credentials::Password { user, .. }) => user.as_str(),
            _ => "",
        };
        let flags = [
            ("endpoints", endpoints.as_str()),
            ("cacert", &tls.cacert),
            ("cert", &tls.cert),
            ("key", &tls.key),
            ("user", user),
        ];
        let mut command = "etcdctl".to_owned();
        for (flag, value) in flags.iter().filter(|(_, value)| !value.is_empty()) {
            command += &format!(" --{flag} {}", shell_word(value));
        }
        if !tls.insecure_transport {
            command += " --insecure-transport=false";
        }
        if tls.insecure_skip_tls_verify {
            command += " --insecure-skip-tls-verify";
        }
        command
    }
}
