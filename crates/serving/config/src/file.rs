//! Reads the configuration file, which is YAML or JSON.
//!
//! ```text
//!  bytes ─► text ─► YAML ─► JSON ─► keys (flatten, apply) ─► deferred values ─► Config
//!                                 └─► removed keys, unknown keys
//! ```
//!
//! *Invariants.* With a configuration file, flags and environment variables are ignored. The
//! exceptions are the raft timeouts, which have no key in the file, and `--backup-encrypt-to`.
//!
//! *Contract.* `configYAML.configFromFile` in `server/embed/config.go` of etcd v3.7, and
//! `sigs.k8s.io/yaml`.

use std::cmp::Reverse;

use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, NonFiniteFloatPolicy};

use super::backup::ENCRYPT_TO;
use super::check::Invalid;
use super::flags::{DEFAULT, FLAGS, find, similar};
use super::json;
use super::keys::{self, Deferred, Flat, ValueError};
use super::overridden::misplaced;
use super::parse::{Notice, Refusal, check_log_level, review_v2_settings};
use super::removed::{RemovedFlag, find_removed};
use super::syntax::{DROP_V2_DATA, GATES, ORIGINS, parse_urls};
use super::value::Form;
use super::{ClusterState, Config, text};

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// A configuration file, for pointing error messages at its lines.
struct Source<'a> {
    path: &'a str,
    text: &'a str,
}

impl Source<'_> {
    /// The line that sets a dotted key, counted from 1. If the key comes from a YAML anchor, this
    /// is the line of its section.
    fn line_of(&self, key: &str) -> Option<usize> {
        let lines_with = |name: &str| {
            let pattern = format!(" {name}:");
            let lines = (1..).zip(first_document(self.text).lines());
            lines.filter(move |(_, line): &(usize, &str)| {
                let code = line.split('#').next().unwrap_or_default().to_lowercase();
                let code = code.replace(['"', '\''], "").replace(['{', ',', '\t'], " ");
                format!(" {code}").contains(&pattern)
            })
        };
        let mut names = key.split('.');
        // The top-level key is the least indented match. Of two such matches, the later one wins.
        let rank = |(number, line): &(usize, &str)| {
            (Reverse(line.len() - line.trim_start().len()), *number)
        };
        let (top, _) = lines_with(names.next()?).max_by_key(rank)?;
        Some(names.fold(top, |section, name| {
            let mut numbers = lines_with(name).map(|(number, _)| number);
            numbers.find(|number| *number >= section).unwrap_or(section)
        }))
    }

    /// The error for an invalid `key`.
    fn error(&self, key: &str, reason: String) -> Refusal {
        Refusal::File { path: self.path.to_owned(), line: self.line_of(key), reason }
    }

    /// Puts the location of `key` in front of `reason`.
    fn locate(&self, key: &str, reason: &str) -> String {
        format!("{}: {reason}", location(self.path, self.line_of(key)))
    }
}

/// Formats a place in a file as `path:line`, or as `path` if the line is unknown.
pub(crate) fn location(path: &str, line: Option<usize>) -> String {
    line.map_or_else(|| path.to_owned(), |line| format!("{path}:{line}"))
}

impl Config {
    /// Reads and validates the configuration file at `path`, and adds warnings to `notices`.
    pub fn from_file(path: &str, notices: &mut Vec<Notice>) -> Result<Self, Refusal> {
        let in_file = |reason| Refusal::File { path: path.to_owned(), line: None, reason };
        let text = decode(&read_bytes(path).map_err(Refusal::Config)?).map_err(in_file)?;
        let file = to_json(&text).map_err(in_file)?;
        let mut read = Self::from_json(&file, &Source { path, text: &text }, notices);
        if let Err(
            Refusal::File { reason, .. } | Refusal::Plain(reason) | Refusal::Syntax(reason),
        ) = &mut read
        {
            *reason += &text::yaml_hint(&text, None);
        } else if let Some(found) = text::no_break_space(&text) {
            notices.push(Notice::Warning(format!("{path}: {found}")));
        }
        read
    }

