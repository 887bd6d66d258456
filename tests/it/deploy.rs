//! Tests that the files in `deploy/`, the Procfile and the operator's manual use only flags that
//! the server has, and that they found a cluster of several members only with `--auto-join`.
//!
//! *Absent.* Running them: that needs systemd, containers and Kubernetes.

use std::collections::BTreeMap;
use std::path::Path;

use config::{Config, InitialCluster, Notice, Outcome, from_command_line};
use serde_json::Value;

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(root.join(path)).expect(path)
}

fn yaml(path: &str) -> Value {
    serde_saphyr::from_str(&read(path)).expect(path)
}

/// Parses a command line and its environment, and checks that they cause no warning.
fn understood(arguments: &[String], environment: &[(String, String)]) -> Box<Config> {
    match from_command_line(arguments, environment) {
        Ok(Outcome::Serve(config, notices)) => {
            let unknown = notices.iter().find(|notice| !matches!(notice, Notice::Used { .. }));
            assert_eq!(unknown, None);
            config
        }
        other => panic!("{arguments:?} {environment:?}: {other:?}"),
    }
}

/// Parses the `KEY=VALUE` lines of a systemd unit or an environment file. Keys may repeat.
fn pairs(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().filter(|line| !line.starts_with(['#', ';', '[']));
    let pair = |line: &str| line.split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned()));
    lines.filter(|line| !line.trim().is_empty()).map(|line| pair(line).expect(line)).collect()
}

