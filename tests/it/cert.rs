//! Tests the files and the errors of `quorate cert`. `compat/auth` uses the files in a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Output;

use base64::Engine as _;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::Value;
use tempfile::{TempDir, tempdir};

use crate::process::{Server, quorate};

/// The working directory of the commands.
struct Operator(TempDir);

impl Operator {
    fn new() -> Self {
        Self(tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn output(&self, line: &str) -> Output {
        // Only members on loopback belong to the tests, so no other address may be asked.
        let is_remote = line.starts_with("add-member") && !line.contains("=127.0.0.1:");
        let mut command = quorate(&["cert"]);
        command.args(line.split(' ')).args(is_remote.then_some("--offline"));
        command.env_remove("ETCDCTL_ENDPOINTS").current_dir(&self.0).output().unwrap()
    }

    /// Runs a command, and returns the existing files that it has changed or removed.
    fn changes(&self, line: &str) -> Vec<String> {
        let (before, output) = (files(self.0.path()), self.output(line));
        assert!(output.status.success(), "{line}: {output:?}");
        let changed = before.iter().filter(|(path, old)| fs::read(path).ok().as_ref() != Some(old));
        let name =
            |path: &Path| path.strip_prefix(self.path("certs")).unwrap().display().to_string();
        changed.map(|(path, _)| name(path)).collect()
    }

    /// Expects a command to fail with one line, and to change nothing.
    fn refuses(&self, line: &str, words: &str) {
        let (before, output) = (files(self.0.path()), self.output(line));
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(matches!(output.status.code(), Some(1 | 128)), "{line}: {text}");
        assert!(text.contains(words) && text.lines().count() == 1, "{line}: {text}");
        assert_eq!(files(self.0.path()), before, "{line}");
    }

    fn list(&self, paths: &str, field: &str) -> Vec<Value> {
        let output = self.output(&format!("list -w json {paths}"));
        let rows: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        rows.iter().map(|row| row[field].clone()).collect()
    }
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

/// An expired certificate and its key.
fn expired() -> (String, String) {
    let (mut parameters, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    parameters.not_after = date_time_ymd(2020, 1, 2);
    (parameters.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[test]
fn a_mistake_gets_one_line_and_changes_nothing() {
    let operator = Operator::new();
    for (line, words) in [
        ("init", "m1=10.0.0.1"),
        ("init a", "NAME=HOST"),
        ("init a=x,b=y", "blanks"),
        ("init a=https://x:2380", "instead of a URL"),
        ("init a=x b=10.0.0.256", "host name or IP"),
        ("init a=0.0.0.0", "host name or IP"),
        ("init a=x:65535", "ports from 1"),
        ("init a=x b=X:2380", "used twice"),
        ("init a=x a=y", "two members"),
        ("init a=x --days 0", "use 1 to"),
        ("init a=x --days 5000", "--ca-days"),
        ("renew", "cert init"),
        ("list", "check the path"),
    ] {
        operator.refuses(line, words);
    }
    operator.changes("init a=x");
    for (line, words) in [
        ("init b=y", "already exists"),
        ("add-member a=y", "already exists"),
        ("add-member b=x", "used twice"),
        ("add-user root", "already exists"),
        ("add-user ../ann", "invalid name"),
        ("add-user quorate-member", "another name"),
        ("renew a b", "named \"b\""),
        ("add-ca --dir certs/users/root", "kubeadm"),
    ] {
        operator.refuses(line, words);
    }
    fs::write(operator.path("certs/users/root/user.crt"), "").unwrap();
    operator.refuses("renew", "add root again");
}

#[test]
fn keys_are_private_and_only_the_requested_files_change() {
    let operator = Operator::new();
    operator.changes("init no=[fd00::1]:1000 b=b.example,*.lb.example --data-dir /d");
    assert!(operator.changes("add-member 3=c.example").is_empty());
    assert!(operator.changes("add-user ann").is_empty());
    assert_eq!(operator.changes("renew b"), ["members/b/member.crt"]);
    let changed = operator.changes("renew ann --new-keys");
    assert_eq!(changed, ["users/ann/user.crt", "users/ann/user.key"]);
    let mut keys = files(operator.0.path());
    keys.retain(|_, text| String::from_utf8_lossy(text).contains("PRIVATE KEY"));
    let modes = Vec::from_iter(keys.keys().map(|path| path.metadata().unwrap().mode() & 0o777));
    assert_eq!(modes, [0o600; 6]);
    let added = fs::read_to_string(operator.path("certs/members/3/config.yaml")).unwrap();
    for part in [
        "name: \"3\"\ndata-dir: \"/d\"\nlisten-client-urls: \"https://0.0.0.0:2379\"",
        "3=https://c.example:2380,b=https://b.example:2380,no=https://[fd00::1]:1001",
        "/certs/members/3/member.key",
    ] {
        assert!(added.contains(part), "{part}\n{added}");
    }
}

#[test]
fn a_new_member_gets_the_settings_that_the_others_share() {
    let operator = Operator::new();
    let file = |name: &str| operator.path(&format!("certs/members/{name}/config.yaml"));
    let read = |name: &str| fs::read_to_string(file(name)).unwrap();
    operator.changes("init a=10.0.0.1");
    let shared = ["quota-backend-bytes: 8000000000\n", "socket-options:\n  reuse-port: true\n"];
    let own = "wal-dir: /wal/a\nlisten-metrics-urls: http://10.0.0.1:1\nforce-new-cluster: true\n\
               auto-join-password: secret\n";
    let text = read("a").replacen("client-cert-auth: true", "client-cert-auth: false", 1);
    fs::write(file("a"), text + &shared.concat() + own).unwrap();
    let skipped = ["auto-join-password", "force-new-cluster", "listen-metrics-urls", "wal-dir"];
    for name in ["b", "c"] {
        let output = operator.output(&format!("add-member {name}={name}.example"));
        let warning = String::from_utf8(output.stderr).unwrap();
        assert!(warning.contains(&format!("copied: {};", skipped.join(", "))), "{warning}");
        let added = read(name);
        let mut copied = shared.iter().chain(&["auto-join: true", "client-cert-auth: false"]);
        assert!(copied.all(|it| added.contains(it)), "{added}");
        assert!(!skipped.iter().any(|it| added.contains(it)), "{added}");
    }
    fs::write(file("a"), read("a").replace("auto-join: true", "")).unwrap();
    let advice = String::from_utf8(operator.output("add-member d=z").stdout).unwrap();
    assert!(advice.contains("ctl member add d") && read("d").contains("existing"), "{advice}");
}

#[test]
fn a_replica_needs_a_place_and_stays_out_of_the_voters_list() {
    let operator = Operator::new();
    let file = |name: &str| operator.path(&format!("certs/members/{name}/config.yaml"));
    let read = |name: &str| fs::read_to_string(file(name)).unwrap();
    let advice = |line: &str| String::from_utf8(operator.output(line).stdout).unwrap();
    operator.changes("init a=v1");
    operator.refuses("add-member r1=far1 --replica", "max-learners of at least 2");
    fs::write(file("a"), read("a") + "max-learners: 2\n").unwrap();
    let steps = advice("add-member r1=far1 --replica");
    assert!(steps.contains("Start r1") && !steps.contains("initial-cluster"), "{steps}");
    for part in ["replica: true", "max-learners: 2", "a=https://v1:2380,r1=https://far1:2380"] {
        assert!(read("r1").contains(part), "{part}");
    }
    operator.refuses("add-member r2=far2 --replica", "max-learners of at least 3");

    let steps = advice("add-member b=v2");
    assert!(steps.ends_with("\"a=https://v1:2380,b=https://v2:2380\"\n"), "{steps}");
    assert!(steps.contains("of the voters a.\n") && !read("b").contains("replica: "), "{steps}");

    for name in ["a", "b", "r1"] {
        operator.refuses("add-member r2=far2 --replica", "every voter and replica");
        let text = read(name).replace("auto-join: true", "");
        fs::write(file(name), text.replace("max-learners: 2", "max-learners: 3")).unwrap();
    }
    assert!(advice("add-member r2=far2 --replica").contains("member add r2 --learner"));
    let steps = advice("add-member c=v3");
    assert!(steps.ends_with("c=https://v3:2380\"\n"), "{steps}");
    assert!(["r2", "c"].iter().all(|name| read(name).contains("r1=https://far1:2380")));

    for name in ["a", "b", "c", "r1", "r2"] {
        fs::remove_dir_all(file(name).parent().unwrap()).unwrap();
        // `c` is the last voter. After it, only replicas remain, and finally no member.
        if !["a", "b"].contains(&name) {
            operator.refuses("add-member d=v4", "no voter has a directory");
        }
    }
}

#[test]
fn the_running_cluster_overrules_outdated_files() {
    let operator = Operator::new();
    let directory = |name: &str| operator.path(&format!("certs/members/{name}"));
    let file = |name: &str| directory(name).join("config.yaml");
    let read = |name: &str| fs::read_to_string(file(name)).unwrap();
    let advice = |line: &str| String::from_utf8(operator.output(line).stdout).unwrap();
    let listeners = [(); 10].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let ports = listeners.map(|it| it.local_addr().unwrap().port());
    let [a, old, b, c, d] =
        [0, 2, 4, 6, 8].map(|at| format!("127.0.0.1:{}:{}", ports[at], ports[at + 1]));
    // The running member writes to its directory, which must not count as a change by a command.
    let volume = tempdir().unwrap();
    let [data, etc] =
        [volume.path().join("data"), operator.path("etc")].map(|path| path.display().to_string());
    operator.changes(&format!("init a={a} old={old} --data-dir {data} --install-dir {etc}"));
    fs::create_dir(&etc).unwrap();
    for (path, text) in files(&directory("a")) {
        fs::write(Path::new(&etc).join(path.file_name().unwrap()), text).unwrap();
    }
    let (add, endpoint) = (format!("add-member b={b}"), format!("127.0.0.1:{}", ports[0]));

    // Before the first start, only an endpoint that was named must answer.
    operator.refuses(&format!("{add} --endpoints {endpoint}"), "correct --endpoints");
    assert!(advice(&add).contains("Not checked against the running cluster: no member"));
    fs::remove_dir_all(directory("b")).unwrap();

    let current = read("a").replace(&format!(",old=https://127.0.0.1:{}", ports[3]), "");
    fs::write(file("a"), &current).unwrap();
    let server = Server::begin(&["--config-file", file("a").to_str().unwrap()]);
    server.line("serving client traffic securely");
    operator.refuses(&add, "old is no member");
    assert!(advice(&format!("{add} --offline")).contains("Not checked"));
    for name in ["old", "b"] {
        fs::remove_dir_all(directory(name)).unwrap();
    }
    for (outdated, words) in [
        (current.clone() + "replica: true\n", "a is a voter"),
        (current.replace(&format!(":{}", ports[1]), ":1"), "a has the peer URL"),
    ] {
        fs::write(file("a"), outdated).unwrap();
        operator.refuses(&add, words);
    }
    fs::write(file("a"), &current).unwrap();
    assert!(advice(&add).contains("Checked against the member list"));

    // A member that has yet to start stays in the list, and one without a directory is added.
    assert!(advice(&format!("add-member c={c}")).contains("That list lacks b."));
    fs::remove_dir_all(directory("a")).unwrap();
    let steps = advice(&format!("add-member d={d} --endpoints {endpoint}"));
    assert!(steps.contains("of the voters a, b, c.") && read("d").contains("\"a=https"), "{steps}");
}

#[test]
fn a_renewal_replaces_the_keys_only_under_a_new_ca() {
    let operator = Operator::new();
    operator.changes("init a=x");
    let has_new_key = |line| operator.changes(line).iter().any(|it| it.ends_with("member.key"));
    assert!(!has_new_key("renew"));
    operator.changes("add-ca");
    assert!(has_new_key("renew"));
    assert!(!has_new_key("renew"));
}

#[test]
fn a_certificate_that_is_not_yet_valid_is_not_ok() {
    let (operator, mut parameters) = (Operator::new(), CertificateParams::default());
    parameters.not_before = date_time_ymd(3000, 1, 2);
    let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
    fs::write(operator.path("a.crt"), certificate.pem()).unwrap();
    assert_eq!(operator.list("a.crt", "status"), ["future"]);
}

#[test]
fn a_renewal_adds_no_common_name() {
    let operator = Operator::new();
    for line in ["init a=x", "add-user proxy --no-common-name", "renew"] {
        operator.changes(line);
    }
    assert_eq!(operator.list("certs/users/proxy/user.crt", "subject"), ["OU=proxy"]);
}

#[test]
fn a_renewal_that_shortens_the_validity_warns() {
    let operator = Operator::new();
    operator.changes("init a=x --days 3000");
    assert!(operator.output("renew").stderr.ends_with(b"renew with --days\n"));
    assert!(operator.output("renew").stderr.is_empty());
}

#[test]
fn an_expired_or_lost_ca_is_replaced_in_order() {
    let operator = Operator::new();
    operator.changes("init a=x");
    let (certificate, key) = expired();
    fs::write(operator.path("certs/ca.key"), key).unwrap();
    operator.refuses("renew", "does not match");
    fs::write(operator.path("certs/ca.crt"), certificate).unwrap();
    operator.refuses("renew", "the CA expired at 2020-01-02");
    operator.changes("add-ca");
    operator.refuses("add-ca", "already being replaced");
    fs::remove_file(operator.path("certs/ca.key")).unwrap();
    operator.refuses("add-user ann", "add-ca");
    operator.changes("add-ca --ca-days 20");
    operator.changes("renew a");
    operator.refuses("remove-old-ca", "root still needs");
    assert!(operator.output("renew").stderr.starts_with(b"Warning: the certificates expire with"));
    let changed = operator.changes("remove-old-ca");
    assert_eq!(changed, ["ca.crt", "members/a/ca.crt", "old-ca.key", "users/root/ca.crt"]);
    assert_eq!(operator.list("certs", "status"), ["expiring"; 5]);
}

#[test]
fn the_files_of_kubeadm_are_listed_despite_a_damaged_one() {
    let operator = Operator::new();
    operator.changes("init a=x --days 29");
    let read = |name: &str| fs::read_to_string(operator.path(name)).unwrap();
    let data = base64::engine::general_purpose::STANDARD.encode(read("certs/users/root/user.crt"));
    fs::create_dir_all(operator.path("k/pki/etcd")).unwrap();
    for (name, text) in [
        ("k/admin.conf", format!("users:\n- user:\n    client-certificate-data: {data}\n")),
        ("k/pki/etcd/ca.crt", read("certs/ca.crt")),
        ("k/pki/etcd/peer.crt", expired().0),
        ("k/pki/etcd/peer-key.pem", expired().1),
        ("k/pki/empty.crt", String::new()),
    ] {
        fs::write(operator.path(name), text).unwrap();
    }
    operator.refuses("list k", "k/pki/empty.crt");
    symlink("..", operator.path("k/pki/cycle")).unwrap();
    let files = ["k/pki/etcd/peer.crt", "k/admin.conf", "k/pki/etcd/ca.crt"];
    assert_eq!(operator.list("k", "file"), files);
    assert_eq!(operator.list("k", "status"), ["expired", "expiring", "ok"]);
}
