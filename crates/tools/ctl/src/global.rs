//! The global flags, which every command accepts, and the `ETCDCTL_*` variables that set them.
//!
//! *Invariants.* Setting a flag both on the command line and in the environment is an error, so
//! that neither silently overrides the other.
//!
//! *Contract.* `etcdctl/ctlv3/ctl.go`, `command/global.go` and `pkg/flags/flag.go` of etcd
//! v3.7.

use std::time::Duration;

use cli::command::Call;
use cli::failure::{self, Failure, Outcome};
use cli::flag::{Flag, Kind};
use cli::output::report;
use cli::{discover, password};

use super::client::Client;
use super::identity;
use super::print::{Format, Printer};
pub(crate) use rpc::Credentials;
use rpc::TlsOptions;

/// The global flags, sorted by name.
pub(crate) static FLAGS: [Flag; 21] = [
    Flag::text("auth-jwt-token", "", "Authenticate with this JSON Web Token instead of --user"),
    Flag::text("cacert", "", "Trust servers whose certificate is signed by a CA in this file"),
    Flag::text("cert", "", "File with the TLS client certificate"),
    Flag::duration(
        "command-timeout",
        "5s",
        "Time limit of a command that does not wait for events",
    ),
    Flag::bool("debug", "Print the value of every global flag to stderr"),
    Flag::duration("dial-timeout", "2s", "Time limit for connecting and logging in"),
    Flag::text("discovery-srv", "", "Find the endpoints in the SRV records of this domain")
        .short('d'),
    Flag::text("discovery-srv-name", "", "Suffix of the service name for --discovery-srv"),
    Flag::new("endpoints", Kind::Words, "127.0.0.1:2379", "Client addresses of the members"),
    Flag::bool("hex", "Print keys and values in hexadecimal"),
    Flag::bool("insecure-discovery", "Also use endpoints without TLS that --discovery-srv finds")
        .or("true"),
    Flag::bool(
        "insecure-skip-tls-verify",
        "Accept any server certificate; this is unsafe outside of tests",
    ),
    Flag::new(
        "insecure-transport",
        Kind::Bool,
        "true",
        "Connect without TLS unless the endpoint or a certificate flag asks for it",
    ),
    Flag::duration("keepalive-time", "2s", "Interval between pings; at least 10s is used"),
    Flag::duration(
        "keepalive-timeout",
        "6s",
        "Close a connection if a ping gets no answer within this time",
    ),
    Flag::text("key", "", "File with the private key for --cert"),
    Flag::int("max-recv-bytes", "Largest response to accept, in bytes; 0 means 2 GiB"),
    Flag::int("max-request-bytes", "Largest request to send, in bytes; 0 means 2 MiB"),
    Flag::text("password", "", "Password of --user; all of --user is then the name"),
    Flag::text("user", "", "Log in as NAME:PASSWORD, or as NAME with a password prompt"),
    Flag::text("write-out", "simple", "Output format: simple, json, fields, table or protobuf")
        .short('w')
        .one_of(&cli::output::FORMATS),
];

/// The environment variables that `watch` reads itself.
const WATCH_VARIABLES: [&str; 2] = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// The connection settings, taken from the global flags.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<String>,
    /// Further URLs at which members serve `/metrics`.
    pub(crate) metrics_endpoints: Vec<String>,
    pub(crate) dial_timeout: Duration,
    pub(crate) command_timeout: Duration,
    pub(crate) keepalive_time: Duration,
    pub(crate) keepalive_timeout: Duration,
    /// The limit on a request's size; `None` selects the default.
    pub(crate) send_bytes_max: Option<usize>,
    pub(crate) receive_bytes_max: Option<usize>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: TlsOptions,
    /// Whether the settings come from the `--dest-` flags of `make-mirror`, which hints then name.
    pub(crate) is_destination: bool,
}

/// Applies the environment, validates the global flags and returns the connection settings.
pub(crate) fn settings(call: &mut Call) -> Outcome<Settings> {
    settings_with(call, credentials)
}

/// Like [`settings`], for a command that has its own source of credentials.
pub(crate) fn settings_with(
    call: &mut Call,
    credentials: impl FnOnce(&Call) -> Outcome<Option<Credentials>>,
) -> Outcome<Settings> {
    take_environment(call)?;
    if call.values.bool("debug") {
        for (variable, value) in debug_variables(call) {
            report(format!("{variable}={}", without_secret(&variable, &value)));
        }
    }
    let endpoints = endpoints(call)?;
    let tls = tls(call)?;
    let credentials = credentials(call)?;
    let values = &call.values;
    Format::of(values)?;
    let limit = |name| usize::try_from(values.int(name)).ok().filter(|given| *given > 0);
    Ok(Settings {
        endpoints,
        metrics_endpoints: Vec::new(),
        dial_timeout: values.duration("dial-timeout"),
        command_timeout: values.duration("command-timeout"),
        keepalive_time: values.duration("keepalive-time"),
        keepalive_timeout: values.duration("keepalive-timeout"),
        send_bytes_max: limit("max-request-bytes"),
        receive_bytes_max: limit("max-recv-bytes"),
        credentials,
        tls,
        is_destination: false,
    })
}