    fn from_json(
        file: &Value,
        source: &Source<'_>,
        notices: &mut Vec<Notice>,
    ) -> Result<Self, Refusal> {
        let Source { path, text } = *source;
        if file.is_null() && !text.trim().is_empty() {
            let message = format!("{path} contains no settings, so all defaults apply");
            notices.push(Notice::Warning(message));
        }
        let invalid = |error: ValueError| source.error(&error.key, error.to_string());
        let mut flat = Flat::default();
        flat.add_section("", file).map_err(invalid)?;
        let mut config = Self { config_file: path.to_owned(), ..Self::default() };
        let (deferred, mut ignored) = keys::apply(&flat.values, &mut config).map_err(invalid)?;
        let is_set = |flag| keys::key_of(flag).is_some_and(|key| flat.values.contains_key(key));
        config.given = FLAGS.iter().filter(|flag| is_set(flag)).map(|flag| flag.name).collect();
        let line = |key: &String| Some((key.clone(), source.line_of(key)?));
        config.file_lines = flat.values.keys().filter_map(line).collect();
        config.file_values = flat.values;
        config.parse_deferred(&deferred, file, source)?;
        config.fill_file_defaults();
        if config.given.contains(ENCRYPT_TO) {
            // Unlike other keys, this one also counts without a value.
            config.backup.encrypt_to.get_or_insert_default();
        }
        for (key, value) in flat.unknown {
            if let Some(removed) = find_removed(&key) {
                notices.extend(config.apply_removed(removed, &value));
                config.file_values.insert(key, value);
            } else if !value.is_null() {
                // The last part of a nested key is compared, which also finds misplaced keys.
                let name = key.rsplit('.').next().unwrap_or_default();
                // The chart's values have a section `restore`.
                let typed =
                    if value.get("from").is_some() { &format!("{name}-from") } else { name };
                if let Some(meant) = super::restore::meant_by(typed.trim_start_matches("etcd_")) {
                    let reason = format!("{key} is unknown; write {meant}, without indentation");
                    return Err(source.error(&key, reason));
                }
                if let Some((key, reason)) = misplaced(&config, &key, &value) {
                    return Err(source.error(&key, reason));
                }
                if let Some(meant) = similar(name).and_then(find).and_then(keys::key_of) {
                    let hint = format!("{key} is unknown; did you mean {meant}?");
                    notices.push(Notice::Warning(source.locate(&key, &hint)));
                }
                ignored.push(key);
            }
        }
        config.check_unread(source)?;
        if !ignored.is_empty() {
            notices.push(Notice::IgnoredKeys { path: path.to_owned(), keys: ignored });
        }
        let name_key = |key: &str| Some(source.locate(key, &format!("the key `{key}`")));
        review_v2_settings(&mut config, name_key, notices);
        check_log_level(&config)
            .map_err(|reason| Refusal::Syntax(source.locate("log-level", &reason)))?;
        config.validate().map_err(|Invalid { keys, reason }| {
            let line = keys.iter().find_map(|key| source.line_of(key));
            Refusal::File { path: path.to_owned(), line, reason }
        })?;
        Ok(config)
    }

    /// Fails if a protection is only in a part of the file that does not count.
    fn check_unread(&self, source: &Source<'_>) -> Result<(), Refusal> {
        let rest = &source.text[first_document(source.text).len()..];
        for (part, cause) in [
            (
                parse(source.text, DuplicateKeyPolicy::FirstWins),
                "its section is repeated; merge them",
            ),
            (to_json(rest), "it follows the end of the first YAML document; remove the `---`"),
        ] {
            let mut entries = part.iter().filter_map(Value::as_object).flatten();
            let lost = entries.find_map(|(key, value)| misplaced(self, &key.to_lowercase(), value));
            if let Some((key, _)) = lost {
                return Err(source.error(&key, format!("{key} has no effect, because {cause}")));
            }
        }
        Ok(())
    }

    /// Puts the file and the line of `key` in front of `reason`, if the file sets `key`.
    pub fn locate(&self, key: &str, reason: &str) -> String {
        match self.file_lines.get(key) {
            Some(line) => format!("{}:{line}: {reason}", self.config_file),
            None => reason.to_owned(),
        }
    }

