//! Compares the parser's results and errors with those of real etcd.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

fn read(
    arguments: &[&str],
    environment: &[(&str, &str)],
) -> Result<(Config, Vec<Notice>), Refusal> {
    let environment: Vec<_> =
        environment.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    match from_command_line(&owned(arguments), &environment) {
        Ok(Outcome::Serve(config, notices)) => Ok((*config, notices)),
        Ok(other) => panic!("{arguments:?}: {other:?}"),
        Err((refusal, _)) => Err(refusal),
    }
}

fn config(arguments: &[&str]) -> Config {
    read(arguments, &[]).expect("valid").0
}

#[test]
fn invalid_flags_are_refused_in_gos_words() {
    for (arguments, expected) in [
        (&["--nosuch"][..], "flag provided but not defined: -nosuch"),
        (&["-nosuch=1"], "flag provided but not defined: -nosuch"),
        (
            &["--heartbeat-interval=abc"],
            "invalid value \"abc\" for flag -heartbeat-interval: parse error",
        ),
        (
            &["--heartbeat-interval=-1"],
            "invalid value \"-1\" for flag -heartbeat-interval: parse error",
        ),
        (
            &["--quota-backend-bytes=99999999999999999999"],
            "invalid value \"99999999999999999999\" for flag -quota-backend-bytes: value out of range",
        ),
        (
            &["--initial-cluster-state=foo"],
            "invalid value \"foo\" for flag -initial-cluster-state: invalid value",
        ),
        (
            &["--listen-client-urls=ftp://a:1"],
            "invalid value \"ftp://a:1\" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: ftp://a:1",
        ),
        (
            &["--max-concurrent-streams=x"],
            "invalid value \"x\" for flag -max-concurrent-streams: strconv.ParseUint: parsing \"x\": invalid syntax",
        ),
        (&["--pre-vote=maybe"], "invalid boolean value \"maybe\" for -pre-vote: parse error"),
        (&["--name"], "flag needs an argument: -name"),
        (&["--log-level=foo"], "unrecognized level: \"foo\" (--log-level)"),
        (&["---x"], "bad flag syntax: ---x"),
        (&["-=3"], "bad flag syntax: -=3"),
        (
            &["--v2-deprecation=not-yet"],
            "invalid value \"not-yet\" for flag -v2-deprecation: invalid value \"not-yet\"",
        ),
        (
            &["--listen-client-urls=127.0.0.1:1"],
            "invalid value \"127.0.0.1:1\" for flag -listen-client-urls: parse \"127.0.0.1:1\": first path segment in URL cannot contain colon; expected a scheme, such as http://, in front of each address",
        ),
    ] {
        let error = read(arguments, &[]).unwrap_err();
        assert!(matches!(error, Refusal::Syntax(_) | Refusal::UnknownFlag(_)), "{arguments:?}");
        let error = error.to_string();
        assert_eq!(error.lines().next(), Some(expected));
    }
}

#[test]
fn a_second_line_suggests_the_flag_or_the_form_of_the_value() {
    for (argument, hint) in [
        ("--datadir=d", Some("Did you mean --data-dir?")),
        ("--data_dir=d", Some("Did you mean --data-dir?")),
        ("--listen-client-url=u", Some("Did you mean --listen-client-urls?")),
        ("--electoin-timeout=1", Some("Did you mean --election-timeout?")),
        ("--quota=1", Some("Did you mean --quota-backend-bytes?")),
        ("--nosuch", None),
        ("-x", None),
        ("--log-level=loud", Some("Expected debug, info, warn, error, panic or fatal")),
        ("--initial-cluster-state=old", Some("Expected new or existing")),
        (
            "--corrupt-check-time=5",
            Some("Expected a duration with a unit, such as 500ms, 30s or 10m"),
        ),
        (
            "--election-timeout=1500us",
            Some("Expected whole milliseconds, such as 500, 500ms or 2s"),
        ),
    ] {
        let error = read(&[argument], &[]).expect_err(argument).to_string();
        assert_eq!(error.lines().nth(1), hint, "{argument}");
    }
    let (_, notices) = read(&[], &[("ETCD_DATADIR", "d"), ("ETCD_PORT", "1")]).expect("valid");
    let hint = "ETCD_DATADIR is unknown; did you mean ETCD_DATA_DIR?";
    assert_eq!(
        (notices.len(), &notices[1]),
        (
            3,
            &Notice::Misspelled {
                name: hint.split(' ').next().unwrap().to_owned(),
                line: hint.to_owned()
            }
        )
    );
}