/// Connects for a command that must finish within `--command-timeout`.
pub(crate) async fn connect(call: &mut Call) -> Outcome<Client> {
    Client::connect(&settings(call)?).await
}

/// Connects within `--command-timeout`, for a command that then waits for the member's response.
pub(crate) async fn connect_unbounded(call: &mut Call) -> Outcome<Client> {
    reach(&settings(call)?).await
}

/// Like [`connect_unbounded`], for a command that has already read its settings.
pub(crate) async fn reach(settings: &Settings) -> Outcome<Client> {
    let client = Client::connect_unbounded(settings).await?;
    client.await_connection(settings.command_timeout).await?;
    Ok(client)
}

fn is_watch(call: &Call) -> bool {
    call.command.name == "watch"
}

/// The variable name and the current value of every inherited flag, for `--debug`.
fn debug_variables(call: &Call) -> Vec<(String, String)> {
    let show = |flag: &&Flag| (variable(flag.name), call.values.show(flag.name));
    let mut shown: Vec<_> = call.inherited.iter().map(show).collect();
    if is_watch(call) {
        shown.extend(WATCH_VARIABLES.map(|name| (name.to_owned(), String::new())));
    }
    shown.sort();
    shown
}

/// The endpoints from SRV records, or `--endpoints` if there are no such records.
fn endpoints(call: &Call) -> Outcome<Vec<String>> {
    let values = &call.values;
    let (domain, name) = (values.text("discovery-srv"), values.text("discovery-srv-name"));
    let found = discover::endpoints(domain, name, values.bool("insecure-discovery"))?;
    let given = values.words("endpoints").iter().map(|endpoint| endpoint.trim().to_owned());
    Ok(if found.is_empty() { given.collect() } else { found })
}

fn tls(call: &Call) -> Outcome<TlsOptions> {
    let values = &call.values;
    for name in ["cert", "key", "cacert"] {
        if values.changed(name) && values.text(name).is_empty() {
            let reason = format!("empty string is passed to --{name} option");
            return Err(Failure::new(failure::BAD_ARGS, reason));
        }
    }
    // With secure discovery, servers must belong to the discovery domain.
    let is_insecure = values.bool("insecure-discovery");
    let server_name = if is_insecure { "" } else { values.text("discovery-srv") };
    warn_of_skipped_blocks(values, ["cert", "key", "cacert"]);
    Ok(TlsOptions {
        cert: values.text("cert").to_owned(),
        key: values.text("key").to_owned(),
        cacert: values.text("cacert").to_owned(),
        server_name: server_name.to_owned(),
        insecure_transport: values.bool("insecure-transport"),
        insecure_skip_tls_verify: values.bool("insecure-skip-tls-verify"),
    })
}

/// Warns of the blocks that are skipped in the PEM files of these flags.
pub(crate) fn warn_of_skipped_blocks(values: &cli::flag::Values, flags: [&str; 3]) {
    for path in flags.map(|flag| values.text(flag)) {
        if let Some(skipped) = net::tls::pem::first_skipped(path) {
            report(format!("Warning: {path}: {skipped}"));
        }
    }
}

/// The printer that `--write-out` and `--hex` select.
pub(crate) fn printer(call: &Call) -> Printer {
    let format = Format::of(&call.values).unwrap_or(Format::Simple);
    Printer { format, hex: call.values.bool("hex"), value_only: false }
}

/// Sets flags that are missing from the command line from their `ETCDCTL_*` variables.
pub(super) fn take_environment(call: &mut Call) -> Outcome {
    let (mut used, mut shadowed) = (Vec::new(), Vec::new());
    // The variable may be set for other commands, but the flag is meant for this one.
    let has_password_flag = !call.values.text("password").is_empty();
    for flag in &call.inherited {
        let variable = variable(flag.name);
        if call.values.changed(flag.name) {
            shadowed.push(variable);
        } else if let Ok(value) = std::env::var(&variable)
            && !value.is_empty()
        {
            call.values.set(flag.name, &value).map_err(|reason| {
                failure::bad_args(format!("invalid {variable}: {reason}; correct or unset it"))
            })?;
            used.push(variable);
        }
    }
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        let is_watched = is_watch(call) && WATCH_VARIABLES.contains(&&*name);
        if used.iter().any(|used| *used == name) || is_watched {
            continue;
        }
        if shadowed.iter().any(|shadowed| *shadowed == name) {
            let text = log_line(
                "fatal",
                "conflicting environment variable is shadowed by corresponding command-line \
                 flag (either unset environment variable or disable flag))",
                &[("environment-variable", &name)],
            );
            return Err(Failure { code: failure::ERROR, text });
        }
        if name.starts_with("ETCDCTL_") {
            // The value may be the password of a wrapper script.
            let setting = format!("{name}={}", if value.is_empty() { "" } else { HIDDEN });
            log("warn", "unrecognized environment variable", &[("environment-variable", &setting)]);
        }
    }
    if has_password_flag && call.values.text("user").is_empty() {
        return Err(failure::bad_args("--password has no effect without --user; add that flag"));
    }
    Ok(())
}

