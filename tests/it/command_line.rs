//! Tests the binary's help, and its hints for mistaken command lines.

use std::process::{Command, Output};

use tempfile::tempdir;

use crate::process::{Server, quorate, run};

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn stderr(output: Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn help_and_version_work_as_commands() {
    for (line, flags) in [
        (&["help"][..], &["--help"][..]),
        (&["version"], &["--version"]),
        (&["help", "ctl"], &["ctl", "--help"]),
        (&["help", "utl", "snapshot"], &["utl", "snapshot", "--help"]),
    ] {
        assert_eq!(stdout(run(line)), stdout(run(flags)), "{line:?}");
    }
    assert!(stdout(run(&["ctl", "auth", "--help"])).contains("\n  why "));
}

#[test]
fn usage_lines_name_the_command_as_it_was_called() {
    let directory = tempdir().unwrap();
    let link = directory.path().join("etcdctl");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_quorate"), &link).unwrap();
    for api in ["2", "3"] {
        for (mut command, name) in
            [(quorate(&["ctl"]), "quorate ctl"), (Command::new(&link), "etcdctl")]
        {
            let help =
                stdout(command.args(["get", "-h"]).env("ETCDCTL_API", api).output().unwrap());
            // The usage line and an example.
            assert!(help.contains(&format!("  {name} get [")), "{help}");
            assert!(help.contains(&format!("  {name} get /")), "{help}");
        }
    }
}

#[test]
fn a_misplaced_or_misspelled_command_gets_a_hint() {
    for (word, form) in [
        ("put", Some("ctl put")),
        ("rescue", Some("utl rescue")),
        ("ctrl", Some("ctl")),
        ("etcdutl", Some("utl")),
        ("grpcproxy", Some("grpc-proxy")),
        ("stray", None),
    ] {
        let text = stderr(run(&[word, "a", "b"]));
        assert!(text.contains("is not a valid flag"), "{text}");
        let hint = text.lines().find_map(|line| line.strip_prefix("Hint: did you mean \"quorate "));
        assert_eq!(hint.and_then(|hint| hint.split('"').next()), form, "{text}");
    }
}

#[test]
fn a_missing_user_gets_a_hint_after_the_error_of_etcd() {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), &["--bcrypt-cost=4"]);
    server.ctl(&["user", "add", "root:x7Gq-1"]);
    server.ctl(&["auth", "enable"]);
    let ctl = |line: &[&str]| run(&[&["ctl", "--endpoints", &server.client], line].concat());
    let text = stderr(ctl(&["get", "a"]));
    assert!(text.starts_with("Error: etcdserver: user name is empty\nHint: "), "{text}");
    assert!(text.contains("--user"), "{text}");
    assert!(stderr(ctl(&["defrag"])).contains("\nHint: "));
    assert!(!stderr(ctl(&["--user=root:x7Gq-1", "get", "a", "--rev=99"])).contains("Hint: "));
}
