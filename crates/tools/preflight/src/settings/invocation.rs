//! How a member is started: its flags, its variables, and its view of the file system.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use base::go::error_text;
use config::Config;

use super::Paths;

/// The greatest number of symbolic links in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// The flags and variables of a member, which may run in a container.
#[derive(Debug)]
pub(super) struct Invocation {
    /// The first word of a running member's command line; otherwise empty.
    pub(super) program: String,
    pub(super) flags: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
    /// Each directory that the member sees, with its path for this process if it has one.
    pub(super) mounts: Vec<(PathBuf, Option<PathBuf>)>,
    /// The working directory as the member sees it, if it is known; empty for this process's own.
    pub(super) working_dir: Option<PathBuf>,
}

impl Invocation {
    /// A member that sees the same files as this process.
    pub(super) fn local(flags: Vec<String>, variables: Vec<(String, String)>) -> Self {
        let mounts = vec![("/".into(), Some("/".into()))];
        Self { program: String::new(), flags, variables, mounts, working_dir: Some(PathBuf::new()) }
    }

    /// Reads the invocation of a running process from `/proc`.
    pub(super) fn of_process(pid: i64) -> Result<Self, String> {
        let process = platform::others::process_dir(pid);
        let words = |name: &str| -> Result<Vec<String>, String> {
            let path = process.join(name);
            let bytes = fs::read(&path).map_err(|error| {
                let (path, error) = (path.display(), error_text(&error));
                format!("--pid {pid}: {path}: {error}; the process must run, and you must be root")
            })?;
            Ok(String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect())
        };
        let mut flags = words("cmdline")?;
        let program = if flags.is_empty() { String::new() } else { flags.remove(0) };
        let name = program.rsplit('/').next().unwrap_or_default();
        if !name.contains("etcd") && !name.contains("quorate") {
            return Err(format!("--pid {pid}: the process runs {program:?}, not etcd"));
        }
        if let Some(command) = flags.first().filter(|word| !word.starts_with('-')) {
            return Err(format!("--pid {pid}: the process runs `{name} {command}`, not a member"));
        }
        let pair = |word: &String| {
            word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        let variables = words("environ")?.iter().filter_map(pair).collect();
        let (root, working_dir) = (process.join("root"), process.join("cwd"));
        let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        let (root, working_dir) = if identity(&root) == identity(Path::new("/")) {
            // The link disappears when the member stops, so messages should name its target.
            let target = fs::read_link(&working_dir).ok();
            let target = target.filter(|target| identity(target) == identity(&working_dir));
            ("/".into(), Some(target.unwrap_or(working_dir)))
        } else {
            let links = fs::read_link(&root).ok().zip(fs::read_link(&working_dir).ok());
            let inside = links.and_then(|(root, working_dir)| {
                Some(Path::new("/").join(working_dir.strip_prefix(root).ok()?))
            });
            (root, inside)
        };
        Ok(Self { program, flags, variables, mounts: vec![("/".into(), Some(root))], working_dir })
    }

    /// Fails if a setting has a placeholder, which a template or a unit has yet to fill in. A
    /// running member has its final values.
    pub(super) fn without_placeholders(self) -> Result<Self, String> {
        if !self.program.is_empty() {
            return Ok(self);
        }
        let is_open = |text: &str| text.contains("{{");
        let flag = self.flags.iter().find(|word| is_open(word) || word.contains("${"));
        let flag = flag.and_then(|word| word.split('=').next());
        let mut variables = self.variables.iter().filter(|(name, _)| name.starts_with("ETCD_"));
        let variable = variables.find(|(_, value)| is_open(value)).map(|(name, _)| name.as_str());
        match flag.or(variable) {
            Some(name) => Err(format!("{name} has a placeholder instead of its value")),
            None => Ok(self),
        }
    }

    /// Whether the member's own working directory is known.
    pub(super) fn knows_working_dir(&self) -> bool {
        self.working_dir.as_ref().is_some_and(|dir| !dir.as_os_str().is_empty())
    }

    /// Whether the member sees the same files as this process.
    pub(super) fn is_local(&self) -> bool {
        self.outside(Path::new("/")).is_some_and(|root| root == Path::new("/"))
    }

    /// The path at which this process finds the member's `path`; `None` if it is out of reach.
    pub(super) fn locate(&self, path: &str) -> Option<String> {
        let mut path = PathBuf::from(path);
        if path.is_relative() {
            path = self.working_dir.as_ref()?.join(path);
        }
        if !self.is_local() {
            // After too many links, opening the path reports the error.
            path = self.outside(&self.resolve(&path).unwrap_or(path))?;
        }
        Some(path.to_string_lossy().into_owned())
    }

    /// Maps an absolute path of the member through its mounts.
    fn outside(&self, path: &Path) -> Option<PathBuf> {
        let mounts = self.mounts.iter().filter(|(inside, _)| path.starts_with(inside));
        let (inside, outside) = mounts.max_by_key(|(inside, _)| inside.components().count())?;
        Some(outside.as_ref()?.iter().chain(path.strip_prefix(inside).ok()?).collect())
    }

    /// Follows the symbolic links in `path` as the member would. The kernel would look up an
    /// absolute target in this process's root. Returns `None` after [`LINKS_MAX`] links.
    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        let (mut resolved, mut rest, mut links) = (PathBuf::new(), path.to_owned(), 0);
        loop {
            let mut components = rest.components();
            match components.next() {
                None => return Some(resolved),
                Some(Component::ParentDir) => _ = resolved.pop(),
                Some(Component::CurDir) => {}
                Some(component) => resolved.push(component),
            }
            rest = components.as_path().to_owned();
            let is_mount = self.mounts.iter().any(|(inside, _)| *inside == resolved);
            let outside = self.outside(&resolved).filter(|_| !is_mount);
            if let Some(target) = outside.and_then(|outside| fs::read_link(outside).ok()) {
                links += 1;
                if links > LINKS_MAX {
                    return None;
                }
                resolved.pop();
                rest = target.join(rest);
            }
        }
    }

