//! Tests clusters of several server processes.

use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::tempdir;

use crate::process::{Server, run};

/// How long a cluster may take to elect a leader and accept a write.
const PATIENCE: Duration = Duration::from_secs(30);

const RETRY: Duration = Duration::from_millis(50);

/// A member's name, ports and directory, which outlive its process.
struct MemberConfig {
    name: String,
    client: u16,
    peer: u16,
    directory: PathBuf,
}

/// Returns a free port below the ephemeral range, so that the kernel cannot give it to another test
/// before the member binds it.
fn port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(20_000);
    loop {
        let port = NEXT.fetch_add(1, Ordering::Relaxed);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

fn members(root: &Path, count: usize) -> Vec<MemberConfig> {
    let member = |at| {
        let name = format!("m{at}");
        MemberConfig { client: port(), peer: port(), directory: root.join(&name), name }
    };
    (0..count).map(member).collect()
}

/// The value of `--initial-cluster` for these members.
fn initial(members: &[MemberConfig]) -> String {
    let each = |member: &MemberConfig| format!("{}=http://127.0.0.1:{}", member.name, member.peer);
    members.iter().map(each).collect::<Vec<_>>().join(",")
}

fn endpoints(members: &[MemberConfig]) -> String {
    let each = |member: &MemberConfig| format!("127.0.0.1:{}", member.client);
    members.iter().map(each).collect::<Vec<_>>().join(",")
}

impl MemberConfig {
    fn begin(&self, initial: &str, state: &str, more: &[&str]) -> Server {
        let client = format!("http://127.0.0.1:{}", self.client);
        let peer = format!("http://127.0.0.1:{}", self.peer);
        let flags = [
            format!("--name={}", self.name),
            format!("--data-dir={}", self.directory.display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster={initial}"),
            format!("--initial-cluster-state={state}"),
            "--initial-cluster-token=it".to_owned(),
        ];
        let flags: Vec<&str> =
            flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        Server::begin(&flags)
    }
}

/// Starts founding members and waits until all of them serve.
fn start_all(members: &[MemberConfig]) -> Vec<Server> {
    let initial = initial(members);
    let mut servers: Vec<_> =
        members.iter().map(|member| member.begin(&initial, "new", &[])).collect();
    servers.iter_mut().for_each(Server::serving);
    servers
}

/// Retries a `ctl` command until it succeeds, because the cluster may briefly have no leader.
fn ctl(endpoints: &str, words: &[&str]) -> String {
    let until = Instant::now() + PATIENCE;
    let flag = format!("--endpoints={endpoints}");
    loop {
        let output = run(&[&["ctl", &flag, "--command-timeout=1s"], words].concat());
        if output.status.success() {
            return String::from_utf8(output.stdout).unwrap();
        }
        assert!(Instant::now() < until, "{words:?}: {output:?}");
        std::thread::sleep(RETRY);
    }
}

/// Returns the index of the leader in `members`, according to their status.
fn leader(members: &[MemberConfig]) -> usize {
    let until = Instant::now() + PATIENCE;
    loop {
        let text = ctl(&endpoints(members), &["endpoint", "status", "-w", "json"]);
        let statuses: Value = serde_json::from_str(&text).unwrap();
        let leads = |status: &Value| {
            let status = &status["Status"];
            status["leader"] == status["header"]["member_id"]
        };
        let found =
            statuses.as_array().unwrap().iter().find(|status| leads(status)).map(|leader| {
                let endpoint = leader["Endpoint"].as_str().unwrap();
                members.iter().position(|member| endpoint.ends_with(&format!(":{}", member.client)))
            });
        if let Some(Some(at)) = found {
            return at;
        }
        assert!(Instant::now() < until, "there is no leader: {text}");
        std::thread::sleep(RETRY);
    }
}

/// Returns the HashKV of each member.
fn hashes(members: &[MemberConfig]) -> Vec<String> {
    let text = ctl(&endpoints(members), &["endpoint", "hashkv"]);
    text.lines().map(|line| line.split_once(", ").unwrap().1.to_owned()).collect()
}

#[test]
fn three_members_are_one_store_and_outlive_their_leader() {
    let root = tempdir().unwrap();
    let members = members(root.path(), 3);
    let mut servers: Vec<Option<Server>> = start_all(&members).into_iter().map(Some).collect();
    for (at, member) in members.iter().enumerate() {
        let key = format!("k{at}");
        let one = std::slice::from_ref(member);
        assert_eq!(ctl(&endpoints(one), &["put", &key, "1"]), "OK\n");
        let next = std::slice::from_ref(&members[(at + 1) % 3]);
        assert_eq!(ctl(&endpoints(next), &["get", &key]), format!("{key}\n1\n"), "at once");
    }

    let first = leader(&members);
    let killed = servers[first].take().unwrap().end(Signal::KILL);
    assert_eq!(killed.signal(), Some(9));
    let (others, all) = (&endpoints(&members), &members);
    ctl(others, &["put", "k0", "2"]);
    servers[first] = Some(members[first].begin(&initial(all), "new", &[]));
    servers[first].as_mut().unwrap().serving();
    let one = endpoints(std::slice::from_ref(&members[first]));
    assert_eq!(ctl(&one, &["get", "k0", "--print-value-only"]), "2\n");
    let hashes = hashes(&members);
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "{hashes:?}");

    let second = leader(&members);
    let ended = servers[second].take().unwrap().end(Signal::TERM);
    assert_eq!(ended.signal(), Some(15));
    ctl(others, &["put", "k0", "3"]);
}

#[test]
fn a_member_joins_and_is_removed() {
    let root = tempdir().unwrap();
    let members = members(root.path(), 2);
    let first = start_all(&members[..1]);
    let one = endpoints(&members[..1]);
    ctl(&one, &["put", "a", "1"]);

    let unknown = members[1].begin(&initial(&members), "existing", &[]);
    let line = unknown.line("discovery failed");
    let reason = line["error"].as_str().unwrap();
    assert!(reason.starts_with("error validating peerURLs {ClusterID:"), "{reason}");
    assert!(reason.ends_with(": member count is unequal"), "{reason}");
    assert_eq!(unknown.ended().code(), Some(1));

    let peer = format!("--peer-urls=http://127.0.0.1:{}", members[1].peer);
    ctl(&one, &["member", "add", "m1", &peer]);
    let mut second = members[1].begin(&initial(&members), "existing", &[]);
    second.serving();
    let two = endpoints(&members[1..]);
    assert_eq!(ctl(&two, &["get", "a"]), "a\n1\n");
    let listed = ctl(&two, &["member", "list"]);
    assert_eq!(listed.lines().filter(|line| line.contains(", started, ")).count(), 2, "{listed}");
    let line = listed.lines().find(|line| line.contains(", m1, ")).unwrap();
    let id = line.split(',').next().unwrap().to_owned();

    ctl(&one, &["member", "remove", &id]);
    let line = second.line("server error");
    let reason = "the member has been permanently removed from the cluster";
    assert_eq!(line["error"].as_str(), Some(reason));
    second.line("data-dir used by this member must be moved aside");
    assert_eq!(second.ended().code(), Some(0));
    ctl(&one, &["put", "a", "2"]);
    drop(first);
}

#[test]
fn one_of_two_goes_on_alone_when_it_is_forced_to() {
    let root = tempdir().unwrap();
    let members = members(root.path(), 2);
    let servers = start_all(&members);
    let one = endpoints(&members[..1]);
    ctl(&one, &["put", "a", "1"]);
    // Kill the second member. Stop the first gracefully, so that its database has all writes.
    let mut servers = servers.into_iter();
    let (first, second) = (servers.next().unwrap(), servers.next().unwrap());
    second.end(Signal::KILL);
    first.end(Signal::TERM);
    let mut alone = members[0].begin(&initial(&members), "new", &["--force-new-cluster"]);
    alone.line("forcing restart member");
    alone.serving();
    assert_eq!(ctl(&one, &["get", "a"]), "a\n1\n");
    ctl(&one, &["put", "a", "2"]);
    let listed = ctl(&one, &["member", "list"]);
    assert_eq!(listed.lines().count(), 1, "{listed}");
    alone.end(Signal::KILL);
    let mut again = members[0].begin(&initial(&members), "new", &[]);
    again.serving();
    assert_eq!(ctl(&one, &["get", "a", "--print-value-only"]), "2\n");
}