#[test]
fn sizes_and_times_may_have_units() {
    let flags = [
        "--quota-backend-bytes=8GB",
        "--max-request-bytes=4MiB",
        "--bootstrap-defrag-threshold-megabytes=1GiB",
        "--election-timeout=1.5s",
        "--proxy-failure-wait=1m",
    ];
    let variables = [("ETCD_HEARTBEAT_INTERVAL", "50ms"), ("ETCD_AUTH_TOKEN_TTL", "1h")];
    let (given, _) = read(&flags, &variables).expect("valid");
    assert_eq!((given.quota(), given.max_request_bytes), (Some(8_000_000_000), 4 << 20));
    assert_eq!(given.bootstrap_defrag_threshold_megabytes, 1024);
    assert_eq!((given.election_timeout_ms, given.heartbeat_interval_ms), (1_500, 50));
    assert_eq!((given.proxy.failure_wait_ms, given.auth_token_ttl), (60_000, 3_600));
    // This is a hexadecimal number in etcd, not a number of bytes with the unit B.
    assert_eq!(config(&["--max-request-bytes=0x1B"]).max_request_bytes, 27);
    for flag in ["quota-backend-bytes=9999999TiB", "max-request-bytes=08", "auth-token-ttl=-1s"] {
        assert!(read(&[&format!("--{flag}")], &[]).is_err(), "{flag}");
    }
}

#[test]
fn variables_that_etcd_ignores_take_effect_with_a_warning() {
    let warnings = |notices: Vec<Notice>| -> Vec<String> {
        let text = |notice| {
            if let Notice::Warning(line) | Notice::Outdated { line, .. } = notice {
                Some(line)
            } else {
                None
            }
        };
        notices.into_iter().filter_map(text).collect()
    };
    let (proxy, notices) = read(&[], &[("ETCD_PROXY", "on")]).expect("valid");
    assert_eq!(proxy.proxy.mode, ProxyMode::On);
    assert!(warnings(notices)[0].starts_with("ETCD_PROXY starts an HTTP proxy instead of"));
    let (member, notices) = read(&[], &[("ETCD_DISCOVERY", "http://a:1/b")]).expect("valid");
    assert_eq!(member.discovery_url, "http://a:1/b");
    assert!(warnings(notices)[0].starts_with("ETCD_DISCOVERY makes a new member look for"));
    for (flags, variables) in [
        (&["--proxy=on", "--discovery=http://a:1/b"][..], &[][..]),
        (&[], &[("ETCD_PROXY", "off")]),
    ] {
        assert_eq!(warnings(read(flags, variables).expect("valid").1), [""; 0]);
    }
}

#[test]
fn the_example_file_is_valid_with_and_without_its_optional_settings() {
    let example = include_str!("../../../../deploy/quorate.yaml");
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quorate.yaml");
    // In the example, `#` marks an optional setting and `##` an explanation.
    let all_settings = example.replace("\n##", "\n #").replace("\n#", "\n");
    let all_settings = all_settings.replace("http://10", "https://10");
    for (text, has_tls) in [(example, false), (&all_settings, true)] {
        std::fs::write(&path, text).unwrap();
        let mut notices = Vec::new();
        let config = Config::from_file(path.to_str().unwrap(), &mut notices).expect("valid");
        assert_eq!(notices, []);
        assert_eq!(config.client_tls.client_cert_auth, has_tls);
        assert!(config.retention().expect("valid").is_some());
        let cluster = InitialCluster::parse(&config.initial_cluster).expect("valid");
        assert_eq!(cluster.check_founding(&config), Ok(()));
    }
}

