//! Runs a tool: finds the command, parses its flags and executes it.
//!
//! *Contract.* cobra v1.10.2 `command.go`, and `main.go` of etcdctl and of etcdutl v3.7.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;
use std::sync::OnceLock;

use crate::command::{self, Arg, Call, Command, Parsed, Running, Style};
use crate::failure::{self, Failure, Outcome};
use crate::help;
use crate::output::{print, report_text};

/// The name by which the user called the tool.
static NAME: OnceLock<String> = OnceLock::new();

/// Records the name by which the user called the tool, such as `quorate ctl` or `etcdctl`. Only
/// the first call has an effect.
pub fn set_name(name: String) {
    let _ = NAME.set(name);
}

/// The name by which the user called the tool, or the name of `root` if none was recorded. A root
/// without a name, such as that of the commands inside a transaction, stays nameless.
pub fn name(root: &Command) -> &'static str {
    if root.name.is_empty() { "" } else { name_or(root.name) }
}

/// The name by which the user called the tool, or `default` if none was recorded.
pub fn name_or(default: &'static str) -> &'static str {
    NAME.get().map_or(default, String::as_str)
}

/// Whether the tool runs under the link `etcdctl` or `etcdutl`. The links keep etcd's behaviour in
/// the few cases that `COMPAT.md` lists.
pub fn is_etcd_link() -> bool {
    matches!(name_or(""), "etcdctl" | "etcdutl")
}

/// The `help` command.
pub const HELP: Command = Command {
    name: "help",
    usage: "[command]",
    short: "Show the help of a command",
    run: Some(run_help),
    ..Command::EMPTY
};

/// Whether `command` is the `help` command.
pub(crate) fn is_help(command: &Command) -> bool {
    command.name == HELP.name
}

fn run_help(call: &mut Call) -> Running<'_> {
    Box::pin(async {
        match command::find(call.root, call.args.clone()) {
            Ok((path, rest)) if rest.is_empty() => print(help::help(&path).as_bytes()),
            Ok((path, rest)) => Err(unknown_command(&path, &rest[0])),
            Err(word) => Err(unknown_command(&[call.root], &word)),
        }
    })
}

/// The failure for a `word` that names no subcommand of the last command of `path`.
fn unknown_command(path: &[&'static Command], word: &Arg) -> Failure {
    let called = [vec![name(path[0])], command::names(&path[1..])].concat().join(" ");
    let advice = format!("Run '{called} --help' for usage.");
    usage_error(path[0], &help::unknown_command(path, word), &advice)
}

/// Runs a tool that etcd does not have, and returns the exit code. For an invalid command line,
/// `misused` makes the failure from the first line of the error and the name of the tool.
pub fn main(
    root: &'static Command,
    args: impl Iterator<Item = OsString>,
    misused: impl FnOnce(&str, &str) -> Failure,
) -> ExitCode {
    exit(args, |line| {
        let call = read(root, line).map_err(|failure| {
            misused(failure.reason().lines().next().unwrap_or_default(), name(root))
        })?;
        call.map_or(Ok(()), |call| perform(run(call)))
    })
}

/// Passes `args` to `dispatch`, prints the failure if there is one, and returns the exit code.
pub fn exit(
    args: impl Iterator<Item = OsString>,
    dispatch: impl FnOnce(Vec<Arg>) -> Outcome,
) -> ExitCode {
    match dispatch(args.map(OsString::into_vec).collect()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            report_text(&failure.text);
            ExitCode::from(failure.code)
        }
    }
}

/// The failure for an invalid command line: `reason`, followed by `advice`.
pub fn usage_error(root: &Command, reason: &str, advice: &str) -> Failure {
    let mut text = format!("Error: {reason}\n{advice}\n");
    if root.style == Style::Plain {
        text += &format!("Error: {reason}\n");
    }
    Failure { code: failure::ERROR, text }
}

/// Parses a command line that one tool passes to another. A request for help is an error here.
pub fn resolve(root: &'static Command, line: Vec<Arg>) -> Outcome<Call> {
    interpret(root, line)?.map_err(|text| Failure { code: failure::ERROR, text })
}

/// Parses a command line for a caller that runs the command itself. If the line asks for help,
/// prints the help and returns `None`.
pub fn read(root: &'static Command, line: Vec<Arg>) -> Outcome<Option<Call>> {
    interpret(root, line)?.map(Some).or_else(|help| print(help.as_bytes()).map(|()| None))
}

/// Parses a command line. The inner error is the help to show instead of running a command.
fn interpret(root: &'static Command, line: Vec<Arg>) -> Outcome<Result<Call, String>> {
    let (path, args) =
        command::find(root, line.clone()).map_err(|word| unknown_command(&[root], &word))?;
    match command::parse(&path, line, args) {
        Ok(Parsed::Call(call)) if call.command.run.is_some() => {
            call.reject_surplus().map(|()| Ok(call))
        }
        Ok(Parsed::Call(call)) if !call.args.is_empty() => {
            Err(unknown_command(&path, &call.args[0]))
        }
        Ok(_) => Ok(Err(help::help(&path))),
        Err(reason) => Err(usage_error(root, &reason, &help::usage(&path))),
    }
}

/// Parses a command line and runs the command to completion.
pub fn dispatch(root: &'static Command, line: Vec<Arg>) -> Outcome {
    read(root, line)?.map_or(Ok(()), |call| perform(run(call)))
}

/// Runs a command that [`read`] or [`resolve`] has parsed.
pub async fn run(mut call: Call) -> Outcome {
    let run = call.command.run.expect("a group of commands only shows its help");
    run(&mut call).await
}

/// Runs a command's future to completion on a single-threaded runtime.
pub fn perform(running: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failure::fail)?;
    // A `LocalSet` lets commands spawn tasks that are not `Send`.
    let outcome = tokio::task::LocalSet::new().block_on(&runtime, running);
    // A thread that is blocked on stdin must not delay the exit.
    runtime.shutdown_background();
    outcome
}
