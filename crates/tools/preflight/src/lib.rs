//! `quorate preflight`: reports what stands in the way of replacing an etcd member with Quorate,
//! and which procedure applies.
//!
//! ```text
//!  flags, variables, files ─► settings ─► certificates ─┐
//!  data directory ──────────► directory ─► peers ───────┼─► procedure ─► v2 ─► report
//!  --endpoints ─────────────► cluster ──────────────────┘
//! ```
//!
//! *Invariants.*
//! 1. No file is created, written or locked, no port is bound, and no request changes the state of
//!    the cluster.
//! 2. Settings, certificates and the directory of a stopped member are judged by the code that the
//!    server runs when it starts.
//!
//! *Absent.* The permissions of the user that will run the server.

mod certificates;
mod cluster;
mod directory;
mod peers;
mod procedure;
mod release;
mod report;
mod settings;
mod v2;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use cli::command::{Arg, Call, Command, Style};
use cli::failure::{Failure, Outcome, fail};
use cli::flag::Flag;
use cli::output::{Format, print, unsupported};
use cli::tool;

use crate::procedure::Observed;
use crate::report::{Report, Topic, Verdict};

const LONG: &str = "\
Report what stands in the way of replacing an etcd member with Quorate, and which procedure
applies. Nothing is changed, so the member may be running.

Name any of these; each adds checks:
  the member's settings   --pid, --manifest, or the ETCD_* variables together with
                          --env-file, --config-file and the flags after --
  its data directory      the one that the settings name, or else DIR
  the running cluster     --endpoints or ETCDCTL_ENDPOINTS, with etcdctl's other flags

The verdict \"ready\" needs the settings. The default of --endpoints is not used here.
Exit codes: 0 ready, 1 blocked, 2 could not check.";

static PREFLIGHT: Command = Command {
    name: "preflight",
    usage: "[DIR] [flags] [-- MEMBER-FLAGS]",
    hides_flags: true,
    short: "Check whether Quorate can replace an etcd member",
    long: LONG,
    example: "\
{tool} preflight --pid \"$(pidof etcd)\" --endpoints 127.0.0.1:2379
{tool} preflight --config-file /etc/etcd/etcd.yaml
{tool} preflight --manifest /etc/kubernetes/manifests/etcd.yaml -w json",
    flags: &[
        Flag::bool("assume-v2-off", "Assume that members which cannot be asked serve no v2 API"),
        Flag::text("config-file", "", "The member's configuration file"),
        Flag::text("env-file", "", "File with the member's variables, such as /etc/default/etcd"),
        Flag::text("manifest", "", "The member's static pod manifest"),
        Flag::text("pid", "", "Take the settings from the running etcd process with this ID"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The parent command, from which etcdctl's flags and their variables are inherited.
static ROOT: Command = Command {
    name: "quorate",
    style: Style::Plain,
    inherited: ctl::GLOBAL_FLAGS,
    commands: &[&PREFLIGHT],
    ..Command::EMPTY
};

/// Runs the command line `args`, which begins with `preflight`, and returns the exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    tool::main(&ROOT, args, |reason, name| {
        not_checked(fail(format!("{reason}; \"{name} help preflight\" lists the flags")))
    })
}

/// Gives a failure of the command itself an exit code that no script mistakes for "blocked".
fn not_checked(failure: Failure) -> Failure {
    Failure { code: Verdict::Unchecked.exit_code(), ..failure }
}

async fn run(call: &mut Call) -> Outcome {
    match check_and_print(call).await.map_err(not_checked)? {
        Verdict::Ready => Ok(()),
        verdict => Err(Failure::silent(verdict.exit_code())),
    }
}

async fn check_and_print(call: &mut Call) -> Outcome<Verdict> {
    let connection = ctl::Connection::of(call)?;
    let is_json = match Format::of(&call.values)? {
        Format::Simple | Format::Table => false,
        Format::Json => true,
        _ => return Err(unsupported(call.values.text("write-out"))),
    };
    let (dir, flags) = split_arguments(call)?;
    let source = settings::Source::of(&call.values, flags)?;
    if dir.is_none() && source.is_none() && connection.endpoints.is_empty() {
        return Err(fail(format!(
            "nothing to check; name a data directory, the member's settings or --endpoints (see \
             \"{} help preflight\")",
            tool::name(&ROOT)
        )));
    }

    let (mut report, mut observed) = (Report::default(), Observed::default());
    let settings = settings::check(source, &mut report);
    let member = directory::check(dir.as_deref().map(Path::new), settings.as_ref(), &mut report);
    let dialer =
        certificates::check(settings.as_ref(), member.as_ref(), &connection.tls, &mut report).await;
    if let Some(member) = &member {
        observed.add_directory(member);
        peers::check(member, dialer, connection.dial_timeout, &mut observed, &mut report).await;
    }
    if connection.endpoints.is_empty() {
        let message = "the health of the cluster was not checked";
        report.skipped(Topic::Cluster, message, "Add --endpoints while the cluster is running.");
    } else {
        cluster::check(&connection, &mut observed, &mut report).await;
    }
    if let Some(settings) = &settings {
        settings.check_old_cas(observed.version(), &mut report);
        if settings.config.force_new_cluster {
            procedure::check_forced_start(&observed, &mut report);
        }
        if observed.is_own_quorate {
            settings.check_changed(&mut report);
        } else if observed.version() >= Some(base::etcd::LINE) {
            settings.check_removed(&mut report);
        }
        v2::check_leftover_setting(settings, &observed, &connection, &mut report).await;
    }
    procedure::choose(&observed, &mut report);
    if let Some(member) = &member {
        peers::report_silent(member, &observed, &mut report);
        v2::check_data(member, &observed, settings.as_ref(), &mut report);
    }
    let is_assumed_off = call.values.bool("assume-v2-off");
    v2::check(&observed, settings.as_ref(), &connection, is_assumed_off, &mut report).await;

    let text = if is_json { report.to_json() + "\n" } else { report.to_string() };
    print(text.as_bytes())?;
    Ok(report.verdict())
}

/// Separates the data directory from the member's flags, which follow `--`.
fn split_arguments(call: &Call) -> Outcome<(Option<String>, Vec<String>)> {
    let text = |word: &Arg| {
        let shown = String::from_utf8_lossy(word);
        String::from_utf8(word.clone()).map_err(|_| fail(format!("{shown:?} is not UTF-8")))
    };
    let mut words = call.args.iter().map(text).collect::<Outcome<Vec<_>>>()?;
    let after_dashes = call.line.iter().skip_while(|word| *word != b"--").skip(1).count();
    let flags = words.split_off(words.len().saturating_sub(after_dashes));
    if words.len() > 1 {
        return Err(fail(format!(
            "expected one data directory, but got {words:?}; put the member's flags after --"
        )));
    }
    Ok((words.pop(), flags))
}