#[test]
fn the_help_lists_all_commands_and_describes_each_flag_differently() {
    let usage = usage("etcd");
    assert!(usage.contains("\n  etcd [flags]\n") && !usage.contains("quorate"), "{usage}");
    for command in ["ctl", "utl", "bench", "gateway", "grpc-proxy", "help", "version"] {
        assert!(usage.contains(&format!("\n  {command}  ")), "{command}");
    }
    let mut seen = BTreeSet::new();
    for flag in flags::FLAGS.iter().filter(|flag| flag.group != flags::Group::Hidden) {
        assert!(seen.insert(flag.help), "--{} repeats a description", flag.name);
    }
}

#[test]
fn an_argument_that_is_not_a_flag_is_refused() {
    for (arguments, expected) in [
        (&["foo"][..], "\"foo\" is not a valid flag"),
        (&["--pre-vote", "false"], "\"false\" is not a valid flag; expected --pre-vote=false"),
        (&["--pre-vote", "--name=a", "false"], "\"false\" is not a valid flag"),
        (
            &["--config", "a.yaml"],
            "\"a.yaml\" is not a valid flag; expected --config-file instead of --config",
        ),
    ] {
        assert_eq!(read(arguments, &[]).err(), Some(Refusal::NotAFlag(expected.to_owned())));
    }
}

#[test]
fn invalid_configurations_are_refused_in_etcds_words() {
    for (arguments, expected) in [
        (
            &["--listen-client-urls=http://foo.com:1", "--advertise-client-urls=http://a:1"][..],
            "expected IP in URL for binding (http://foo.com:1)",
        ),
        (
            &["--initial-advertise-peer-urls=http://:1"],
            "--initial-advertise-peer-urls \"http://:1\" must be \"host:port\" (unexpected empty host (http://:1))",
        ),
        (
            &["--advertise-client-urls=http://:1"],
            "--advertise-client-urls \"http://:1\" must be in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\" (unexpected empty host (http://:1))",
        ),
        (
            &["--heartbeat-interval=300"],
            "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[300ms]",
        ),
        (&["--heartbeat-interval=0"], "--heartbeat-interval must be >0 (set to 0ms)"),
        (
            &["--election-timeout=60000"],
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
        ),
        (
            &["--auto-compaction-mode=foo"],
            "unknown auto-compaction-mode \"foo\"; expected periodic or revision",
        ),
        (
            &["--auto-compaction-mode="],
            "undefined auto-compaction-mode; expected periodic or revision",
        ),
        (&["--logger=foo"], "unknown logger option \"foo\""),
        (&["--log-format=foo"], "unknown log format: foo, supported values json, console"),
        (
            &["--discovery-fallback=proxy"],
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"",
        ),
        (
            &["--discovery-srv=a.b", "--initial-cluster=default=http://localhost:2380"],
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"",
        ),
        (&["--discovery-token=a"], "both --discovery-token and --discovery-endpoints must be set"),
        (
            &["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=-1"],
            "distributed tracing configurition is not valid: (tracing sampling rate must be positive)",
        ),
        (
            &["--enable-log-rotation", "--log-outputs=a,b"],
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        ),
        (
            &[
                "--enable-log-rotation",
                "--log-outputs=a",
                "--log-rotation-config-json={\"maxsize\":\"a\"}",
            ],
            "invalid log rotation config: json: cannot unmarshal string into Go struct field logRotationConfig.Logger.maxsize of type int",
        ),
        (
            &["--feature-gates=LeaseCheckpointPersist=true"],
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        ),
        (&["--log-outputs=a,default"], "multi logoutput for \"default\" is not supported yet"),
        (
            &["--auth-token=basic"],
            "--auth-token=basic: auth: invalid auth options: the token type must be simple or jwt",
        ),
        (&["--compact-hash-check-time=0"], "--compact-hash-check-time must be >0 (set to 0s)"),
    ] {
        assert_eq!(read(arguments, &[]).err(), Some(Refusal::Config(expected.to_owned())));
    }
    let refusal = read(&["--listen-client-urls=http://127.0.0.1:1"], &[]).err();
    assert_eq!(refusal, Some(Refusal::AdvertiseMissing));
}

