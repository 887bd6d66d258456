//! `quorate ctl`: the command-line client, compatible with etcdctl.
//!
//! ```text
//!  words ─► cli::tool ─► the command's module ─► client ─► pool ─► member
//!                               │
//!                             print (simple, json, fields, table, protobuf)
//! ```
//!
//! Each command has a module that holds its help, its flags and its implementation.
//!
//! *Invariants.* stdout, stderr and exit codes equal etcdctl's byte for byte, except for help
//! texts, the lines of `hint`, and the deviations listed in COMPAT.md.
//!
//! *Absent.* Access to a member's files: `snapshot status` and `snapshot restore` call `utl`. The
//! log lines of the Go client's retries, and gRPC's log lines under `--debug`.
//!
//! *Contract.* `etcdctl/` of etcd v3.7.

mod alarm;
mod auth;
mod auth_file;
mod auth_init;
mod check;
mod client;
mod cluster;
mod collect;
mod common_passwords;
mod compaction;
mod connection;
mod defrag;
mod del;
mod doctor;
mod downgrade;
mod elect;
mod endpoint;
mod explore;
#[cfg(test)]
mod fuzz;
mod get;
mod global;
mod hint;
mod identity;
mod lease;
mod lock;
mod member;
mod mirror;
mod move_leader;
pub mod plan;
mod print;
mod put;
mod range;
mod register;
mod role;
mod secret;
mod session;
mod snapshot;
mod snapshot_legacy;
mod txn;
mod unattended;
mod user;
mod version;
mod watch;
mod watch_args;
mod why;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::command::{Arg, Args, Command, Group};
use cli::failure::{BAD_ARGS, Failure, Outcome};
use cli::{completion, help, tool};

pub use client::RequestError;
pub use collect::Collector;
pub use connection::{Connection, GLOBAL_FLAGS, Requester};
pub use explore::printer::{Printer, SHOW_MANAGED_FIELDS, SHOW_SECRETS};
pub use explore::text::word;
pub use explore::{as_error, failed};
pub use identity::{login_of, user_name};
use print::print;

static ROOT: Command = Command {
    name: "etcdctl",
    short: "Read and write keys, and administer a Quorate or etcd cluster",
    long: "Read and write keys, and administer a Quorate or etcd cluster.\n\n\
           Requests go to 127.0.0.1:2379 unless --endpoints names other members. Set\n\
           ETCDCTL_API=2 for the commands of the v2 API.",
    example: "{tool} put greeting hello\n\
              {tool} get greeting\n\
              {tool} --endpoints https://10.0.0.1:2379 --cacert ca.pem endpoint health",
    inherited: &global::FLAGS,
    commands: &[
        &get::GET,
        &put::PUT,
        &del::DEL,
        &txn::TXN,
        &compaction::COMPACTION,
        &alarm::ALARM,
        &auth::AUTH,
        &defrag::DEFRAG,
        &downgrade::DOWNGRADE,
        &endpoint::ENDPOINT,
        &cluster::CLUSTER,
        &doctor::DOCTOR,
        &watch::WATCH,
        &version::VERSION,
        &lease::LEASE,
        &member::MEMBER,
        &move_leader::MOVE_LEADER,
        &snapshot::SNAPSHOT,
        &user::USER,
        &role::ROLE,
        &lock::LOCK,
        &elect::ELECT,
        &register::REGISTER,
        &mirror::MAKE_MIRROR,
        &check::CHECK,
        &explore::LS,
        &explore::DU,
        &explore::FIND,
        &explore::TOP,
        &explore::HISTORY,
        &explore::EXPORT,
        &explore::IMPORT,
        &explore::UNDO,
        &ABBREVIATIONS[0],
        &ABBREVIATIONS[1],
        &ABBREVIATIONS[2],
        &ABBREVIATIONS[3],
        &ABBREVIATIONS[4],
        &OPTIONS,
        &COMPLETION,
        &HELP,
        &completion::COMPLETE,
        &completion::COMPLETE_NAMES,
    ],
    ..Command::EMPTY
};

static COMPLETION: Command = Command { group: Group::Utility, ..completion::COMPLETION };

static HELP: Command = Command { group: Group::Utility, ..tool::HELP };

/// The abbreviations that etcdctl accepts, and that our own commands would make ambiguous.
static ABBREVIATIONS: [Command; 5] = [
    Command { name: "do", hidden: true, ..downgrade::DOWNGRADE },
    Command { name: "h", hidden: true, ..tool::HELP },
    Command { name: "r", hidden: true, ..role::ROLE },
    Command { name: "t", hidden: true, ..txn::TXN },
    Command { name: "u", hidden: true, ..user::USER },
];

static OPTIONS: Command = Command {
    name: "options",
    short: "List the flags that every command accepts",
    group: Group::Utility,
    args: Args::AtMost(0),
    run: Some(|_| Box::pin(async { print(help::options(&ROOT).as_bytes()) })),
    ..Command::EMPTY
};

