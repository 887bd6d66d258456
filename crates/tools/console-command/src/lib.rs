//! `quorate console`: serves the web console on loopback, for any Quorate or etcd cluster.
//!
//! ```text
//!  browser ─► listen ─► site ─┬─► webapp (files)
//!                             ├─► session
//!                             └─► api ─┬─► overview ─┐
//!                                      ├─► explore ──┼─► cluster ─► members
//!                                      └─────────────┘
//! ```
//!
//! *Invariants.*
//! 1. The process holds the user's credentials, so no request reaches the cluster without a
//!    session. A session needs a secret that is printed only on the terminal.
//! 2. A request that may write is never repeated while its outcome is unknown.
//!
//! *Absent.* TLS for the browser. The port is on loopback; `ssh -L` reaches it from elsewhere.

mod api;
mod cluster;
mod listen;
mod overview;
mod session;
mod settings;
mod site;
mod terminal;

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use cli::command::{Call, Command, Style};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use cli::tool;
use webapp::{App, Mode};

use crate::cluster::Cluster;
use crate::settings::Settings;
use crate::site::Site;

const LONG: &str = "\
Explore a Quorate or etcd cluster in a web browser: its members, keys, traffic, leases and users.

The command connects with etcdctl's flags and variables, serves the console on a loopback port and
prints a link. The link works once; press Enter for another one. To use the console from another
machine, forward the port with ssh -L.

Here, the default of --max-request-bytes is 16 MiB, and that of --max-recv-bytes is 64 MiB.";

static CONSOLE: Command = Command {
    name: "console",
    short: "Explore a Quorate or etcd cluster in a web browser",
    long: LONG,
    example: "\
{tool} console
{tool} console --read-only --endpoints https://10.0.0.1:2379 --cacert ca.pem --user ann",
    flags: &[
        Flag::text("listen", "127.0.0.1:0", "Loopback address to serve on; port 0 is a free port"),
        Flag::bool("read-only", "Refuse every request that would change the cluster"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The parent command, from which etcdctl's flags and their variables are inherited.
static ROOT: Command = Command {
    name: "quorate",
    style: Style::Plain,
    inherited: ctl::GLOBAL_FLAGS,
    commands: &[&CONSOLE],
    ..Command::EMPTY
};

/// Runs the command line `args`, which begins with `console`, and returns the exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    tool::main(&ROOT, args, |reason, name| {
        bad_args(format!("{reason}; \"{name} help console\" lists the flags"))
    })
}

async fn run(call: &mut Call) -> Outcome {
    if !call.args.is_empty() {
        return Err(bad_args("console takes only flags; name the members in --endpoints"));
    }
    let (listener, address) = listen::bind(call.values.text("listen")).await?;
    let app = App { mode: Mode::Local, is_read_only: call.values.bool("read-only") };
    let cluster = Cluster::connect(Settings::of(call)?).await?;
    let site = Arc::new(Site::new(app, cluster));
    terminal::offer_links(Arc::clone(&site), address)?;
    match listen::serve(listener, site).await {}
}
