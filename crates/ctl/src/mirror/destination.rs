//! The flags for the connection to the destination.

use cli::command::Call;
use cli::failure::{self, Failure, Outcome};
use cli::password;

use crate::global::{Credentials, Settings};
use rpc::TlsOptions;

/// How the destination is reached.
pub(super) struct Destination {
    endpoint: String,
    credentials: Option<Credentials>,
    tls: TlsOptions,
}

/// Reads the flags, and the files that they name.
pub(super) fn read(call: &Call, endpoint: String) -> Outcome<Destination> {
    let values = &call.values;
    let (user, password) = (values.text("dest-user"), values.text("dest-password"));
    let credentials = match (user.is_empty(), password.is_empty(), user.split_once(':')) {
        (true, ..) => None,
        (false, false, _) => Some((user, password.to_owned())),
        (false, true, Some((user, password))) => Some((user, password.to_owned())),
        (false, true, None) => Some((user, password::prompt("Destination Password: ")?)),
    };
    let credentials = credentials
        .map(|(user, password)| Credentials::Password { user: user.to_owned(), password });
    let tls = TlsOptions {
        cert: values.text("dest-cert").to_owned(),
        key: values.text("dest-key").to_owned(),
        cacert: values.text("dest-cacert").to_owned(),
        server_name: String::new(),
        insecure_transport: values.bool("dest-insecure-transport"),
        insecure_skip_tls_verify: false,
    };
    if tls.cert.is_empty() != tls.key.is_empty() {
        let (key, cert) = (&tls.key, &tls.cert);
        let reason = format!("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]");
        return Err(Failure::new(failure::BAD_ARGS, reason));
    }
    // Broken files are reported before anything is sent to the source.
    tls.dialer(std::slice::from_ref(&endpoint))
        .map_err(|error| Failure::new(failure::BAD_ARGS, error))?;
    Ok(Destination { endpoint, credentials, tls })
}

impl Destination {
    /// The source's settings with the destination's endpoint, credentials and TLS options.
    pub(super) fn settings(self, source: &Settings) -> Settings {
        Settings {
            endpoints: vec![self.endpoint],
            credentials: self.credentials,
            tls: self.tls,
            is_destination: true,
            ..source.clone()
        }
    }
}
