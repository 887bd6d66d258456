//! `make-mirror`: keeps the keys of another cluster equal to those under a prefix of this one.
//!
//! ```text
//!                            +-- history is gone --+
//!                            v                     |
//!  connect -> check IDs  -> copy: compare both -> follow: replay changes, a revision at a time
//!     ^                                                |
//!     +------------ pause, growing <- a side is unavailable
//! ```
//!
//! *Invariants.* After the copy, every change of the source reaches the destination in order. A
//! write with an unknown outcome is repeated. A copy removes keys only with `--prune`, and only in
//! the range that belongs to the mirror; see [`Map::owns_destination`]. Without `--prune`,
//! the mirror fails rather than continue with keys whose deletion it may have missed.
//!
//! *Absent.* Leases: a mirrored key has no lease, as with etcdctl.
//!
//! *Contract.* `command/make_mirror_command.go` and `client/v3/mirror/syncer.go` of etcd v3.7;
//! docs/tasks/mirror.md lists the failures after which this command continues and etcdctl exits.

mod apply;
mod copy;
mod identity;
mod map;

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use base::go;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::{Flag, Kind};
use proto::Rejected;
use rpc::{TlsOptions, Watch};
use tonic::Code;

use super::client::{Client, RequestError};
use super::global::{self, Credentials, Settings};
use super::hint;
use super::print::print;
use identity::Seen;
use map::Map;