    /// Parses the values that etcd parses only after all keys have passed the type check.
    fn parse_deferred(
        &mut self,
        deferred: &Deferred,
        file: &Value,
        source: &Source<'_>,
    ) -> Result<(), Refusal> {
        let text = |key: &str| deferred.get(key).map_or("", String::as_str);
        GATES
            .set(&mut self.feature_gates, text("feature-gates"))
            .map_err(|reason| source.error("feature-gates", reason))?;
        // etcd rejects a null section here, although its JSON decoder accepts one.
        let section = "peer-transport-security";
        if file.get(section).is_some_and(Value::is_null) {
            return Err(source.error(section, format!("invalid {section}")));
        }
        for (key, urls) in [
            ("listen-peer-urls", &mut self.listen_peer_urls),
            ("listen-client-urls", &mut self.listen_client_urls),
            ("listen-client-http-urls", &mut self.listen_client_http_urls),
            ("initial-advertise-peer-urls", &mut self.initial_advertise_peer_urls),
            ("advertise-client-urls", &mut self.advertise_client_urls),
            ("listen-metrics-urls", &mut self.listen_metrics_urls),
        ] {
            // etcd's error message uses the wrong name for one key.
            let name = if key == "advertise-client-urls" { "advertise-peer-urls" } else { key };
            if !text(key).is_empty() {
                *urls = parse_urls(text(key)).map_err(|error| {
                    let reason = format!("unexpected error setting up {name}: {error}");
                    Refusal::Plain(source.locate(key, &reason))
                })?;
            }
        }
        // etcd panics on an invalid origin, so the exit code is 2.
        ORIGINS.set(&mut self.cors, text("cors")).map_err(|reason| {
            let reason = format!("new UniqueURLs should never fail: {reason} (cors)");
            Refusal::Syntax(source.locate("cors", &reason))
        })?;
        self.drops_v2_data = text("v2-deprecation") == DROP_V2_DATA;
        match text("initial-cluster-state") {
            "" | "new" => self.initial_cluster_state = ClusterState::New,
            "existing" => self.initial_cluster_state = ClusterState::Existing,
            other => self.unknown_state = Some(other.to_owned()),
        }
        Ok(())
    }

    /// Fills in the defaults that depend on other keys.
    fn fill_file_defaults(&mut self) {
        let is_discovered = !self.discovery_srv.is_empty() || self.discovers();
        if is_discovered && self.initial_cluster == DEFAULT.initial_cluster {
            self.initial_cluster.clear();
        }
        self.self_signed_cert_validity = self.or_default(|it| it.self_signed_cert_validity);
        self.log.outputs = self.or_default(|it| it.log.outputs.clone());
    }

    /// Applies a key that only older etcd versions know, and returns the warning to log. etcd 3.7
    /// ignores such keys, so an invalid or unsupported value is not an error.
    pub(crate) fn apply_removed(&mut self, removed: &RemovedFlag, value: &Value) -> Option<Notice> {
        let key = removed.name;
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Array(items) => {
                items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
            }
            Value::Number(number) if removed.form() == Form::Duration => format!("{number}ns"),
            Value::Null => return None,
            other => other.to_string(),
        };
        // The sample files of old etcd versions contain this empty default.
        if key == "log-package-levels" && text.is_empty() {
            return None;
        }
        removed.set_leniently(self, &text, &format!("{key} in the configuration file"))
    }
}

/// Reads a YAML file as text.
pub(super) fn read(path: &str) -> Result<String, String> {
    decode(&read_bytes(path)?).map_err(|reason| format!("{path}: {reason}"))
}

fn read_bytes(path: &str) -> Result<Vec<u8>, String> {
    platform::file::read(path, FILE_BYTES_MAX)
        .map_err(|error| platform::file::describe(path, &error))
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    text::decode(bytes).map_err(|reason| format!("error converting YAML to JSON: yaml: {reason}"))
}

/// Parses YAML 1.1 as Go's library does: `yes` is true, `010` is eight, the last of two equal keys
/// wins, and only the first document is read.
fn to_json(text: &str) -> Result<Value, String> {
    parse(text, DuplicateKeyPolicy::LastWins)
}

