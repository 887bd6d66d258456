//! `quorate bench`: generates load and measures it. It replaces etcd's `benchmark` tool.
//!
//! ```text
//!  flags ─► a command ─► load ─► client: one thread per core, batched I/O     ─┬─► tally ─► report
//!                           └──► crate `rpc`: watchers, locks                  ─┘
//! ```
//!
//! *Invariants.* The generator uses a fraction of the server's CPU time, so both can run on one
//! machine. Latencies are recorded in bounded memory. With a rate limit, latency is measured from
//! the time a request was due.
//!
//! *Absent.* Validation of responses: `compat/` and the simulator do that.
//!
//! *Contract.* `tools/benchmark` and `pkg/report` of etcd v3.7: flags, defaults and output.

mod client;
mod commands;
mod endpoint;
mod global;
mod hint;
mod histogram;
mod kubernetes;
mod load;
mod pace;
mod report;
mod tally;
mod template;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::command::{Command, Style};
use cli::{completion, tool};

static ROOT: Command = Command {
    name: "benchmark",
    short: "Generate load for Quorate or etcd, and measure throughput and latency",
    long: "\
Generate load for Quorate or etcd, and measure throughput and latency.

Without --rate, each client sends its next request as soon as it has the previous response. With
--rate, requests are due on a fixed schedule and latency is measured from the due time, so a
server that stalls cannot hide it.

If a request fails, the results are still printed, and the exit code is 1.",
    example: "\
# Write throughput with 100 clients
{tool} put --clients 100 --conns 10 --total 100000
# Read latency at 1000 requests a second
{tool} range foo --rate 1000 --endpoints 127.0.0.1:2379",
    style: Style::Plain,
    inherited: &global::FLAGS,
    commands: &[
        &kubernetes::KUBERNETES,
        &commands::LEASE_KEEPALIVE,
        &commands::MVCC,
        &commands::PUT,
        &commands::RANGE,
        &commands::STM,
        &commands::TXN_MIXED,
        &commands::TXN_PUT,
        &commands::WATCH,
        &commands::WATCH_GET,
        &commands::WATCH_LATENCY,
        &completion::COMPLETION,
        &tool::HELP,
        &completion::COMPLETE,
        &completion::COMPLETE_NAMES,
    ],
    ..Command::EMPTY
};

/// Runs the command line `args` (without the program name) and returns the exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    tool::exit(args, |line| {
        let Some(call) = tool::read(&ROOT, line)? else { return Ok(()) };
        tool::perform(tool::run(call)).map_err(|mut failure| {
            let hint = hint::of(&failure.text);
            failure.text.extend(hint);
            failure
        })
    })
}

#[cfg(test)]
mod tests;