/// How often the number of changes is printed.
const COUNT_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a failure doubles up to `PAUSE_MAX` while the mirror makes no progress.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A request that takes longer counts as failed, and is logged and repeated. Repeating a request
/// that was applied after all does no harm.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) static MAKE_MIRROR: Command = Command {
    name: "make-mirror",
    usage: "[options] <destination>",
    short: "Copy keys to another cluster, and keep them up to date",
    example: "# Mirror the keys under /app/ until interrupted\n\
              {tool} make-mirror --prefix /app/ backup.example.com:2379\n\
              # Use another prefix, and remove keys that the source does not have\n\
              {tool} make-mirror --prefix /app/ --dest-prefix /copy/ --prune 10.0.0.2:2379",
    group: Group::Utility,
    flags: &[
        Flag::text("prefix", "", "Mirror only the keys with this prefix"),
        Flag::int("rev", "Skip the initial copy, and replay changes from this revision on"),
        Flag::new(
            "max-txn-ops",
            Kind::Uint,
            "128",
            "Send at most this many writes in one transaction",
        ),
        Flag::text("dest-prefix", "", "Replace --prefix by this prefix at the destination"),
        Flag::bool("no-dest-prefix", "Remove --prefix from the keys at the destination"),
        Flag::text("dest-cert", "", "Client certificate file for the destination"),
        Flag::text("dest-key", "", "Private key file for --dest-cert"),
        Flag::text("dest-cacert", "", "CA file that verifies the destination's certificate"),
        Flag::bool("dest-insecure-transport", "Allow a connection to the destination without TLS")
            .or("true"),
        Flag::text(
            "dest-user",
            "",
            "Log in at the destination as NAME or NAME:PASSWORD; asks for a missing password",
        ),
        Flag::text("dest-password", "", "Password of --dest-user, which is then only a name"),
        Flag::bool("prune", "Remove keys under the destination prefix that the source lacks"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [endpoint] = call.exactly("make-mirror takes one destination argument")?;
    let endpoint = String::from_utf8_lossy(endpoint).into_owned();
    let (credentials, tls) = destination_flags(call, &endpoint)?;
    let source = global::settings(call)?;
    let values = &call.values;
    let given = values.text("dest-prefix");
    if values.bool("no-dest-prefix") && !given.is_empty() {
        return Err(bad_args(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    let revision = values.int("rev");
    let map = Map::new(values.text("prefix"), given, values.bool("no-dest-prefix"));
    let prunes = values.bool("prune");
    if prunes && (revision > 1 || !map.owns_destination()) {
        return Err(bad_args(
            "`--prune` needs a full copy into a dedicated prefix: omit `--rev` and \
             `--no-dest-prefix`",
        ));
    }
    let is_blank = |name| values.changed(name) && values.text(name).is_empty();
    if prunes && (is_blank("prefix") || is_blank("dest-prefix")) {
        return Err(bad_args("a prefix is empty; if you intend that with --prune, omit its flag"));
    }
    let endpoints = vec![endpoint];
    let destination =
        Settings { endpoints, credentials, tls, is_destination: true, ..source.clone() };
    let mirror = Mirror {
        destination,
        source,
        map,
        // As in etcdctl, zero means no limit.
        operations_max: match usize::try_from(values.uint("max-txn-ops")) {
            Ok(max) if max > 0 => max,
            _ => usize::MAX,
        },
        copies: revision <= 1,
        prunes,
        begun: Cell::new(false),
        has_copied: Cell::new(false),
        is_known: Cell::new(false),
        is_within_source: Cell::new(false),
        source_seen: Cell::new(None),
        next: Cell::new(if revision <= 1 { 0 } else { revision }),
        total: Cell::new(0),
    };
    Err(tokio::select! {
        failure = mirror.run() => failure,
        never = print_count(&mirror.total) => match never {},
    })
}

/// Reads the flags for the connection to the destination, and the files that they name.
fn destination_flags(call: &Call, endpoint: &str) -> Outcome<(Option<Credentials>, TlsOptions)> {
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

async fn print_count(total: &Cell<i64>) -> Infallible {
    loop {
        tokio::time::sleep(COUNT_INTERVAL).await;
        // A closed standard output is no reason to stop mirroring.
        let _ = print(format!("{}\n", total.get()).as_bytes());
    }
}

/// Why an attempt to mirror has stopped.
enum Interrupt {
    /// The mirror cannot continue.
    End(Failure),
    /// The mirror retries after a pause.
    Again { side: &'static str, error: String },
    /// The next revision to replay has been compacted.
    Compacted,
}

impl Interrupt {
    /// Classifies a failed request. Beside the transient errors, those that an operator can fix in
    /// the cluster are retried. Errors that need a different command line are final.
    fn of(side: &'static str, error: RequestError) -> Interrupt {
        let again = match &error {
            RequestError::Deadline => true,
            RequestError::Status(status) => match explore::code_of(status) {
                Code::Unauthenticated => true,
                Code::ResourceExhausted => status.message().starts_with("etcdserver: "),
                Code::OutOfRange if Rejected::Compacted.is(status.message()) => {
                    return Interrupt::Compacted;
                }
                _ => error.is_transient(),
            },
        };
        let error = error.to_string();
        if again {
            Interrupt::Again { side, error }
        } else {
            let mut failure = Failure::new(failure::ERROR, error);
            if side == DESTINATION {
                failure.text = hint::add_for_destination(failure.text);
            }
            Interrupt::End(failure)
        }
    }
}

const SOURCE: &str = "source";
const DESTINATION: &str = "destination";

struct Mirror {
    source: Settings,
    destination: Settings,
    map: Map,
    operations_max: usize,
    /// Whether a copy may be made. False if the user gave a start revision.
    copies: bool,
    /// Whether a copy removes the keys that the source does not have.
    prunes: bool,
    /// Whether both sides have been connected to.
    begun: Cell<bool>,
    /// Whether a copy has begun, whose keys the source may have deleted since.
    has_copied: Cell<bool>,
    /// Whether the destination's range is known to be this mirror's.
    is_known: Cell<bool>,
    /// Whether both sides are one cluster, in which their ranges overlap.
    is_within_source: Cell<bool>,
    /// The source's cluster ID, and its newest revision seen so far.
    source_seen: Cell<Option<Seen>>,
    /// The next revision to replay, or 0 if a copy must be made first.
    next: Cell<i64>,
    /// The number of keys copied and changes replayed.
    total: Cell<i64>,
}

impl Mirror {
    /// Mirrors until a final error occurs, and returns that error.
    async fn run(&self) -> Failure {
        let mut pause = PAUSE_MIN;
        loop {
            let before = (self.next.get(), self.total.get());
            let Err(interrupt) = self.attempt().await;
            match interrupt {
                Interrupt::End(failure) => return failure,
                Interrupt::Compacted if !self.copies => {
                    return Failure::new(failure::ERROR, Rejected::Compacted.text());
                }
                Interrupt::Compacted => {
                    self.next.set(0);
                    log("the source has compacted what was not mirrored yet, copying again", &[]);
                }
                Interrupt::Again { side, error } => {
                    let again = go::format_duration(pause);
                    let fields = [("side", side), ("error", &error), ("pause", &again)];
                    log("mirroring was interrupted, trying again", &fields);
                }
            }
            if before != (self.next.get(), self.total.get()) {
                pause = PAUSE_MIN;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Connects to one side. A failure of the very first connection is final.
    async fn open(&self, settings: &Settings, side: &'static str) -> Result<Client, Interrupt> {
        let client = Client::begin(settings, &settings.endpoints, None);
        let again = |error: &str| Interrupt::Again { side, error: error.to_owned() };
        let client = client.map_err(|failure| match self.begun.get() {
            true => again(failure.reason()),
            false => Interrupt::End(failure),
        })?;
        match client.log_in().await {
            Ok(()) => Ok(client),
            Err(error) if self.begun.get() && !error.is_refusal() => Err(again(&error.to_string())),
            Err(error) => Err(Interrupt::End(Failure::new(failure::BAD_CONNECTION, error))),
        }
    }

    async fn attempt(&self) -> Result<Infallible, Interrupt> {
        let source = self.open(&self.source, SOURCE).await?;
        let destination = self.open(&self.destination, DESTINATION).await?;
        self.begun.set(true);
        identity::look(self, &source, &destination).await?;
        if self.next.get() == 0 {
            let revision = copy::copy(self, &source, &destination).await?;
            self.saw(revision);
            self.next.set(revision + 1);
        }
        self.follow(source, &destination).await
    }

    async fn follow(
        &self,
        mut source: Client,
        destination: &Client,
    ) -> Result<Infallible, Interrupt> {
        let (key, range_end) = self.map.source();
        // The watch must not resume by itself, because another cluster may answer then.
        source.cluster.retries.patience = Duration::ZERO;
        let mut watch = Watch::range(&source.cluster, key, range_end, self.next.get());
        loop {
            let response =
                watch.response().await.map_err(|failure| match failure.status.message() {
                    // The next attempt logs in again.
                    error if failure.cause.lacks_token() => {
                        Interrupt::Again { side: SOURCE, error: error.to_owned() }
                    }
                    _ => Interrupt::of(SOURCE, failure.into()),
                })?;
            if response.canceled {
                return Err(match response.cancel_reason {
                    _ if response.compact_revision != 0 => Interrupt::Compacted,
                    reason if reason.contains("permission denied") => {
                        Interrupt::End(Failure::new(failure::ERROR, reason))
                    }
                    error => Interrupt::Again { side: SOURCE, error },
                });
            }
            let seen = rpc::events::reached(&response);
            self.saw(seen);
            let applied = apply::replay(self, destination, response.events).await;
            applied.map_err(|error| Interrupt::of(DESTINATION, error))?;
            self.next.set(self.next.get().max(seen + 1));
        }
    }

    /// Notes a revision that the source has reached.
    fn saw(&self, revision: i64) {
        let before = self.source_seen.get();
        let seen = before.map(|seen| Seen { revision: seen.revision.max(revision), ..seen });
        self.source_seen.set(seen);
    }

    fn count(&self, more: usize) {
        self.total.set(self.total.get().saturating_add_unsigned(more as u64));
    }
}

#[track_caller]
fn log(message: &str, fields: &[(&str, &str)]) {
    global::log("warn", message, fields);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Status;

    #[test]
    fn temporary_errors_are_retried() {
        let kind = |status: Status| match Interrupt::of(SOURCE, status.into()) {
            Interrupt::End(_) => "end",
            Interrupt::Again { .. } => "again",
            Interrupt::Compacted => "compacted",
        };
        for (status, expected) in [
            (Status::unavailable("etcdserver: no leader"), "again"),
            (Status::resource_exhausted("etcdserver: mvcc: database space exceeded"), "again"),
            (Status::resource_exhausted("etcdserver: too many requests"), "again"),
            (Status::unauthenticated("etcdserver: invalid auth token"), "again"),
            (Status::out_of_range(Rejected::Compacted.text()), "compacted"),
            (Status::resource_exhausted("trying to send message larger than max (3 vs. 2)"), "end"),
            (Status::permission_denied("etcdserver: permission denied"), "end"),
            (Status::invalid_argument("etcdserver: key is not provided"), "end"),
        ] {
            assert_eq!(kind(status.clone()), expected, "{status}");
        }
    }
}