/// Whether the v3 API has a top-level command with this name.
pub fn has_command(name: &str) -> bool {
    ROOT.commands.iter().any(|command| command.name == name)
}

/// Runs the command that `args` name, and returns the exit code. `args` excludes the program's
/// name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let with_hint = |failure: Failure| Failure { text: hint::add(failure.text), ..failure };
    tool::exit(args, |line| dispatch(line).map_err(with_hint))
}

fn dispatch(line: Vec<Arg>) -> Outcome {
    let found = cli::command::find(&ROOT, line.clone());
    let has_result_code =
        found.is_ok_and(|(path, _)| explore::has_result_code(path[path.len() - 1]));
    match tool::read(&ROOT, line) {
        Ok(call) => call.map_or(Ok(()), |call| tool::perform(tool::run(call))),
        Err(failure) if has_result_code => Err(Failure { code: BAD_ARGS, ..failure }),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cli::command::{self, Parsed};

    fn words(text: &str) -> Vec<Arg> {
        text.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
    }

    /// The command path and the remaining words of a command line, or its unknown word.
    fn found(text: &str) -> String {
        match command::find(&ROOT, words(text)) {
            Ok((path, rest)) => {
                let names: Vec<&str> = path.iter().map(|command| command.name).collect();
                let rest: Vec<_> = rest.iter().map(|w| String::from_utf8_lossy(w)).collect();
                format!("{} | {}", names.join(" "), rest.join(" "))
            }
            Err(word) => format!("unknown {}", String::from_utf8_lossy(&word)),
        }
    }

    #[test]
    fn commands_are_found_among_flags_and_by_prefix() {
        for (line, path) in [
            ("-w json lease grant 100", "etcdctl lease grant | -w json 100"),
            ("lease --endpoints x li", "etcdctl lease list | --endpoints x"),
            ("compact 5", "etcdctl compaction | 5"),
            ("mem li --hex", "etcdctl member list | --hex"),
            ("r li", "etcdctl r list | "),
            ("t -i", "etcdctl t | -i"),
            ("u li", "etcdctl u list | "),
            ("put get v", "etcdctl put | get v"),
            ("lease nosuch", "etcdctl lease | nosuch"),
            ("nosuch", "unknown nosuch"),
            ("--nosuch get b", "unknown b"),
            ("-- get a", "etcdctl | -- get a"),
            ("", "etcdctl | "),
        ] {
            assert_eq!(found(line), path, "{line}");
        }
    }

    #[test]
    fn every_command_has_valid_defaults_and_help() {
        fn visit(path: &[&'static Command]) {
            let command = path[path.len() - 1];
            let args = match command.args {
                Args::OneOf(choices) => words(choices[0]),
                _ => Vec::new(),
            };
            assert!(matches!(command::parse(path, vec![], args), Ok(Parsed::Call(_))));
            let text = help::help(path);
            assert!(text.contains("Usage:\n") && text.ends_with(".\n"), "{text}");
            assert!(command.run.is_some() == command.commands.is_empty());
            for child in command.commands {
                visit(&[path, &[*child]].concat());
            }
        }
        visit(&[&ROOT]);
    }

    /// An example that no longer parses would mislead users.
    #[test]
    fn examples_use_existing_commands_and_flags() {
        fn visit(command: &'static Command) -> usize {
            let mut count = 0;
            for (_, line) in command.example.lines().filter_map(|line| line.split_once("{tool} ")) {
                let (path, args) = command::find(&ROOT, words(line)).expect(line);
                // The examples of `completion` continue with shell syntax.
                let is_shell = command.name == "completion";
                assert!(path[path.len() - 1].run.is_some(), "{line}");
                assert!(is_shell || command::parse(&path, vec![], args).is_ok(), "{line}");
                count += 1;
            }
            count + command.commands.iter().map(|child| visit(child)).sum::<usize>()
        }
        assert!(visit(&ROOT) > 50);
    }

    #[test]
    fn help_is_laid_out_as_cobra_does() {
        let (path, _) = command::find(&ROOT, words("endpoint hashkv")).unwrap();
        assert_eq!(
            help::help(&path),
            "Print a hash of each member's keyspace, to compare members\n\n\
             Usage:\n  etcdctl endpoint hashkv [flags]\n\n\
             Examples:\n  etcdctl endpoint hashkv --cluster --rev 1000\n\n\
             Flags:\n  -h, --help      Show this help\n      \
             --rev int   Hash the history up to this revision; 0 means the current one\n\n\
             Global Flags:\n      --cluster   Query every member of the cluster, not only \
             --endpoints\n\
             Run \"etcdctl options\" to list the global flags, such as --endpoints.\n"
        );
        assert_eq!(
            help::unknown_command(&[&ROOT], &b"pit".to_vec()),
            "unknown command \"pit\" for \"etcdctl\"\n\nDid you mean this?\n\tget\n\tput\n"
        );
    }
}
