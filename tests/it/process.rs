//! Test helpers that run the binary.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The timeout of every wait in a test.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A command for the binary under test, without inherited `ETCD_*` variables.
pub(crate) fn quorate(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCD_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs the binary with these arguments, and waits for its output.
pub(crate) fn run(arguments: &[&str]) -> Output {
    quorate(arguments).output().unwrap()
}

/// A running server process.
pub(crate) struct Server {
    child: Child,
    lines: Receiver<Value>,
    pub(crate) client: String,
    pub(crate) peer: String,
}

impl Server {
    /// Starts a member on free ports, and waits until it serves.
    pub(crate) fn start(directory: &Path, flags: &[&str]) -> Self {
        let data = format!("--data-dir={}", directory.join("m.etcd").display());
        let own = [
            "--name=m",
            &data,
            "--listen-client-urls=http://127.0.0.1:0",
            "--advertise-client-urls=http://127.0.0.1:2379",
            "--listen-peer-urls=http://127.0.0.1:0",
        ];
        let mut server = Self::begin(&[&own[..], flags].concat());
        server.serving();
        server
    }

    /// Starts a member with these flags.
    pub(crate) fn begin(flags: &[&str]) -> Self {
        let mut child = quorate(flags).stderr(Stdio::piped()).spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let (send, lines) = channel();
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                // Every log line must be a JSON object; `line` fails the test on any other.
                let line: Value = serde_json::from_str(&line).unwrap_or(Value::String(line));
                if send.send(line).is_err() {
                    return;
                }
            }
        });
        Self { child, lines, client: String::new(), peer: String::new() }
    }

    /// Waits until the member serves clients.
    pub(crate) fn serving(&mut self) {
        self.peer = address(&self.line("serving peer traffic"));
        self.client = address(&self.line("serving client traffic insecurely"));
    }

    /// Waits until the process exits on its own.
    pub(crate) fn ended(mut self) -> ExitStatus {
        let until = Instant::now() + TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < until, "the process did not exit");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits for a log line whose message starts with `msg`.
    pub(crate) fn line(&self, msg: &str) -> Value {
        loop {
            let line = self.lines.recv_timeout(TIMEOUT).expect(msg);
            assert!(line.is_object(), "not a log line: {line}");
            for field in ["level", "ts", "caller", "msg"] {
                assert!(line[field].as_str().is_some_and(|text| !text.is_empty()), "{line}");
            }
            if line["msg"].as_str().unwrap().starts_with(msg) {
                return line;
            }
        }
    }

    /// Sends a signal, and waits until the process exits.
    pub(crate) fn end(mut self, signal: Signal) -> ExitStatus {
        let pid = Pid::from_raw(self.child.id().cast_signed()).unwrap();
        kill_process(pid, signal).unwrap();
        self.child.wait().unwrap()
    }

    /// The peak resident memory of the process, in bytes.
    pub(crate) fn peak_memory(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().strip_suffix(" kB").unwrap().parse::<usize>().unwrap() * 1024
    }

    /// Runs a `ctl` command against this member, and returns its output.
    pub(crate) fn ctl(&self, words: &[&str]) -> String {
        let endpoint = format!("--endpoints={}", self.client);
        let output = run(&[
            &["ctl", &endpoint, "--dial-timeout=1m", "--command-timeout=1m"],
            words,
        ]
        .concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // These calls fail harmlessly if the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn address(line: &Value) -> String {
    line["address"].as_str().unwrap().to_owned()
}
