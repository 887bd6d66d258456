//! Reads the flags, the variables and the working directory from a systemd unit and its drop-ins.
//!
//! *Absent.* Most specifiers, wildcards, and misplaced lines: see [`Service::unresolved`].
//!
//! *Contract.* systemd.exec(5), and "Command lines" in systemd.service(5).

use std::collections::BTreeMap;
use std::path::Path;

use crate::settings::invocation::Invocation;
use crate::settings::{env_file, read_text};

/// The specifiers that have the same value on all machines.
const SPECIFIERS: [(char, &str); 9] = [
    ('%', "%"),
    ('p', "etcd"),
    ('N', "etcd"),
    ('n', "etcd.service"),
    ('C', "/var/cache"),
    ('E', "/etc"),
    ('L', "/var/log"),
    ('S', "/var/lib"),
    ('t', "/run"),
];

/// The variables that systemd sets for directives such as `StateDirectory=`.
const DIRECTORIES: [&str; 6] = [
    "CACHE_DIRECTORY",
    "CONFIGURATION_DIRECTORY",
    "CREDENTIALS_DIRECTORY",
    "LOGS_DIRECTORY",
    "RUNTIME_DIRECTORY",
    "STATE_DIRECTORY",
];

/// Stands for a specifier whose value is unknown. No unit contains this character.
const UNKNOWN: char = '\0';

/// The directives of a unit that determine a member's settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Service {
    command: Vec<String>,
    assignments: Vec<String>,
    /// The files of variables. One that begins with `-` may be missing.
    files: Vec<String>,
    working_dir: String,
    /// Something that changes the settings in a way that is not imitated here.
    not_understood: Option<&'static str>,
}

impl Service {
    /// Adds the directives of a unit or a drop-in on the machine named `host`.
    pub(super) fn apply(&mut self, text: &str, host: &str) {
        let text = text.trim_start_matches('\u{feff}');
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        let text = resolve(&lines.collect::<Vec<_>>().join("\n").replace("\\\n", " "), host);
        let mut section = "";
        for line in text.lines() {
            section = if line.starts_with('[') { line } else { section };
            let Some((key, value)) = line.split_once('=') else { continue };
            match (key.trim(), value.trim()) {
                ("ExecStart", value) => self.command = env_file::words(value),
                ("Environment", "") => self.assignments.clear(),
                ("Environment", value) => self.assignments.extend(env_file::words(value)),
                ("EnvironmentFile", "") => self.files.clear(),
                ("EnvironmentFile", value) => self.files.push(value.to_owned()),
                ("WorkingDirectory", value) => self.working_dir = value.to_owned(),
                ("PassEnvironment" | "UnsetEnvironment" | "RootDirectory" | "RootImage", _) => {
                    self.not_understood =
                        Some("a directive that changes its variables or its root");
                }
                _ => continue,
            }
            if section != "[Service]" {
                self.not_understood = Some("a setting outside [Service]");
            }
        }
    }

    /// The program that the unit starts.
    pub(super) fn program(&self) -> &str {
        self.command.first().map_or("", |word| word.trim_start_matches(['-', '+', '!']))
    }

    /// What only systemd can expand, if the unit has any. It quotes no word, which may be secret.
    pub(super) fn unresolved(&self) -> Option<&'static str> {
        let words = self.command.iter().chain(&self.assignments).chain([&self.working_dir]);
        if words.chain(&self.files).any(|word| word.contains(UNKNOWN)) {
            return Some("a specifier such as %m");
        } else if self.files.iter().any(|file| file.contains(['*', '?', '['])) {
            return Some("a wildcard in EnvironmentFile");
        } else if self.working_dir.trim_start_matches('-') == "~" {
            return Some("WorkingDirectory=~");
        }
        let is_used = |name: &&str| self.command.iter().any(|word| word.contains(name));
        self.not_understood.or(DIRECTORIES.into_iter().find(is_used))
    }

    /// Reads the files of variables, and expands the command line.
    pub(super) fn invocation(&self) -> Result<Invocation, String> {
        let pairs = self.assignments.iter().filter_map(|word| word.split_once('='));
        let mut variables: BTreeMap<_, _> =
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        for file in &self.files {
            let path = file.trim_start_matches('-');
            if path == file || !matches!(Path::new(path).try_exists(), Ok(false)) {
                let parsed = env_file::parse(&read_text(path)?);
                variables.extend(parsed.map_err(|why| format!("{path}: {why}"))?.variables);
            }
        }
        let flags = self.command.iter().skip(1).flat_map(|word| expand(word, &variables)).collect();
        let working_dir = Some(Path::new("/").join(self.working_dir.trim_start_matches('-')));
        Ok(Invocation { working_dir, ..Invocation::local(flags, variables.into_iter().collect()) })
    }
}

