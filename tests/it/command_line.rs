//! Tests the binary's help, its hints for mistaken command lines, and its progress on a terminal.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Output, Stdio};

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
    assert!(stderr(run(&["help", "nope"])).starts_with("Error: unknown help topic \"nope\"\n"));
}

#[test]
fn the_value_of_an_unknown_variable_is_not_logged() {
    let mut command = quorate(&["ctl", "get", "k", "--cacert=/nosuch"]);
    let output = command.env("ETCDCTL_PASS", "opensesame").output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(log.contains("ETCDCTL_PASS=***") && !log.contains("opensesame"), "{log}");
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

    let bench = run(&["bench", "put", "--total=1", "--endpoints", &server.client]);
    let text = stderr(bench);
    assert!(text.contains("user name is empty\nHint: ") && text.contains("--user"), "{text}");

    let mirror = ["--user=root:x7Gq-1", "make-mirror", "--prefix=a", "--dest-prefix=b"];
    let text = stderr(ctl(&[&mirror[..], &[&server.client]].concat()));
    assert!(text.contains("--dest-user") && !text.contains("--user"), "{text}");
    // The source is reachable, but the destination is a port that closes every connection.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let closing = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let bench = run(&["bench", "put", "--total=1", "--endpoints", &closing]);
    assert!(String::from_utf8(bench.stderr).unwrap().contains("Hint: the port may require TLS"));
    let mut command = quorate(&["ctl", "--endpoints", &server.client]);
    let mut child = command.args(mirror).arg(closing).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let hint = lines.find(|line| line.starts_with("Hint: "));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(hint.as_ref().is_some_and(|hint| hint.contains("--dest-cacert")), "{hint:?}");
}

/// `script` merges stdout and stderr in one terminal, as `docker exec -t` does.
#[test]
fn progress_appears_on_a_terminal_but_not_in_results_for_scripts() {
    let directory = tempdir().unwrap();
    let file = directory.path().join("s.db");
    Server::start(&directory.path().join("data"), &[]).ctl(&[
        "snapshot",
        "save",
        file.to_str().unwrap(),
    ]);
    // The lock keeps all commands waiting until one of them has drawn its progress.
    let lock = File::open(&file).unwrap();
    lock.lock().unwrap();
    let start = |line: &str| {
        let line = format!("\"$QUORATE\" utl {line} s.db --timeout=60s");
        let mut command = Command::new("script");
        command.args(["-qec", &line, "/dev/null"]).current_dir(directory.path());
        command.env("QUORATE", env!("CARGO_BIN_EXE_quorate")).env("TERM", "xterm");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap()
    };
    let parsed = ["snapshot status", "snapshot status -w json", "hashkv", "inspect -w json"];
    let parsed = parsed.map(start);
    let mut table = start("snapshot status -w table");
    let mut screen = Vec::new();
    while !String::from_utf8_lossy(&screen).contains("Waiting for the database lock") {
        let mut byte = [0];
        table.stdout.as_mut().unwrap().read_exact(&mut byte).expect("progress is drawn");
        screen.extend(byte);
    }
    lock.unlock().unwrap();
    assert!(stdout(table.wait_with_output().unwrap()).contains("TOTAL KEYS"));
    for child in parsed {
        let text = stdout(child.wait_with_output().unwrap());
        assert!(text.lines().count() == 1 && !text.contains('\x1b'), "{text:?}");
    }
}
