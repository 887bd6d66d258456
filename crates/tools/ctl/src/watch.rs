//! `watch`: prints changes of keys as they happen.
//!
//! *Invariants.* Each watch has a stream of its own, and resumes after the last event that it has
//! printed.
//!
//! *Absent.* Fragmented responses, which this command never requests.
//!
//! *Contract.* `command/watch_command.go` of etcd v3.7.

use std::io::BufRead as _;
use std::os::unix::ffi::OsStringExt as _;

use base::go;
use cli::child::{self, exit_reason, start_reason};
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use proto::Rejected;
use proto::etcdserverpb as pb;
use rpc::Watch;
use rpc::events::Progress;
use tokio::sync::mpsc;

use super::client::{Client, RequestError};
use super::global;
use super::hint;
use super::print::{Output, Printer, event_type, print};
use super::txn::split_words;
use super::watch_args::{Environment, FLAGS, from_arguments, from_line};

pub(crate) static WATCH: Command = Command {
    name: "watch",
    usage: "[options] [key] [range_end] [-- program [argument ...]]",
    short: "Print changes of keys as they happen",
    long: "Print the changes of a key, or of a range of keys, as they happen.\n\n\
           A program after -- runs once for each change. It gets the change in the variables\n\
           ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE.",
    example: "{tool} watch /config/ --prefix\n\
              # Replay the changes since revision 42, then keep watching\n\
              {tool} watch /config/mode --rev 42\n\
              {tool} watch /config/mode -- ./reload.sh",
    group: Group::KeyValue,
    flags: &FLAGS,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let variable = |name| std::env::var_os(name).unwrap_or_default().into_vec();
    let environment = Environment {
        key: variable("ETCDCTL_WATCH_KEY"),
        range_end: variable("ETCDCTL_WATCH_RANGE_END"),
    };
    if environment.key.is_empty() && !environment.range_end.is_empty() {
        let end = go::quote(&environment.range_end);
        let reason = format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
        return Err(bad_args(reason));
    }
    if call.values.bool("interactive") {
        let is_given = |flag: &Flag| flag.name != "interactive" && call.values.changed(flag.name);
        if !call.args.is_empty() || FLAGS.iter().any(is_given) {
            return Err(bad_args("with -i, write the arguments and flags in each line of stdin"));
        }
        let settings = global::settings(call)?;
        let printer = global::printer(call);
        let client = Client::connect_unbounded(&settings).await?;
        return interact(&client, &printer, &environment).await;
    }
    let plan = from_arguments(&call.line, &call.args, &environment).map_err(bad_args)?;
    let settings = global::settings(call)?;
    let request = plan.request(&call.values).map_err(bad_args)?;
    let printer = global::printer(call);
    let client = Client::connect_unbounded(&settings).await?;
    follow(Watch::new(&client.cluster, request), &printer, plan.command).await?;
    Err(Failure::new(failure::INTERRUPTED, "watch is canceled by the server"))
}

/// Runs the `watch` and `progress` commands from stdin, until stdin is closed.
async fn interact(client: &Client, printer: &Printer, environment: &Environment) -> Outcome {
    let (mut watches, mut progress) = (FuturesUnordered::new(), Vec::<Progress>::new());
    let mut lines = stdin_lines();
    loop {
        let line = tokio::select! {
            Some(ended) = watches.next() => {
                let ended: Outcome = ended;
                ended?;
                continue;
            }
            line = lines.recv() => line,
        };
        let Some(line) = line else {
            let reason = "error reading watch request line: EOF";
            return Err(Failure::new(failure::INVALID_INPUT, reason));
        };
        let words =
            split_words(&line).map_err(|error| Failure::new(failure::INVALID_INPUT, error))?;
        let line = String::from_utf8_lossy(&line);
        let invalid = |why: &str| hint::report(&format!("Invalid command {line} ({why})"));
        match words.first().map(Vec::as_slice) {
            None => {
                hint::report(&format!("Invalid command: {line} (watch and progress supported)"));
            }
            Some(b"watch") if words.len() < 2 && environment.key.is_empty() => {
                invalid("command type or key is not provided");
            }
            Some(b"watch") => {
                let (plan, values) = from_line(&words[1..], environment).map_err(bad_args)?;
                match plan.request(&values) {
                    Ok(request) => {
                        let watch = Watch::new(&client.cluster, request);
                        progress.push(watch.progress.clone());
                        watches.push(follow(watch, printer, plan.command));
                    }
                    Err(error) => invalid(error),
                }
            }
            Some(b"progress") if words.len() > 1 => invalid("progress takes no arguments"),
            Some(b"progress") => progress.iter().for_each(Progress::request),
            Some(_) => invalid("only support watch"),
        }
    }
}

/// Reads the lines of stdin on a separate thread, because the read blocks. A final line without a
/// newline is dropped.
fn stdin_lines() -> mpsc::Receiver<Arg> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        loop {
            let mut line = Vec::new();
            let read = stdin.read_until(b'\n', &mut line);
            if read.is_err() || line.pop() != Some(b'\n') || sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// Prints the responses of one watch, and runs `command` for each event, until the watch ends.
async fn follow(mut watch: Watch, printer: &Printer, command: Vec<Arg>) -> Outcome {
    // As in etcdctl.
    watch.ends_without_leader = true;
    let report = |reason: &str| hint::report(&format!("watch was canceled ({reason})"));
    let reason = loop {
        let response = match watch.response().await {
            Ok(rejected) if rejected.created => break rejected.cancel_reason,
            Ok(response) => response,
            Err(failure) => break RequestError::from(failure).to_string(),
        };
        let revision = response.header.map_or(0, |header| header.revision);
        if response.compact_revision != 0 {
            report(Rejected::Compacted.text());
            return printer.print(&Output::Watch(response));
        } else if response.canceled {
            if !response.cancel_reason.is_empty() {
                report(&response.cancel_reason);
            }
            return Ok(());
        } else if response.events.is_empty() && revision != 0 {
            print(format!("progress notify: {revision}\n").as_bytes())?;
        }
        let events = if command.is_empty() { Vec::new() } else { response.events.clone() };
        printer.print(&Output::Watch(response))?;
        events.iter().try_for_each(|event| execute(&command, event))?;
    };
    report(&reason);
    printer.print(&Output::Watch(pb::WatchResponse { canceled: true, ..Default::default() }))
}

/// Runs a watch's program for one event, and waits for it to exit.
fn execute(command: &[Arg], event: &proto::mvccpb::Event) -> Outcome {
    let pair = event.kv.clone().unwrap_or_default();
    let status = child::command(command)
        .env("ETCD_WATCH_REVISION", pair.mod_revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", go::quote(event_type(event).as_bytes()))
        .env("ETCD_WATCH_KEY", go::quote(&pair.key))
        .env("ETCD_WATCH_VALUE", go::quote(&pair.value))
        .status();
    let why = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => exit_reason(status),
        Err(error) => start_reason(&command[0], &error),
    };
    let words: Vec<String> = command.iter().map(|word| go::quote(word)).collect();
    let text = format!("command [{}] error ({why})\n", words.join(" "));
    Err(Failure { code: failure::ERROR, text })
}