/// Replaces the specifiers, such as `%H`.
fn resolve(text: &str, host: &str) -> String {
    let short = host.split('.').next().unwrap_or(host);
    let (mut resolved, mut letters) = (String::new(), text.chars().peekable());
    while let Some(letter) = letters.next() {
        let is_specifier = |next: &char| letter == '%' && (*next == '%' || next.is_alphanumeric());
        let Some(name) = letters.next_if(is_specifier) else {
            resolved.push(letter);
            continue;
        };
        match [('H', host), ('l', short)].into_iter().chain(SPECIFIERS).find(|it| it.0 == name) {
            Some((_, value)) => resolved += value,
            None => resolved.push(UNKNOWN),
        }
    }
    resolved
}

/// Splits the value of a word `$NAME` into words, and replaces each `${NAME}` within a word.
fn expand(word: &str, variables: &BTreeMap<String, String>) -> Vec<String> {
    let value = |name: &str| variables.get(name).map_or("", String::as_str);
    if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
        return env_file::words(value(name));
    }
    let (mut expanded, mut rest) = (String::new(), word);
    while let Some((before, after)) = rest.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        expanded.extend([before, value(name)]);
        rest = after;
    }
    vec![expanded + rest]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_ins_and_files_override_the_unit() {
        let scratch = tempfile::tempdir().unwrap();
        let file = scratch.path().join("etcd");
        std::fs::write(&file, "B=file\nMORE=\"--c 1\"\n").unwrap();
        let mut service = Service::default();
        service.apply("EnvironmentFile=/missing\nExecStart=/old\nEnvironment=A=%H \"B=x y\"", "h");
        assert!(service.invocation().unwrap_err().starts_with("/missing: "));
        let drop_in = format!(
            "EnvironmentFile=\nEnvironmentFile=-/missing\nEnvironmentFile={}/%p\nExecStart=\n\
             ExecStart=-/new \\\n# --old \\\n  --a=${{A}}.${{B}}%%H $MORE $UNSET",
            scratch.path().display()
        );
        service.apply(&drop_in, "h");
        assert_eq!(service.program(), "/new");
        assert_eq!(service.invocation().unwrap().flags, ["--a=h.file%H", "--c", "1"]);
    }

    #[test]
    fn what_only_systemd_resolves_is_named() {
        for (unit, expected) in [
            ("ExecStart=/etcd --data-dir=%S/%p a%%m *\nEnvironmentFile=%E/etcd\nUser=%i", None),
            ("EnvironmentFile=-/etc/etcd/*.conf", Some("a wildcard in EnvironmentFile")),
            ("Environment=ETCD_NAME=%m", Some("a specifier such as %m")),
            ("ExecStart=/etcd --data-dir ${STATE_DIRECTORY}", Some("STATE_DIRECTORY")),
            ("WorkingDirectory=~", Some("WorkingDirectory=~")),
            ("[Install]\nEnvironment=A=1", Some("a setting outside [Service]")),
            ("UnsetEnvironment=A", Some("a directive that changes its variables or its root")),
        ] {
            let mut service = Service::default();
            service.apply(&format!("\u{feff}[Service]\n{unit}"), "h");
            assert_eq!(service.unresolved(), expected, "{unit}");
        }
    }
}

#[cfg(test)]
mod fuzz {
    use fuzz_decoders::{Verdict, fuzz, mutate_text};

    use super::*;

    const UNIT: &str = "[Service]\nEnvironment=A=%H \"B=x y\" 'C=--c 1'\n# comment\n\
                        ExecStart=-/etcd \\\n --a=${A}.${B} $C --data-dir %S/1\n";
    const VARIABLES: &str = "[Member]\nA=1\r\nexport B=2\nC=\"x\n y\\\"\" 'z'\nD=a\\\nb\n";

    #[test]
    fn units_and_their_variables_are_refused_or_expanded() {
        fuzz("systemd units", |u| {
            let mut service = Service::default();
            service.apply(&mutate_text(u, UNIT)?, "host.example");
            // The test opens no path that it has made up.
            service.files.clear();
            let invocation = service.invocation().unwrap();
            assert!(invocation.working_dir.is_some_and(|it| it.is_absolute()));
            let has_unknown = invocation.flags.iter().any(|flag| flag.contains(UNKNOWN));
            assert!(!has_unknown || service.unresolved().is_some());
            let parsed = env_file::parse(&mutate_text(u, VARIABLES)?);
            for (name, _) in parsed.iter().flat_map(|it| &it.variables) {
                assert!(name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_'), "{name}");
            }
            Ok(Verdict::of(&parsed))
        });
    }
}