pub(crate) fn credentials(call: &Call) -> Outcome<Option<Credentials>> {
    let token = call.values.text("auth-jwt-token");
    let (user, password) = (call.values.text("user"), call.values.text("password"));
    if token.is_empty() {
        return login(user, password, "Password: ");
    }
    let (name, _) = split_user(user, password);
    match identity::token_user(token) {
        Some(owner) if !name.is_empty() && owner != name => Err(failure::bad_args(format!(
            "--user names {name:?}, but --auth-jwt-token belongs to {owner:?}; give only one"
        ))),
        _ => Ok(Some(Credentials::Token(token.to_owned()))),
    }
}

/// The name and the password that `--user` and `--password` give, if they give a password.
pub(crate) fn split_user<'a>(user: &'a str, password: &'a str) -> (&'a str, Option<&'a str>) {
    match (password.is_empty(), user.split_once(':')) {
        (false, _) => (user, Some(password)),
        (true, Some((user, password))) => (user, Some(password)),
        (true, None) => (user, None),
    }
}

/// The login for `user`, if one is given. Without `password`, the password follows a colon in
/// `user`, or is read after `prompt`.
pub(crate) fn login(user: &str, password: &str, prompt: &str) -> Outcome<Option<Credentials>> {
    if user.is_empty() {
        return Ok(None);
    }
    let (user, given) = split_user(user, password);
    let (password, literal) = match given {
        Some(password) => (password.to_owned(), None),
        None => password::prompt_for_login(prompt)?,
    };
    Ok(Some(Credentials::Password { user: user.to_owned(), password, literal }))
}

/// The environment variable of a flag: `dial-timeout` becomes `ETCDCTL_DIAL_TIMEOUT`.
pub(crate) fn variable(flag: &str) -> String {
    format!("ETCDCTL_{}", flag.replace('-', "_").to_ascii_uppercase())
}

/// The placeholder that is printed instead of a secret.
const HIDDEN: &str = "***";
/// A variable is secret if its name contains one of these words.
const SECRETS: [&str; 3] = ["PASSWORD", "SECRET", "TOKEN"];

/// The value of a variable with secrets masked, including the password in `user:password`.
fn without_secret(variable: &str, value: &str) -> String {
    if value.is_empty() {
        return String::new();
    }
    if SECRETS.iter().any(|mark| variable.contains(mark)) {
        return HIDDEN.to_owned();
    }
    match value.split_once(':') {
        Some((user, _)) if variable.ends_with("USER") => format!("{user}:{HIDDEN}"),
        _ => value.to_owned(),
    }
}

/// Writes a JSON log line to stderr.
#[track_caller]
pub(crate) fn log(level: &str, message: &str, fields: &[(&str, &str)]) {
    report(log_line(level, message, fields).trim_end());
}

/// Formats a JSON log line in the format of etcd's tools. `level` is `info`, `warn` or `fatal`.
#[track_caller]
pub(crate) fn log_line(level: &str, message: &str, fields: &[(&str, &str)]) -> String {
    let line = match level {
        "info" => logging::info(message),
        "fatal" => logging::fatal(message),
        _ => logging::warn(message),
    };
    let entry = fields.iter().fold(line, |line, (name, value)| line.field(name, value)).finish();
    entry.map_or(String::new(), |entry| String::from_utf8_lossy(&entry.bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        for (variable, value, shown) in [
            ("ETCDCTL_PASSWORD", "pw", "***"),
            ("ETCDCTL_PASSWORD", "", ""),
            ("ETCDCTL_DEST_PASSWORD", "pw", "***"),
            ("ETCDCTL_AUTH_JWT_TOKEN", "ey.J", "***"),
            ("ETCDCTL_USER", "root:p:w", "root:***"),
            ("ETCDCTL_DEST_USER", "root:pw", "root:***"),
            ("ETCDCTL_USER", "root", "root"),
            ("ETCDCTL_ENDPOINTS", "[http://a:1]", "[http://a:1]"),
        ] {
            assert_eq!(without_secret(variable, value), shown, "{variable}={value}");
        }
    }
}