#[test]
fn unsupported_flags_are_refused_by_name_and_defaults_are_not() {
    let refused =
        |arguments: &[&str]| read(arguments, &[]).err().map(|refusal| refusal.to_string());
    let flag = "--experimental-enable-v2v3=/v2";
    let expected = format!(
        "{flag}: storing v2 keys in the v3 key space is not supported; use --enable-v2 to serve \
         the v2 API"
    );
    assert_eq!(refused(&[flag]), Some(expected));
    for argument in [
        "--cert-file=",
        "--logger=zap",
        "--log-outputs=stderr",
        "--enable-grpc-gateway=false",
        "--auth-token=simple",
        "--auth-token=jwt,sign-method=RS256,pub-key=a",
        "--auth-token=",
        "--auto-tls=false",
        "--metrics=basic",
        "--feature-gates=FastLeaseKeepAlive=true",
        "--feature-gates=LeaseCheckpoint=true",
        "--feature-gates=AllAlpha=true,AllBeta=false",
        "--force-new-cluster",
        "--max-snapshots=3",
        "--max-learners=-1",
        "--backend-bbolt-freelist-type=array",
        "--v=2",
        "--enable-v2=false",
        "--proxy=off",
        "--proxy-read-timeout=0",
        "--log-package-levels=etcdserver=WARNING",
        "--debug",
    ] {
        assert_eq!(refused(&[argument]), None, "{argument}");
    }
}