/// Splits a line into words like a shell, supporting only single quotes.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (at, part) in line.split('\'').enumerate() {
        let is_quoted = at % 2 == 1;
        for (count, piece) in part.split(' ').enumerate() {
            match words.last_mut() {
                Some(last) if count == 0 || is_quoted => {
                    if is_quoted && count > 0 {
                        last.push(' ');
                    }
                    last.push_str(piece);
                }
                _ => words.push(piece.to_owned()),
            }
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

fn strings(value: &Value) -> Vec<String> {
    let list = value.as_array().expect("a list");
    list.iter().map(|word| word.as_str().expect("a text").to_owned()).collect()
}

#[test]
fn the_unit_is_ready_by_notify_and_its_environment_is_understood() {
    let unit = pairs(&read("deploy/systemd/quorate.service"));
    let of = |name: &str| {
        let found: Vec<_> = unit.iter().filter(|(key, _)| key == name).collect();
        assert_eq!(found.len(), 1, "{name}");
        found[0].1.clone()
    };
    assert_eq!(of("Type"), "notify");
    assert_eq!((of("User"), of("StateDirectoryMode")), ("etcd".to_owned(), "0700".to_owned()));
    let file = of("EnvironmentFile");
    assert!(file.ends_with("/quorate.env"), "{file}");
    let command = words(&of("ExecStart"));
    assert!(command[0].ends_with("/quorate"), "{command:?}");
    let text = read("deploy/systemd/quorate.env");
    let config = understood(&command[1..], &pairs(&text));
    assert_eq!(config.data_dir, format!("/var/lib/{}", of("StateDirectory")));
    assert!(config.auto_join.is_enabled);
    // The commented-out settings must be valid too.
    let all: Vec<_> = text.lines().map(|line| line.trim_start_matches("#ETCD_")).collect();
    let all: Vec<_> = all
        .into_iter()
        .zip(text.lines())
        .map(|(cut, line)| if cut == line { line.to_owned() } else { format!("ETCD_{cut}") })
        .collect();
    let all = pairs(&all.join("\n").replace("http://10", "https://10"));
    assert!(all.iter().any(|(name, _)| name == "ETCD_CERT_FILE"), "{all:?}");
    drop(understood(&[], &all));
}

#[test]
fn the_drop_in_puts_the_binary_of_the_unit_in_etcds_place() {
    let unit = pairs(&read("deploy/systemd/quorate.service"));
    let (_, command) = unit.iter().find(|(key, _)| key == "ExecStart").expect("a command");
    let drop_in = pairs(&read("deploy/systemd/etcd.service.d/quorate.conf"));
    let bound = format!("{command}:/usr/bin/etcd");
    assert_eq!(drop_in, [("BindReadOnlyPaths".to_owned(), bound)]);
}

#[test]
fn the_static_pod_asks_for_what_is_there() {
    let pod = yaml("deploy/kubernetes/etcd.yaml");
    let container = &pod["spec"]["containers"][0];
    let command = strings(&container["command"]);
    assert_eq!(command[0], "etcd");
    let flag = |name: &str| {
        let prefix = format!("--{name}=");
        let found = command.iter().find_map(|word| word.strip_prefix(&prefix));
        found.unwrap_or_else(|| panic!("no --{name}")).to_owned()
    };
    drop(understood(&command[1..], &[]));
    let metrics = net::Url::parse(&flag("listen-metrics-urls")).expect("a URL");
    for (probe, path) in
        [("livenessProbe", "/livez"), ("readinessProbe", "/readyz"), ("startupProbe", "/readyz")]
    {
        let get = &container[probe]["httpGet"];
        assert_eq!(get["path"], path);
        assert!(quorate_server::is_probe(path), "{path} is served");
        assert_eq!(get["port"].to_string(), metrics.port());
        assert_eq!(get["host"], metrics.host());
        assert_eq!(get["scheme"], "HTTP");
    }
    let mounts = container["volumeMounts"].as_array().expect("mounts");
    let is_mounted = |path: &str| {
        mounts.iter().any(|mount| path.starts_with(mount["mountPath"].as_str().expect("a path")))
    };
    for name in ["data-dir", "cert-file", "peer-key-file", "trusted-ca-file"] {
        assert!(is_mounted(&flag(name)), "--{name}");
    }
}

#[test]
fn the_containers_are_one_cluster() {
    let compose = yaml("deploy/compose.yaml");
    let common = compose["x-environment"].as_object().expect("a map");
    let mut clusters = BTreeMap::new();
    for (service, settings) in compose["services"].as_object().expect("a map") {
        let own = settings["environment"].as_object().expect("a map");
        let all = common.iter().chain(own.iter().filter(|(name, _)| *name != "<<"));
        let environment: BTreeMap<_, _> = all
            .map(|(name, value)| (name.clone(), value.as_str().expect("a text").to_owned()))
            .collect();
        let environment: Vec<_> = environment.into_iter().collect();
        let config = understood(&[], &environment);
        let cluster = InitialCluster::parse(&config.initial_cluster).expect("a cluster");
        let (_, urls) =
            cluster.members().find(|(name, _)| *name == config.name).expect("its own name");
        assert_eq!(urls, config.initial_advertise_peer_urls, "{service}");
        assert!(config.auto_join.is_enabled, "{service}");
        for port in settings["ports"].as_array().expect("a list") {
            assert!(port.as_str().expect("a text").starts_with("127.0.0.1:"), "{service}");
        }
        clusters.insert(config.name.clone(), cluster);
    }
    assert_eq!(clusters.len(), 3);
    assert!(clusters.values().all(|cluster| Some(cluster) == clusters.values().next()));
}

#[test]
fn the_image_runs_as_a_user_without_rights() {
    let file = read("deploy/Containerfile");
    let user = file.lines().find_map(|line| line.strip_prefix("USER ")).expect("a user");
    let (user, group) = user.split_once(':').expect("user and group");
    let number = |text: &str| text.parse::<u32>().expect("a number: no names need to be known");
    assert!(number(user) > 0 && number(group) > 0);
    assert!(file.contains(&format!("--chown={user}:{group} /own/ /")), "its volume is its own");
}

#[test]
fn the_members_of_the_procfile_are_one_cluster() {
    let mut members = 0;
    let text = read("Procfile");
    let lines = text.lines().map(|line| line.strip_prefix('#').unwrap_or(line));
    for (name, command) in lines.filter_map(|line| line.split_once(": target/release/quorate ")) {
        let config = understood(&words(command), &[]);
        assert_eq!(config.name, name);
        let cluster = InitialCluster::parse(&config.initial_cluster).expect("a cluster");
        cluster.check_founding(&config).expect("its own name and URLs");
        assert_eq!(config.auto_join.is_enabled, name != "infra4", "only infra4 uses `member add`");
        members += 1;
    }
    assert_eq!(members, 4, "three, and a learner to be switched on");
}

#[test]
fn the_examples_found_clusters_with_auto_join() {
    assert_eq!(yaml("deploy/quorate.yaml")["auto-join"], true);
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folders = ["getting-started", "tasks", "reference"].map(|it| root.join("docs").join(it));
    let pages = folders.iter().flat_map(|it| it.read_dir().unwrap()).map(|it| it.unwrap().path());
    let mut checked = 0;
    for page in pages.filter(|it| it.is_file()).chain([root.join("README.md")]) {
        let text = String::from_utf8_lossy(&std::fs::read(&page).unwrap()).replace("\\\n", " ");
        for command in text.lines().filter(|line| line.trim_start().starts_with("quorate --")) {
            let words = Vec::from_iter(command.split([' ', '=']));
            let has = |word| words.contains(&word);
            if has("--initial-cluster") && !has("existing") && !has("--proxy") {
                assert!(has("--auto-join"), "{}: {command}", page.display());
                checked += 1;
            }
        }
    }
    assert!(checked >= 5, "{checked} commands were found");
}

#[test]
fn the_manual_for_operators_names_only_existing_flags() {
    let commands = read("docs/reference/commands.md");
    let words = commands.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    // The flags of the tools, the placeholder `--flag`, and those of rsync.
    let foreign = ["flag", "chmod", "chown", "delay-updates"];
    let others = Vec::from_iter(words.filter_map(|word| word.strip_prefix("--")).chain(foreign));
    let pages = ["operations", "security", "limits", "monitoring", "backup", "troubleshooting"];
    let mut text = pages.map(|page| read(&format!("docs/tasks/{page}.md"))).concat();
    text.push_str(&read("docs/reference/findings.md"));
    let mut known = 0;
    for (at, _) in text.match_indices("--") {
        let before = text[..at].chars().next_back().unwrap_or(' ');
        let rest = &text[at + 2..];
        let end = rest.find(|c: char| !(c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'));
        let name = &rest[..end.unwrap_or(rest.len())];
        if name.is_empty() || name.starts_with('-') || before == '-' || before.is_alphanumeric() {
            continue;
        }
        assert!(config::is_flag(name) || others.contains(&name), "--{name} at {at}: {rest:.40}");
        known += 1;
    }
    assert!(known > 50, "{known} flags were found");
}