fn parse(text: &str, duplicates: DuplicateKeyPolicy) -> Result<Value, String> {
    let options = serde_saphyr::options! {
        duplicate_keys: duplicates,
        legacy_octal_numbers: true,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        with_snippet: false,
    };
    let first = first_document(text);
    if first.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#')) {
        return Ok(Value::Null);
    }
    // YAML forbids tabs as indentation outside of brackets, but the parser accepts them.
    let is_indented = |line: &str| line.starts_with('\t') && !line.trim().is_empty();
    let bad = first.lines().position(is_indented).filter(|_| !first.trim_start().starts_with('{'));
    if let Some(line) = bad {
        return Err(format!(
            "error converting YAML to JSON: yaml: line {}: found character that cannot start any \
             token (a tab; indent with spaces)",
            line + 1
        ));
    }
    let parsed = serde_saphyr::from_str_with_options(first, options);
    parsed.map(|yaml| json::convert(yaml, first)).map_err(|error| {
        let text = error.to_string();
        let line = error.location().map_or(0, |location| location.line());
        let reason = text.lines().next().unwrap_or_default();
        let reason = reason.rsplit_once(" at line ").map_or(reason, |(reason, _)| reason);
        let hint = text::yaml_hint(first, usize::try_from(line).ok());
        format!("error converting YAML to JSON: yaml: line {line}: {reason}{hint}")
    })
}

