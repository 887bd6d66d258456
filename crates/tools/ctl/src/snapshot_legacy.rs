//! `snapshot status` and `snapshot restore` of etcdctl 3.4, which etcd later moved to etcdutl.
//!
//! For these commands etcdctl 3.7 prints help and exits with 0, which an old script would mistake
//! for a successful restore. Here they still work, and print a deprecation notice.
//!
//! *Absent.* The key counting that etcdutl has added since, and its flags apart from the bump.
//!
//! *Contract.* stdout and exit codes of etcdctl v3.4 and v3.5, and the deprecation notice of v3.5.

use cli::command::{Arg, Call, Command};
use cli::failure::{Outcome, bad_args};
use utl::legacy;

use super::global;
use super::print::print;

pub(crate) static STATUS: Command = Command {
    name: "status",
    usage: "<filename>",
    short: "Deprecated: use \"{utl} snapshot status\"",
    long: "Print the hash, revision, key count and size of a snapshot file.\n\n\
           This command remains for old scripts. Use \"{utl} snapshot status\" instead.",
    run: Some(|call| Box::pin(async { status(call) })),
    ..Command::EMPTY
};

pub(crate) static RESTORE: Command = Command {
    name: "restore",
    usage: "<filename> [options]",
    short: "Deprecated: use \"{utl} snapshot restore\"",
    long: "Create a data directory from a snapshot file.\n\n\
           This command remains for old scripts. Use \"{utl} snapshot restore\" instead,\n\
           whose help explains when the revision is raised.",
    flags: &legacy::RESTORE_FLAGS,
    run: Some(|call| Box::pin(restore(call))),
    ..Command::EMPTY
};

fn report_deprecated(name: &str) {
    let utl = if cli::tool::is_etcd_link() { "etcdutl" } else { "quorate utl" };
    cli::output::report(format!("Deprecated: Use `{utl} snapshot {name}` instead.\n"));
}

/// Builds the equivalent etcdutl command line, passing on each of `flags` that was given.
fn line(call: &Call, name: &str, flags: &[&str]) -> Vec<Arg> {
    let mut line: Vec<Arg> = vec![b"snapshot".to_vec(), name.as_bytes().to_vec()];
    for flag in flags.iter().filter(|flag| call.values.changed(flag)) {
        line.push(format!("--{flag}={}", call.values.show(flag)).into_bytes());
    }
    line.push(b"--".to_vec());
    line.extend(call.args.iter().cloned());
    line
}

fn status(call: &mut Call) -> Outcome {
    global::take_environment(call)?;
    report_deprecated("status");
    print(legacy::status(line(call, "status", &["write-out"]))?.as_bytes())
}

async fn restore(call: &mut Call) -> Outcome {
    // `ETCDCTL_ENDPOINTS` is set for all commands, so only the flag shows what the user expects.
    if call.values.changed("endpoints") && call.values.text("data-dir").is_empty() {
        return Err(bad_args(
            "snapshot restore does not change the cluster at --endpoints; it creates a local \
             directory for a new member, so name that with --data-dir",
        ));
    }
    global::take_environment(call)?;
    report_deprecated("restore");
    let flags: Vec<&str> = RESTORE.flags.iter().map(|flag| flag.name).collect();
    legacy::perform(line(call, "restore", &flags)).await
}
