//! The flags for the connection to the destination.

use cli::command::Call;
use cli::failure::{Outcome, bad_args};

use crate::global::{self, Credentials};
use rpc::TlsOptions;

/// Reads the flags, and the files that they name.
pub(super) fn read(call: &Call, endpoint: &str) -> Outcome<(Option<Credentials>, TlsOptions)> {
    let values = &call.values;
    let (user, password) = (values.text("dest-user"), values.text("dest-password"));
    let credentials = global::login(user, password, "Destination Password: ")?;
    global::warn_of_skipped_blocks(values, ["dest-cert", "dest-key", "dest-cacert"]);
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
        return Err(bad_args(reason));
    }
    // Broken files are reported before anything is sent to the source.
    tls.dialer(&[endpoint.to_owned()]).map_err(bad_args)?;
    Ok((credentials, tls))
}