    /// Removes the first occurrence of a flag, with its value. Returns whether there was one.
    pub(super) fn remove_flag(&mut self, name: &str) -> bool {
        let Some(at) = self.position(name) else { return false };
        let has_value = self.flags.remove(at).contains('=');
        if !has_value && self.flags.get(at).is_some_and(|word| !word.starts_with('-')) {
            self.flags.remove(at);
        }
        true
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.flags.iter().position(|word| {
            word.starts_with('-') && word.trim_start_matches('-').split('=').next() == Some(name)
        })
    }

    /// Points `--config-file` at the path where this process finds the member's file.
    pub(super) fn translate_config_file(&mut self) -> Result<(), String> {
        let flag =
            self.position("config-file").and_then(|at| match self.flags[at].split_once('=') {
                Some((_, path)) => Some(path),
                None => self.flags.get(at + 1).map(String::as_str),
            });
        let variable = self.variables.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
        let path = flag.or(variable.map(|(_, path)| path.as_str()));
        let Some(path) = path.filter(|path| !path.is_empty()) else { return Ok(()) };
        let located =
            self.locate(path).ok_or_else(|| format!("{path} is in no hostPath volume"))?;
        self.remove_flag("config-file");
        self.flags.insert(0, format!("--config-file={located}"));
        Ok(())
    }

    /// Replaces the paths of rule files and log files in `config` by those of this process, and
    /// drops those that are out of reach.
    pub(super) fn translate_files(&self, config: &mut Config) {
        for path in [&mut config.limits, &mut config.audit_policy] {
            *path = self.locate(path).filter(|_| !path.is_empty()).unwrap_or_default();
        }
        config.log.relocate_files(|file| {
            self.locate(file).filter(|_| file.starts_with('/') || self.knows_working_dir())
        });
    }

    /// Replaces the paths of certificates and keys in `config` by those of this process. Returns
    /// whether all are within reach.
    pub(super) fn translate_keys(&self, config: &mut Config) -> bool {
        let mut is_complete = true;
        let mut translate = |path: &str| {
            let located = if path.is_empty() { Some(String::new()) } else { self.locate(path) };
            is_complete &= located.is_some();
            located.unwrap_or_default()
        };
        for tls in [&mut config.client_tls, &mut config.peer_tls] {
            for path in [
                &mut tls.cert_file,
                &mut tls.key_file,
                &mut tls.client_cert_file,
                &mut tls.client_key_file,
                &mut tls.trusted_ca_file,
                &mut tls.crl_file,
            ] {
                *path = translate(path);
            }
        }
        let options = config.auth_token.split(',').map(|option| match option.split_once('=') {
            Some((name @ ("pub-key" | "priv-key"), path)) => format!("{name}={}", translate(path)),
            _ => option.to_owned(),
        });
        config.auth_token = options.collect::<Vec<_>>().join(",");
        is_complete
    }

    /// Replaces the directories in `config` by those of this process. One that is out of reach
    /// becomes empty.
    pub(super) fn translate_directories(&self, config: &mut Config) -> Paths {
        let mut paths = Paths::Known;
        if config.data_dir.is_empty() {
            // The default depends on the working directory, so use it only if it exists.
            let default = self.locate(&format!("{}.etcd", config.name));
            config.data_dir = default.filter(|path| Path::new(path).exists()).unwrap_or_default();
            if !self.knows_working_dir() {
                paths = Paths::Guessed;
            }
        } else {
            config.data_dir = self.locate(&config.data_dir).unwrap_or_default();
            if config.data_dir.is_empty() {
                paths = Paths::DataHidden;
            }
        }
        if !config.wal_dir.is_empty() {
            config.wal_dir = self.locate(&config.wal_dir).unwrap_or_default();
            if config.wal_dir.is_empty() {
                paths = Paths::LogHidden;
            }
        }
        paths
    }
}
