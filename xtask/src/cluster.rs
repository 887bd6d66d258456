//! Runs a local cluster for experiments until ctrl-c, on the ports of etcd's Procfile.
//!
//! Each member has its own process group, so that ctrl-c reaches only this program, which then
//! stops the members gracefully. A member that exits is reported but not restarted, so that users
//! can watch the cluster tolerate the failure.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::job::Job;

/// The maximum cluster size. Member n uses ports above n * 10,000, so a seventh would not fit.
const MEMBERS_MAX: u16 = 6;

/// How often the member processes are polled.
const POLL: Duration = Duration::from_millis(100);

/// How long members have to stop before they are killed.
const STOP_MAX: Duration = Duration::from_secs(15);

/// A member process, and whether its exit was reported.
struct Member {
    name: String,
    child: Child,
    has_exited: bool,
}

/// The client port of a member, as in etcd's Procfile. The first member uses 2379.
fn client_port(number: u16) -> u16 {
    if number == 1 { 2_379 } else { number * 10_000 + 2_379 }
}

fn peer_port(number: u16) -> u16 {
    number * 10_000 + 2_380
}

/// Runs `count` members until ctrl-c.
pub(crate) fn run(root: &Path, count: &str) -> Result<()> {
    let count: u16 =
        count.parse().with_context(|| format!("{count:?} is not a valid number of members"))?;
    ensure!((1..=MEMBERS_MAX).contains(&count), "1 to {MEMBERS_MAX} members can be started");
    Job::cargo(&["build", "--release"]).run(root)?;
    let asked_to_stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&asked_to_stop))?;
    }
    let directory = root.join("target").join("cluster");
    fs::create_dir_all(&directory)?;
    let initial: Vec<_> = (1..=count)
        .map(|number| format!("infra{number}=http://127.0.0.1:{}", peer_port(number)))
        .collect();
    let mut members = Vec::new();
    for number in 1..=count {
        match start(root, &directory, number, &initial.join(",")) {
            Ok(member) => members.push(member),
            Err(error) => {
                stop(&mut members);
                return Err(error);
            }
        }
    }
    let endpoints: Vec<_> =
        (1..=count).map(|number| format!("127.0.0.1:{}", client_port(number))).collect();
    println!(
        "\n{count} members, with their data in {}; ctrl-c stops them\n\n  \
         target/release/quorate ctl --endpoints {} endpoint status -w table\n",
        directory.display(),
        endpoints.join(",")
    );
    watch(&mut members, &asked_to_stop)?;
    stop(&mut members);
    Ok(())
}

fn start(root: &Path, directory: &Path, number: u16, initial: &str) -> Result<Member> {
    let name = format!("infra{number}");
    let client = format!("http://127.0.0.1:{}", client_port(number));
    let peer = format!("http://127.0.0.1:{}", peer_port(number));
    let mut command = Command::new(root.join("target/release/quorate"));
    command
        .args(["--auto-join", "--name", &name])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster-token", "etcd-cluster-1", "--initial-cluster", initial])
        .args(["--initial-cluster-state", "new", "--log-outputs", "stderr"])
        .current_dir(directory)
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0);
    let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
    if let Some(lines) = child.stderr.take() {
        let name = name.clone();
        std::thread::spawn(move || copy(&name, lines));
    }
    Ok(Member { name, child, has_exited: false })
}

/// Prints a member's log lines, each prefixed with the member's name.
fn copy(name: &str, lines: ChildStderr) {
    for line in BufReader::new(lines).lines() {
        let Ok(line) = line else { return };
        println!("{name} | {line}");
    }
}

/// Waits until the user requests a stop. Fails if all members have exited.
fn watch(members: &mut [Member], asked_to_stop: &AtomicBool) -> Result<()> {
    while !asked_to_stop.load(Ordering::Relaxed) {
        std::thread::sleep(POLL);
        for member in members.iter_mut().filter(|member| !member.has_exited) {
            if let Some(status) = member.child.try_wait()? {
                println!("{} | exited: {status}", member.name);
                member.has_exited = true;
            }
        }
        if members.iter().all(|member| member.has_exited) {
            bail!("all members have exited");
        }
    }
    Ok(())
}

/// Stops all members with SIGTERM, and kills those that do not exit in time.
fn stop(members: &mut [Member]) {
    for member in members.iter().filter(|member| !member.has_exited) {
        // Ignore the error if the process has already exited.
        let _gone = kill_process(Pid::from_child(&member.child), Signal::TERM);
    }
    let until = Instant::now() + STOP_MAX;
    for member in members.iter_mut() {
        while matches!(member.child.try_wait(), Ok(None)) {
            if Instant::now() >= until {
                println!("{} | did not stop in time; killing it", member.name);
                drop(member.child.kill());
            }
            std::thread::sleep(POLL);
        }
    }
}
