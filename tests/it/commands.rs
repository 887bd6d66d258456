//! Tests the rules that hold for every command of every tool. The commands and their arguments are
//! read from the help, so a new command is covered without a change here.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use tempfile::tempdir;

use crate::process::{Server, quorate, run};

/// The tools, each with its `ETCDCTL_API`.
const TOOLS: [(&str, &str); 7] = [
    ("ctl", "3"),
    ("ctl", "2"),
    ("utl", ""),
    ("backup", ""),
    ("cert", ""),
    ("preflight", ""),
    ("bench", ""),
];

/// A text that clears the screen in two ways, and reverses the text after it.
const PLANTED: &str = "a\x1b[2J\u{9b}2J\u{202e}z";

/// The commands that run until they are interrupted, or for a minute.
const LASTING: [&str; 10] = [
    "watch",
    "exec-watch",
    "lock",
    "elect",
    "register",
    "make-mirror",
    "keep-alive",
    "top",
    "perf",
    "datascale",
];

/// A command without subcommands.
struct Leaf {
    api: &'static str,
    words: Vec<String>,
    help: String,
}

/// What the commands of one test work on.
struct Subject<'a> {
    directory: &'a Path,
    endpoint: &'a str,
    /// The value of every key and name.
    name: &'a str,
    lease: &'a str,
    timeout: &'a str,
}

fn leaves() -> Vec<Leaf> {
    fn visit(api: &'static str, words: Vec<String>, found: &mut Vec<Leaf>) {
        let output = quorate(&[]).args(&words).arg("--help").env("ETCDCTL_API", api).output();
        let help = String::from_utf8(output.unwrap().stdout).unwrap();
        let lists = help.split("\n\n").filter_map(|part| part.split_once('\n'));
        let lists = lists.filter(|(title, _)| {
            title.len() < 30 && title.to_lowercase().trim_end_matches(':').ends_with("commands")
        });
        let names = lists.flat_map(|(_, list)| list.lines());
        let names = Vec::from_iter(names.filter_map(|line| line.split_whitespace().next()));
        for name in names.iter().filter(|name| !name.starts_with("help")) {
            visit(api, [&words[..], &[(*name).to_owned()]].concat(), found);
        }
        if names.is_empty() {
            found.push(Leaf { api, words, help });
        }
    }
    let mut found = Vec::new();
    for (tool, api) in TOOLS {
        visit(api, vec![tool.to_owned()], &mut found);
    }
    assert!(found.len() > 120, "the help has only {} commands", found.len());
    found
}

impl Leaf {
    fn name(&self) -> &str {
        self.words.last().unwrap()
    }

    fn title(&self) -> String {
        format!("{}{}", if self.api == "2" { "v2 " } else { "" }, self.words.join(" "))
    }

    /// The placeholders of the usage line, such as `<key>` or `[range_end]`.
    fn placeholders(&self) -> Vec<String> {
        let mut lines = self.help.lines().skip_while(|line| !line.eq_ignore_ascii_case("usage:"));
        let (_, usage) = lines.nth(1).unwrap().split_once(&self.words.join(" ")).unwrap();
        let (mut all, mut depth) = (vec![String::new()], 0);
        for letter in usage.chars() {
            depth += i32::from("<[({".contains(letter)) - i32::from(">])}".contains(letter));
            match letter {
                ' ' if depth == 0 => all.push(String::new()),
                _ => all.last_mut().unwrap().push(letter),
            }
        }
        let is_flag = |it: &str| it.contains("--") || it.starts_with('{');
        all.retain(|it| !["", "[flags]", "[options]"].contains(&it.as_str()) && !is_flag(it));
        all
    }

    /// A command line that keeps the command on `subject`, with a value for each placeholder that
    /// is mandatory, or else for all.
    fn line(&self, subject: &Subject<'_>, has_optional: bool) -> Vec<String> {
        let Subject { endpoint, name, lease, timeout, .. } = *subject;
        let mut line = self.words.clone();
        let mut placeholders = self.placeholders();
        placeholders.retain(|it| {
            has_optional || !it.starts_with('[') || it.contains("key") || it.contains("bash")
        });
        line.extend(placeholders.iter().map(|placeholder| {
            let known = [
                ("ttl", "600"),
                ("leaseID", lease),
                ("memberID", "1234"),
                ("revision", "1"),
                ("VERSION", "0.1"),
                ("read|", "read"),
                ("get|", "get"),
                ("bash|", "bash"),
                ("destination", endpoint),
                ("file", "s.db"),
                ("dir", "s.db"),
                ("program", "true"),
            ];
            let value = known.iter().find(|(part, _)| placeholder.contains(part));
            value.map_or(name, |(_, value)| value).to_owned()
        }));
        let backup = format!("file://{}/backup", subject.directory.display());
        for (flag, value) in [
            ("data-dir", "missing"),
            ("target-version", "3.6"),
            ("backup-from", &backup),
            ("wait", timeout),
            ("total", "1"),
            ("endpoints", endpoint),
        ] {
            if self.help.contains(&format!("  --{flag} ")) {
                line.push(format!("--{flag}={value}"));
            }
        }
        let global = match self.api {
            "2" => vec![
                "--no-sync".to_owned(),
                format!("--endpoints=http://{endpoint}"),
                format!("--timeout={timeout}"),
                format!("--total-timeout={timeout}"),
            ],
            "3" => {
                [("endpoints", endpoint), ("command-timeout", timeout), ("dial-timeout", timeout)]
                    .map(|(flag, value)| format!("--{flag}={value}"))
                    .to_vec()
            }
            _ => Vec::new(),
        };
        line.splice(1..1, global);
        line
    }