/// The first YAML document in `text`.
pub(super) fn first_document(text: &str) -> &str {
    let (mut at, mut has_content) = (0, false);
    for line in text.split_inclusive('\n') {
        let is_marker = line.starts_with("---") || line.starts_with("...");
        if is_marker && has_content {
            return &text[..at];
        }
        let bare = line.trim();
        has_content |= !bare.is_empty() && !bare.starts_with('#') && !bare.starts_with('%');
        at += line.len();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::ProxyMode;
    use super::*;

    fn load(text: &str) -> (Result<Config, Refusal>, Vec<Notice>) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("etcd.conf.yml");
        std::fs::write(&path, text).unwrap();
        let mut notices = Vec::new();
        let read = Config::from_file(path.to_str().unwrap(), &mut notices);
        (read, notices)
    }

    fn config(text: &str) -> Config {
        load(text).0.unwrap_or_else(|refusal| panic!("{text}: {refusal}"))
    }

    /// The error for a file with this text, without the path that it must begin with.
    fn refusal(text: &str) -> String {
        let error = load(text).0.expect_err(text).to_string();
        error.split_once("/etcd.conf.yml:").expect(&error).1.trim_start().to_owned()
    }

    fn warnings(text: &str) -> Vec<String> {
        let warning = |notice: Notice| match notice {
            Notice::Warning(line) => Some(line.rsplit("/etcd.conf.yml:").next()?.to_owned()),
            _ => None,
        };
        load(text).1.into_iter().filter_map(warning).collect()
    }

    #[test]
    fn yaml_is_read_as_go_reads_it() {
        assert_eq!(config("").name, "default");
        assert_eq!(config("# nothing\n").name, "default");
        assert_eq!(config("name: a\nname: b").name, "b");
        assert_eq!(config("NAME: a").name, "a");
        assert_eq!(config("name: ~\n").name, "default");
        assert_eq!(config("---\nname: a\n---\nname: [b]\n").name, "a");
        assert_eq!(config("name: a\n...\n").name, "a");
        assert_eq!(config("name: 2001-01-01").name, "2001-01-01");
        assert_eq!(config("name: !!str 5").name, "5");
        assert!(!config("pre-vote: no").pre_vote);
        assert!(!config("pre-vote: off").pre_vote);
        assert_eq!(config("snapshot-count: 010").snapshot_count, 8);
        assert_eq!(config("snapshot-count: 1_000").snapshot_count, 1000);
        assert_eq!(config("snapshot-count: 1e3").snapshot_count, 1000);
        assert_eq!(config("snapshot-count: 0x10").snapshot_count, 16);
        assert_eq!(config("1: b\nname: c").name, "c");
        assert_eq!(config("x: [-99999999999999999999, ~, !!null , {a: }]\nname: c").name, "c");
        assert_eq!(config("{\n\t\"name\": \"json\",\n\t\"max-wals\": 7}").max_wals, 7);
        let merged = "x: &a {cert-file: c}\nclient-transport-security:\n  <<: *a\n  key-file: k\n";
        assert_eq!(config(merged).client_tls.cert_file, "c");
    }

    #[test]
    fn what_only_resembles_a_number_or_a_boolean_is_text() {
        for name in ["12e4567", "-1E999", "0xFFFFFFFFFFFFFFFFFF", "tRue", "yEs", "oN"] {
            for file in [
                format!("# \u{e9}\r\nname: {name} # comment\r\n"),
                format!("\u{feff}{{x: [{name}], name: {name}}}"),
                format!("x: &a {name}\nname: *a"),
                format!("x: &a {{name: {name}}}\n<<: *a"),
            ] {
                assert_eq!(config(&file).name, name, "{file}");
            }
        }
        for no in ["n", "N", "No", "NO", "False", "FALSE", "Off", "!!bool false"] {
            assert!(!config(&format!("pre-vote: {no}")).pre_vote, "{no}");
        }
        assert!(refusal("max-wals: 1e999").starts_with("1: invalid value \"1e999\" for max-wals"));
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_line_and_the_expected_form() {
        let section = "entries of the form `key: value`";
        let [text, list, boolean, size, milliseconds] =
            [Form::Text, Form::List, Form::Bool, Form::Size, Form::Milliseconds]
                .map(Form::expected);
        for (key, value, shown, expected) in [
            ("heartbeat-interval", "abc", "\"abc\"", milliseconds),
            ("heartbeat-interval", "-1", "-1", milliseconds),
            ("heartbeat-interval", "1.5", "1.5", milliseconds),
            ("heartbeat-interval", "18446744073709551616", "1.8446744073709552e+19", milliseconds),
            ("name", "5", "5", text),
            ("name", "{a: b}", "{...}", text),
            ("pre-vote", "'true'", "\"true\"", boolean),
            ("log-outputs", "a", "\"a\"", list),
            ("log-outputs", "[a, 1]", "[...]", list),
            ("snapshot-count", "'5'", "\"5\"", Form::Unsigned.expected()),
            ("max-concurrent-streams", "99999999999", "99999999999", Form::Unsigned32.expected()),
            ("quota-backend-bytes", "9223372036854775808", "9223372036854775808", size),
            ("quota-backend-bytes", "8XB", "\"8XB\"", size),
            ("grpc-keepalive-interval", "5 days", "\"5 days\"", Form::Duration.expected()),
            ("grpc-keepalive-interval", "1.5", "1.5", Form::Duration.expected()),
            ("proxy", "maybe", "\"maybe\"", "off, on or readonly"),
            ("socket-options", "true", "true", section),
            ("client-transport-security", "x", "\"x\"", section),
            ("v2-deprecation", "5", "5", text),
            ("feature-gates", "{CompactHashCheck: true}", "{...}", text),
            ("listen-metrics-urls", "5", "5", text),
            ("listen-metrics-urls", "[http://a:1]", "[...]", keys::NOT_A_LIST),
            ("cors", "[a]", "[...]", keys::NOT_A_LIST),
        ] {
            assert_eq!(
                refusal(&format!("# {key}: 1\n{key}: {value}")),
                format!("2: invalid value {shown} for {key}: expected {expected}")
            );
        }
        for (file, start) in [
            (
                "socket-options: {reuse-port: 3}",
                "1: invalid value 3 for socket-options.reuse-port:",
            ),
            (
                "client-transport-security:\n  allowed-cn: [a]\npeer-transport-security:\n  \
                 allowed-cn: x",
                "4: invalid value \"x\" for peer-transport-security.allowed-cn:",
            ),
            (
                "discovery-config:\n client:\n  endpoints: x",
                "3: invalid value \"x\" for discovery-",
            ),
            ("discovery-config: {client: {secure: {insecure-transport: 1}}}", "1: invalid value 1"),
            ("discovery-config: {client: {auth: {password: 1234}}}", "1: invalid value *** for"),
            ("name: a\nname: 5\nother:\n  name: b", "2: invalid value 5 for name:"),
            ("{\n\t\"name\": \"a\",\n\t\"MAX-WALS\": true}", "3: invalid value true for max-wals:"),
            ("- a", "invalid value [...] for the file: expected entries"),
        ] {
            assert!(refusal(file).starts_with(start), "{file}: {}", refusal(file));
        }
    }

    #[test]
    fn sizes_and_times_may_have_units() {
        let config = config(
            "quota-backend-bytes: 8GB\nelection-timeout: 2s\nauth-token-ttl: 10m\n\
             corrupt-check-time: 10m\ndiscovery-config: {client: {dial-timeout: 3s}}",
        );
        assert_eq!(config.quota(), Some(8_000_000_000));
        assert_eq!((config.election_timeout_ms, config.auth_token_ttl), (2_000, 600));
        assert_eq!(config.corrupt_check_time.as_secs(), 600);
        assert_eq!(config.discovery.dial_timeout.as_secs(), 3);
    }

    #[test]
    fn misspelt_misplaced_and_leftover_keys_cause_warnings() {
        assert_eq!(
            warnings("name: a\ndatadir: d"),
            ["2: datadir is unknown; did you mean data-dir?"]
        );
        assert_eq!(
            warnings("cert-file: c"),
            ["1: cert-file is unknown; did you mean client-transport-security.cert-file?"]
        );
        assert!(warnings("proxy: on")[0].starts_with("1: the key `proxy` starts an HTTP proxy"));
        assert_eq!(warnings("proxy: off\ndiscovery:\nnonsense: 1"), [""; 0]);
    }

    #[test]
    fn errors_of_a_file_are_reported() {
        for (text, start) in [
            ("name: a: b", "error converting YAML to JSON: yaml: line 1: "),
            ("\tname: b", "error converting YAML to JSON: yaml: line 1: found character that "),
            ("name: \"a", "error converting YAML to JSON: yaml: line "),
            ("a: *x", "error converting YAML to JSON: yaml: line 1: "),
            ("peer-transport-security: ~", "1: invalid peer-transport-security"),
            ("initial-cluster-state: foo", "1: unexpected clusterState \"foo\"; expected new or"),
            ("tls-max-version: TLS1.3\ntls-min-version: TLS9", "2: unexpected TLS version"),
            ("tls-min-version: TLS1.3\ntls-max-version: TLS9", "2: unexpected TLS version"),
            ("name: a\nlog-format: text", "2: unknown log format"),
            ("feature-gates: Foo=true", "1: unrecognized feature gate: Foo"),
            ("discovery-config: {token: a}", "1: both --discovery-token and --discovery-"),
            ("enable-log-rotation: true", "--log-outputs requires a single file path"),
            (
                "listen-client-urls: ftp://a:1",
                "1: unexpected error setting up listen-client-urls: URL",
            ),
            (
                "advertise-client-urls: foo",
                "1: unexpected error setting up advertise-peer-urls: URL",
            ),
            ("name: a\nheartbeat-interval: 0", "2: --heartbeat-interval must be >0"),
            ("name: a\nlog-level: x", "2: unrecognized level"),
            ("cors: foo", "1: new UniqueURLs should never fail: URL scheme must be http, https,"),
        ] {
            assert!(refusal(text).starts_with(start), "{text}: {}", refusal(text));
        }
        let missing = Config::from_file("/nope", &mut Vec::new()).expect_err("missing");
        assert_eq!(missing.to_string(), "open /nope: no such file or directory");
    }

    #[test]
    fn a_character_that_only_looks_like_a_space_is_named() {
        for (text, named) in [
            ("name: a\nsocket-options:\n\treuse-port: true", "a tab"),
            ("socket-options:\n  reuse-port: true\n \treuse-address: true", "line 3 has a tab"),
            ("socket-options:\n\u{a0}limits: a", "line 2 has a no-break space"),
            ("name:\u{a0}a", "line 1 has a no-break space (U+00A0)"),
            ("name:\u{a0}a\ndata-dir: d", "line 1 has a no-break space"),
            ("# \u{a0}\npre-vote: true\u{202f}", "line 2 has a no-break space (U+202F)"),
            ("listen-client-urls: \u{a0}ftp://a:1", "line 1 has a no-break space"),
        ] {
            assert!(refusal(text).contains(named), "{text:?}: {}", refusal(text));
        }
        // As in etcd, the indented key is an unknown key of the top level.
        let warned = warnings("client-transport-security:\n\u{a0}\u{a0}cert-file: c");
        assert!(warned.iter().any(|it| it.contains("line 2 has a no-break space")), "{warned:?}");
        assert_eq!(warnings("name: a # \u{a0}\n#\u{a0}b"), [""; 0]);
    }

    #[test]
    fn an_error_that_is_found_after_parsing_has_its_line() {
        let config = config("name: a\nauto-compaction-retention: 1d");
        let error = config.retention().unwrap_err();
        assert!(error.contains("/etcd.conf.yml:2: error parsing CompactionRetention"), "{error}");
        assert_eq!(config.locate("cipher-suites", "reason"), "reason");
    }

    #[test]
    fn a_file_differs_from_flags() {
        let listening = config("listen-client-urls: http://127.0.0.1:1");
        assert_eq!(
            listening.advertise_client_urls[0].to_string(),
            super::super::DEFAULT_CLIENT_URL
        );
        assert!(config("discovery-srv: example.com").initial_cluster.is_empty());
        let by_url =
            config("discovery: http://a/b\ndiscovery-fallback: proxy\ndiscovery-proxy: c:1");
        assert!(by_url.initial_cluster.is_empty() && by_url.discovery_fallback == "proxy");
        // YAML reads `on` and `off` without quotes as booleans.
        for (text, mode) in [
            ("proxy: on", ProxyMode::On),
            ("proxy: off", ProxyMode::Off),
            ("proxy: 'on'", ProxyMode::On),
            ("proxy: readonly", ProxyMode::ReadOnly),
        ] {
            assert_eq!(config(text).proxy.mode, mode, "{text}");
        }
        assert_eq!(config("proxy-dial-timeout: 7").proxy.dial_timeout_ms, 7);
        assert_eq!(config("self-signed-cert-validity: 0").self_signed_cert_validity, 1);
        assert!(config("max-snapshots: 3").given.contains("max-snapshots"));
        let urls = config("listen-metrics-urls: \"http://127.0.0.1:2,http://127.0.0.1:1\"");
        assert_eq!(urls.listen_metrics_urls.len(), 2);
        assert_eq!(
            config("watch-progress-notify-interval: 5000000000")
                .watch_progress_notify_interval
                .as_secs(),
            5
        );
    }

    #[test]
    fn an_old_file_is_accepted_with_warnings_about_ignored_keys() {
        let removed = "debug: false\nlog-package-levels: INFO\nlog-output: default\nproxy: 'off'\n\
                   discovery-fallback: 'proxy'\nproxy-failure-wait: 5000\nenable-v2: true\n\
                   experimental-enable-v2v3: /v2\n\
                   experimental-compaction-batch-limit: 77\nname: m1\nnonsense: 3\n";
        let (read, notices) = load(removed);
        let read = read.expect("starts");
        assert_eq!((read.compaction_batch_limit, read.name.as_str()), (77, "m1"));
        let lines: Vec<_> = notices
            .iter()
            .filter_map(|notice| match notice {
                Notice::Warning(line) | Notice::Outdated { line, .. } => Some(line.as_str()),
                _ => None,
            })
            .collect();
        assert!(lines.iter().any(|line| line.contains("use --enable-v2")), "{lines:?}");
        assert!(!lines.iter().any(|line| line.starts_with("proxy in")), "{lines:?}");
        let ignored = notices.iter().find_map(|notice| match notice {
            Notice::IgnoredKeys { keys, .. } => Some(keys.clone()),
            _ => None,
        });
        assert_eq!(ignored, Some(vec!["nonsense".to_owned()]));
        let list = config("log-output: [stderr]");
        assert_eq!(list.log.outputs, ["stderr"]);
    }
}