#[test]
fn removed_flags_set_their_replacements() {
    let (config, notices) = read(
        &["--experimental-corrupt-check-time=3s", "--experimental-initial-corrupt-check"],
        &[("ETCD_EXPERIMENTAL_MAX_LEARNERS", "4"), ("ETCD_EXPERIMENTAL_ENABLE_V2V3", "/v2")],
    )
    .expect("valid");
    assert_eq!(config.corrupt_check_time, Duration::from_secs(3));
    assert!(config.gate(Gate::InitialCorruptCheck));
    assert_eq!(config.max_learners, 4);
    let lines: Vec<_> = notices
        .iter()
        .map(|notice| match notice {
            Notice::Warning(line) | Notice::Outdated { line, .. } => line.as_str(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(
        lines,
        [
            "--experimental-corrupt-check-time is deprecated in v3.6 and will be decommissioned in \
             v3.7. Use '--corrupt-check-time' instead.",
            "--experimental-initial-corrupt-check is deprecated in v3.6 and will be decommissioned \
             in v3.7. Use '--feature-gates=InitialCorruptCheck=true' instead.",
            "ETCD_EXPERIMENTAL_ENABLE_V2V3=/v2 is ignored, as in etcd 3.7: \
             --experimental-enable-v2v3=/v2: storing v2 keys in the v3 key space is not supported; \
             use --enable-v2 to serve the v2 API",
            "ETCD_EXPERIMENTAL_MAX_LEARNERS=4: --experimental-max-learners is deprecated in v3.6 \
             and will be decommissioned in v3.7. Use '--max-learners' instead.",
        ]
    );
    let unknown = read(&["--experimental-name=a"], &[]).expect_err("there was none");
    assert_eq!(unknown.to_string(), "flag provided but not defined: -experimental-name");
}

#[test]
fn a_file_overrides_all_flags_and_variables() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("etcd.yml");
    std::fs::write(&path, "name: from-file\n").unwrap();
    let path = path.to_str().unwrap().to_owned();
    let flag = format!("--config-file={path}");
    let (config, notices) = read(
        &[&flag, "--name=flag", "--heartbeat-interval=0", "--max-learners=3"],
        &[("ETCD_NAME", "variable"), ("ETCD_NONSENSE", "1")],
    )
    .expect("nothing but the file counts");
    assert_eq!((config.name.as_str(), config.max_learners), ("from-file", 1));
    assert_eq!(notices, [Notice::Loaded { path: path.clone() }]);
    let (config, _) = read(&["--name=flag"], &[("ETCD_CONFIG_FILE", &path)]).expect("valid");
    assert_eq!(config.name, "from-file");
    let refusal = read(&["--config-file=/nope"], &[]).expect_err("there is none");
    assert_eq!(refusal, Refusal::Config("open /nope: no such file or directory".to_owned()));
    assert!(matches!(read(&[&flag, "--nosuch"], &[]), Err(Refusal::UnknownFlag(_))));
}

#[test]
fn an_empty_backup_key_differs_from_none() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let flag = format!("--config-file={}", file.path().display());
    let keys = |arguments: &[&str], environment: &[(&str, &str)]| {
        read(arguments, environment).unwrap().0.backup.encrypt_to
    };
    let (empty, variable) = (Some(String::new()), [("ETCD_BACKUP_ENCRYPT_TO", "")]);
    assert_eq!((keys(&[], &[]), keys(&[&flag], &[])), (None, None));
    assert_eq!(keys(&["--backup-encrypt-to="], &[]), empty);
    assert_eq!(keys(&[], &variable), empty);
    assert_eq!(keys(&[&flag], &variable), empty);
    for text in ["", "''", "flag"] {
        std::fs::write(&file, format!("backup-encrypt-to: {text}\n")).unwrap();
        assert_eq!(keys(&[&flag], &[]).unwrap(), text.trim_matches('\''));
        assert_eq!(keys(&[&flag, "--backup-encrypt-to=flag"], &variable).unwrap(), "flag");
    }
}

#[test]
fn short_timeouts_between_members_are_raised() {
    let (config, notices) = read(&["--raft-read-timeout=1s"], &[]).expect("valid");
    assert_eq!(config.raft_read_timeout, Duration::from_secs(5));
    let expected = "raft-read-timeout increased to minimum value: 5s".to_owned();
    assert_eq!(notices, [Notice::Info(expected)]);
}

#[test]
fn flags_set_their_fields() {
    let given = config(&[
        "-name",
        "m1",
        "--quota-backend-bytes=0x10",
        "--pre-vote=false",
        "--unsafe-no-fsync",
        "--listen-client-urls",
        "http://127.0.0.1:2,http://127.0.0.1:1",
        "--advertise-client-urls=http://127.0.0.1:1",
        "--backend-batch-interval=1m0.5s",
    ]);
    assert_eq!(given.name, "m1");
    assert_eq!(given.quota(), Some(16));
    assert!(!given.pre_vote && given.unsafe_no_fsync);
    assert_eq!(given.listen_client_urls[0].port(), "1");
    assert_eq!(given.backend_batch_interval, Duration::from_millis(60_500));
    assert_eq!(config(&["--quota-backend-bytes=-1"]).quota(), None);
    assert_eq!(config(&[]).quota(), Some(2 << 30));
    assert_eq!(config(&[]).receive_bytes_max(), 2_097_152);
}

#[test]
fn the_name_decides_cluster_and_directory() {
    let mut named = config(&["--name=abc", "--initial-advertise-peer-urls=http://a:1,http://b:1"]);
    assert!(named.derive().data_dir);
    assert_eq!(named.initial_cluster, "abc=http://a:1,abc=http://b:1");
    assert_eq!(named.data_dir, "abc.etcd");
    let mut unnamed = config(&[]);
    assert!(unnamed.derive().data_dir);
    assert_eq!(unnamed.data_dir, "default.etcd");
}

#[test]
fn the_environment_is_read_and_logged() {
    let (config, notices) = read(
        &["--name=m1"],
        &[
            ("ETCD_SNAPSHOT_COUNT", "7"),
            ("ETCD_FOO", "1"),
            ("ETCDCTL_API", "3"),
            ("ETCD_DATA_DIR", ""),
        ],
    )
    .expect("valid");
    assert_eq!(config.snapshot_count, 7);
    assert!(config.data_dir.is_empty());
    assert_eq!(
        notices,
        [
            Notice::Used { name: "ETCD_SNAPSHOT_COUNT".to_owned(), value: "7".to_owned() },
            Notice::Unrecognized("ETCD_FOO=***".to_owned()),
            // An empty variable counts as unset, but etcd still logs it as unrecognized.
            Notice::Unrecognized("ETCD_DATA_DIR=".to_owned()),
        ]
    );
    assert_eq!(
        read(&["--name=m1"], &[("ETCD_NAME", "m2")]).err(),
        Some(Refusal::Shadowed("ETCD_NAME".to_owned()))
    );
    assert_eq!(
        read(&[], &[("ETCD_SNAPSHOT_COUNT", "abc")]).err(),
        Some(Refusal::Config(
            "invalid value \"abc\" for ETCD_SNAPSHOT_COUNT: parse error; expected a non-negative \
             64-bit integer"
                .to_owned()
        ))
    );
}

#[test]
fn help_and_version_win() {
    let outcome = |arguments: &[&str]| from_command_line(&owned(arguments), &[]);
    assert!(matches!(outcome(&["--name=a", "-h"]), Ok(Outcome::Help)));
    assert!(matches!(outcome(&["--version"]), Ok(Outcome::Version)));
    assert!(flag_listing().contains("  --data-dir '${name}.etcd'\n"));
}

#[test]
fn retention_depends_on_the_mode() {
    let retention = |mode: &str, text: &str| {
        config(&[
            &format!("--auto-compaction-mode={mode}"),
            &format!("--auto-compaction-retention={text}"),
        ])
        .retention()
    };
    assert_eq!(retention("periodic", "0"), Ok(None));
    assert_eq!(retention("periodic", "2"), Ok(Some(Retention::Period(Duration::from_secs(7_200)))));
    assert_eq!(retention("periodic", "90s"), Ok(Some(Retention::Period(Duration::from_secs(90)))));
    assert_eq!(retention("revision", "1000"), Ok(Some(Retention::Revisions(1000))));
    assert_eq!(
        retention("periodic", "xx"),
        Err("error parsing CompactionRetention: time: invalid duration \"xx\"; expected a number \
             of hours, or a duration such as 30m or 24h"
            .to_owned())
    );
}

#[test]
fn the_initial_cluster_must_have_this_member_and_its_urls() {
    let check = |arguments: &[&str]| {
        let config = config(arguments);
        InitialCluster::parse(&config.initial_cluster)
            .and_then(|cluster| cluster.check_founding(&config))
            .map_err(|error| error.to_string())
    };
    assert_eq!(check(&[]), Ok(()));
    let (one, other) = ("http://127.0.0.1:2380", "http://127.0.0.1:2381");
    let cluster = |urls: &[&str]| {
        let items: Vec<_> = urls.iter().map(|url| format!("default={url}")).collect();
        format!("--initial-cluster={}", items.join(","))
    };
    let own = |urls: &[&str]| format!("--initial-advertise-peer-urls={}", urls.join(","));
    // The expected errors were recorded from etcd 3.7.
    for (cluster, own, expected) in [
        (cluster(&[one]), own(&[one, one]), None),
        (cluster(&[one, other]), own(&[other, one]), None),
        (
            cluster(&[one]),
            own(&["http://localhost:2380"]),
            Some(
                "--initial-cluster has default=http://127.0.0.1:2380 but missing from --initial-advertise-peer-urls=http://localhost:2380 (resolved urls: \"http://localhost:2380\" != \"http://127.0.0.1:2380\")",
            ),
        ),
        (
            cluster(&[one, one]),
            own(&[one]),
            Some(
                "failed to resolve http://127.0.0.1:2380 to match --initial-cluster=default=http://127.0.0.1:2380 (len([\"http://127.0.0.1:2380\"]) != len([\"http://127.0.0.1:2380\" \"http://127.0.0.1:2380\"]))",
            ),
        ),
        (
            cluster(&[one]),
            own(&[one, other]),
            Some(
                "--initial-advertise-peer-urls has http://127.0.0.1:2381 but missing from --initial-cluster=default=http://127.0.0.1:2380,default=http://127.0.0.1:2381",
            ),
        ),
        (
            cluster(&[one, other]),
            own(&[one]),
            Some(
                "--initial-cluster has default=http://127.0.0.1:2381 but missing from --initial-advertise-peer-urls=http://127.0.0.1:2380 (len([\"http://127.0.0.1:2380\"]) != len([\"http://127.0.0.1:2380\" \"http://127.0.0.1:2381\"]))",
            ),
        ),
    ] {
        assert_eq!(check(&[&cluster, &own]).err().as_deref(), expected, "{cluster} {own}");
    }
    for (arguments, expected) in [
        (
            &["--initial-cluster=a=http://127.0.0.1:2380"][..],
            "couldn't find local name \"default\" in the initial cluster configuration",
        ),
        (
            &["--initial-cluster=default=http://127.0.0.1:2389"],
            "--initial-cluster has default=http://127.0.0.1:2389 but missing from --initial-advertise-peer-urls=http://localhost:2380 (resolved urls: \"http://localhost:2380\" != \"http://127.0.0.1:2389\")",
        ),
        (
            &["--initial-cluster=="],
            "error setting up initial cluster: URL scheme must be http, https, unix, or unixs: ",
        ),
        (
            &["--initial-cluster=default=http://localhost:2380,b=http://localhost:2380"],
            "initial cluster b=http://localhost:2380,default=http://localhost:2380 has duplicate url",
        ),
    ] {
        assert_eq!(check(arguments), Err(expected.to_owned()));
    }
}

#[test]
fn secrets_of_the_environment_are_not_logged() {
    let environment = [
        ("ETCD_DISCOVERY_PASSWORD", "pw"),
        ("ETCD_DISCOVERY_USER", "root:pw"),
        ("ETCD_ROOT_PASSWORD", "pw"),
        ("ETCD_USER", "root:pw"),
        ("ETCD_INITIAL_CLUSTER_TOKEN", "shown"),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let notices = match from_command_line(&[], &environment) {
        Ok(Outcome::Serve(_, notices)) | Err((_, notices)) => notices,
        Ok(other) => panic!("{other:?}"),
    };
    let logged = format!("{notices:?}");
    assert!(!logged.contains("pw") && logged.contains("shown"), "{logged}");
    assert!(logged.contains("ETCD_ROOT_PASSWORD=***"), "{logged}");
}

#[test]
fn flags_without_effect_are_reported() {
    let config =
        config(&["--socket-reuse-address", "--snapshot", "--downgrade-check-time=1s", "--name=a"]);
    let flags: Vec<_> = config.flags_without_effect().map(|(flag, _)| flag).collect();
    assert_eq!(flags, ["socket-reuse-address", "downgrade-check-time", "snapshot"]);
}

#[test]
fn the_defaults_come_from_the_table_of_flags() {
    let config = Config::default();
    assert_eq!((config.snapshot_count, config.max_concurrent_streams), (10_000, u32::MAX));
    assert_eq!((config.data_dir.as_str(), config.given.len()), ("", 0));
    assert_eq!(config.initial_cluster, format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}"));
    assert_eq!(AutoJoin::default().user, "root");
    assert_eq!(format!("{:?}", config.log), format!("{:?}", logging::Settings::default()));
    let zero = Config { snapshot_count: 0, max_wals: 7, ..config };
    assert_eq!(zero.or_default(|it| it.snapshot_count), 10_000);
    assert_eq!(zero.or_default(|it| it.max_wals), 7);
}

#[test]
fn shared_settings_are_comparable_and_hold_no_secret() {
    let mut config = Config::default();
    for (name, text) in [
        ("name", "m1"),
        ("auto-join-password", "hunter2"),
        ("discovery-user", "root:hunter2"),
        ("backup-to", "s3://key:hunter2@bucket"),
        ("key-file", "hunter2.pem"),
        ("peer-cert-allowed-cn", "b, a"),
        ("backup-retention", "1d"),
    ] {
        flags::find(name).unwrap().set(&mut config, text).unwrap();
    }
    let shared = BTreeMap::from_iter(config.shared_settings());
    assert!(!shared.contains_key("name") && shared.values().all(|it| !it.contains("hunter2")));
    let names = ["key-file", "peer-cert-allowed-cn", "backup-retention", "max-txn-ops"];
    assert_eq!(names.map(|name| shared[name].as_str()), ["set", "a,b", "24h0m0s", "128"]);
}