    /// Runs `command` with a transaction on stdin, for the commands that read it.
    fn output(&self, mut command: Command, subject: &Subject<'_>) -> Output {
        command.env("ETCDCTL_API", self.api).current_dir(subject.directory);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        if self.name() == "txn" {
            let _ = child.stdin.as_ref().unwrap().write_all(b"\nget a --prefix\n\n\n");
        }
        drop(child.stdin.take());
        child.wait_with_output().unwrap()
    }

    fn run(&self, line: &[String], subject: &Subject<'_>) -> Output {
        let mut command = Command::new("timeout");
        command.args(["60", env!("CARGO_BIN_EXE_quorate")]).args(line);
        self.output(command, subject)
    }
}

/// The address of a port that closes every connection.
fn closing_port() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
}

fn nothing<'a>(directory: &'a Path, endpoint: &'a str) -> Subject<'a> {
    Subject { directory, endpoint, name: "a", lease: "1", timeout: "50ms" }
}

#[test]
fn every_command_rejects_a_surplus_argument() {
    let (directory, endpoint) = (tempdir().unwrap(), closing_port());
    let subject = nothing(directory.path(), &endpoint);
    let mut wrong = Vec::new();
    for leaf in leaves() {
        if leaf.placeholders().iter().any(|it| it.contains("...") || it.contains("arguments")) {
            continue;
        }
        let line = [leaf.line(&subject, true), vec!["surplus".to_owned()]].concat();
        let output = leaf.run(&line, &subject);
        // The command would also fail for lack of a cluster, so the cause matters.
        let text = String::from_utf8_lossy(&output.stderr).to_lowercase();
        let is_notice =
            |line: &str| line.is_empty() || line.starts_with('{') || line.starts_with("deprecated");
        let first = text.lines().find(|line| !is_notice(line)).unwrap_or_default();
        let causes = ["argument", "arg(s)", " takes ", " needs ", "provide", "expected one"];
        if output.status.success() || !causes.iter().any(|cause| first.contains(cause)) {
            wrong.push(format!("{}: {}, {first}", leaf.title(), output.status));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_command_fails_without_its_cluster_or_file() {
    let (directory, endpoint) = (tempdir().unwrap(), closing_port());
    let subject = nothing(directory.path(), &endpoint);
    let mut wrong = Vec::new();
    for leaf in leaves() {
        let needs_nothing = ["version", "options", "completion"].contains(&leaf.name())
            || leaf.title() == "bench mvcc put";
        let mut line = leaf.line(&subject, false);
        // These commands wait for a cluster, but not for their first login.
        if leaf.api == "3" && LASTING.contains(&leaf.name()) {
            line.insert(1, "--user=a:b".to_owned());
        }
        let code = leaf.run(&line, &subject).status.code();
        if (code == Some(0)) != needs_nothing || matches!(code, None | Some(124)) {
            wrong.push(format!("{}: {code:?}", leaf.title()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Starts a member whose name, keys, values, user and role are [`PLANTED`]. Returns a lease too.
fn plant(directory: &Path) -> (Server, String) {
    let name = format!("--name={PLANTED}");
    let backup = format!("--backup-to=file://{}/backup", directory.display());
    let server = Server::start(directory, &[&name, &backup, "--enable-v2", "--bcrypt-cost=4"]);
    let lease = server.ctl(&["lease", "grant", "600"]).split(' ').nth(1).unwrap().to_owned();
    server.ctl(&["put", PLANTED, PLANTED, "--lease", &lease]);
    server.ctl(&["user", "add", PLANTED, "--no-password"]);
    server.ctl(&["role", "add", PLANTED]);
    server.ctl(&["role", "grant-permission", PLANTED, "read", PLANTED]);
    server.ctl(&["user", "grant-role", PLANTED, PLANTED]);
    server.ctl(&["snapshot", "save", directory.join("s.db").to_str().unwrap()]);
    let endpoint = format!("--endpoints=http://{}", server.client);
    let mut set = quorate(&["ctl", "--no-sync", "--total-timeout=1m", "--timeout=1m", &endpoint]);
    assert!(
        set.args(["set", PLANTED, PLANTED])
            .env("ETCDCTL_API", "2")
            .output()
            .unwrap()
            .status
            .success()
    );
    (server, lease)
}

/// A command that runs `program` on a terminal for at most `seconds`.
fn on_terminal(program: &Path, line: &[String], seconds: u32) -> Command {
    let words: String = line.iter().map(|word| format!(" '{word}'")).collect();
    let line = format!("timeout --foreground {seconds} \"$PROGRAM\"{words}");
    let mut command = Command::new("script");
    command.args(["-qec", &line, "/dev/null"]).env("PROGRAM", program).env("TERM", "dumb");
    command
}

fn has_control(output: &Output) -> bool {
    let text = String::from_utf8_lossy(&output.stdout);
    text.contains("\x1b[2J") || text.contains(['\u{9b}', '\u{202e}'])
}

#[test]
fn no_command_passes_a_stored_control_sequence_to_a_terminal() {
    let directory = tempdir().unwrap();
    let (server, lease) = plant(directory.path());
    let (directory, endpoint) = (directory.path(), &server.client);
    let subject = Subject { directory, endpoint, name: PLANTED, lease: &lease, timeout: "1m" };
    let mut leaves = leaves();
    // The commands that remove the planted text come last.
    leaves.sort_by_key(|leaf| ["del", "re", "rm"].iter().any(|it| leaf.name().starts_with(it)));
    let (mut wrong, mut escaping) = (Vec::new(), Vec::new());
    for leaf in leaves {
        let mut line = leaf.line(&subject, false);
        let flags = [("keys ", "--keys"), ("rev int ", "--rev=2"), ("detail ", "--detail")];
        let flags = flags.iter().filter(|(shown, _)| leaf.help.contains(&format!("  --{shown}")));
        line.extend(flags.map(|(_, flag)| (*flag).to_owned()));
        let is_lasting = LASTING.contains(&leaf.name()) || leaf.words[0] == "bench";
        // These would wait for typed input.
        let prompts = ["put", "set", "mk", "update", "add", "passwd"].contains(&leaf.name());
        let seconds = if is_lasting || prompts { 1 } else { 60 };
        let command = on_terminal(env!("CARGO_BIN_EXE_quorate").as_ref(), &line, seconds);
        let output = leaf.output(command, &subject);
        if has_control(&output) {
            wrong.push(leaf.title());
        } else if String::from_utf8_lossy(&output.stdout).contains(r"\u009b") {
            escaping.push(leaf.title());
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    for title in
        ["ctl get", "ctl user list", "ctl member list", "ctl lease timetolive", "v2 ctl get"]
    {
        assert!(escaping.iter().any(|it| it == title), "{title} is not in {escaping:#?}");
    }
}

#[test]
fn pipes_get_exact_bytes_and_the_link_keeps_its_exceptions() {
    let directory = tempdir().unwrap();
    let (server, _) = plant(directory.path());
    assert_eq!(server.ctl(&["get", PLANTED]), format!("{PLANTED}\n{PLANTED}\n"));
    assert_eq!(server.ctl(&["user", "list"]), format!("{PLANTED}\n"));
    let link = directory.path().join("etcdctl");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_quorate"), &link).unwrap();
    let etcdctl = |words: &[&str]| {
        let flags = ["--command-timeout=1m", "--endpoints", &server.client];
        let line = Vec::from_iter(flags.iter().chain(words).map(|word| (*word).to_owned()));
        let output = on_terminal(&link, &line, 60).stdin(Stdio::null()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output
    };
    assert!(has_control(&etcdctl(&["get", PLANTED])));
    assert!(!has_control(&etcdctl(&["user", "list"])));
    etcdctl(&["user", "add", "ann:"]);
    etcdctl(&["del", "", "--prefix"]);
    assert_eq!(server.ctl(&["get", PLANTED]), "");
}

#[test]
fn a_passphrase_on_stdin_is_taken_entirely() {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), &["--bcrypt-cost=4"]);
    let ctl = ["ctl", "--dial-timeout=1m", "--command-timeout=1m", "--endpoints", &server.client];
    let feed = |words: &[&str], input: &str| {
        let mut child =
            quorate(&ctl).args(words).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success(), "{words:?}");
    };
    feed(&["user", "add", "root", "--interactive=false"], "two words\r\n\n");
    server.ctl(&["auth", "enable"]);
    assert!(!run(&[&ctl[..], &["--user=root:two", "user", "list"]].concat()).status.success());
    // The new password comes first, and then that of the login.
    feed(&["--user=root", "user", "passwd", "root", "--interactive=false"], "a b c\ntwo words\n");
    server.ctl(&["--user=root:a b c", "user", "list"]);
}

#[test]
fn the_program_of_a_watch_gets_the_revision_of_each_change() {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), &[]);
    for value in ["a", "b", "c"] {
        server.ctl(&["put", "k", value]);
    }
    let program = r#"echo "at $ETCD_WATCH_REVISION"; [ "$ETCD_WATCH_VALUE" != '"c"' ]"#;
    let watch = ["ctl", "--endpoints", &server.client, "watch", "k", "--rev=2", "--", "sh", "-c"];
    let text = String::from_utf8(run(&[&watch[..], &[program]].concat()).stdout).unwrap();
    assert_eq!(
        Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix("at "))),
        ["2", "3", "4"]
    );
}
