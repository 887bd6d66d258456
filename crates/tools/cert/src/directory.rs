//! Reads and writes the directory of a CA.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base::go::error_text;
use base::time::Timestamp;
use cli::command::Call;
use cli::failure::{Failure, Outcome, bad_args, fail};
use cli::output::report;
use net::tls::pem::{Block, Pem};
use rcgen::{KeyPair, PublicKeyData as _};

use crate::authority::{Authority, Certificate};
use crate::{DIR, shell_word};

pub(crate) const CA_CERTIFICATE: &str = "ca.crt";
pub(crate) const CA_KEY: &str = "ca.key";

/// The size limit of a file that is read.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The limit of X.509 for a common name.
const NAME_BYTES_MAX: usize = 64;

/// Whether a certificate belongs to a member or to a user.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    directory: &'static str,
    pub(crate) certificate: &'static str,
    pub(crate) key: &'static str,
}

pub(crate) const MEMBER: Kind =
    Kind { directory: "members", certificate: "member.crt", key: "member.key" };
pub(crate) const USER: Kind = Kind { directory: "users", certificate: "user.crt", key: "user.key" };

/// The directory of one member or user.
pub(crate) struct Holder {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) path: PathBuf,
}

impl Holder {
    pub(crate) fn certificate(&self) -> Outcome<Certificate> {
        let found = certificates(&self.path.join(self.kind.certificate));
        found.map(|mut all| all.swap_remove(0)).map_err(|failure| {
            let (reason, path) = (failure.reason(), self.path.display());
            fail(format!("{reason}, or delete {path} and add {} again", self.name))
        })
    }
}

/// The directory of `--dir`. Other commands wait until this value is dropped.
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Prepares the directory for a new CA. Fails if it has any file of another one.
    pub(crate) fn create(call: &Call) -> Outcome<Self> {
        let path = Path::new(call.values.text(DIR.name));
        create_directory(path)?;
        let this = Self::lock(path)?;
        for name in [CA_CERTIFICATE, CA_KEY, MEMBER.directory, USER.directory] {
            require_absent(
                &path.join(name),
                "use add-member, add-user or renew, or another --dir",
            )?;
        }
        Ok(this)
    }

    /// Opens a directory that `init` has made.
    pub(crate) fn open(call: &Call) -> Outcome<Self> {
        let path = Path::new(call.values.text(DIR.name));
        // Other tools also have a `ca.crt` and a `ca.key`, which must stay untouched.
        match fs::metadata(path.join(MEMBER.directory)) {
            Ok(_) => Self::lock(path),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(fail(format!(
                "{} was not made by \"quorate cert init\"; run that first, or correct --dir (for \
                 kubeadm's files, use \"kubeadm certs renew\")",
                path.display()
            ))),
            Err(error) => Err(failed("read", path, &error)),
        }
    }

    /// Opens any directory.
    pub(crate) fn lock(path: &Path) -> Outcome<Self> {
        let lock = File::open(path).map_err(|error| failed("open", path, &error))?;
        // NFS cannot lock a directory. Commands that run one at a time still work there.
        let _unsupported = lock.lock();
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// The command line that runs `command` on this directory.
    pub(crate) fn command(&self, command: &str) -> String {
        if self.path == Path::new(DIR.default) {
            return format!("quorate cert {command}");
        }
        format!("quorate cert {command} --dir {}", shell_word(self.path.display()))
    }

    /// The trusted CAs, of which there are two during a replacement.
    pub(crate) fn trusted(&self) -> Outcome<Vec<Certificate>> {
        certificates(&self.path.join(CA_CERTIFICATE))
    }

    /// The CA that signs.
    pub(crate) fn authority(&self) -> Outcome<Authority> {
        let path = self.path.join(CA_KEY);
        let unusable = |why: &str| {
            let (path, command) = (path.display(), self.command("add-ca"));
            fail(format!("{path}: {why}; restore the key, or replace the CA with \"{command}\""))
        };
        let file = read_pem(&path).map_err(|error| unusable(&error_text(&error)))?;
        let text = file.private_key().map(Block::text).unwrap_or_default();
        let key = KeyPair::from_pem(&text).map_err(|_| unusable("not an unencrypted PEM key"))?;
        let public_key = key.subject_public_key_info();
        let certificate = self.trusted()?.into_iter().find(|it| it.public_key == public_key);
        Ok(Authority { certificate: certificate.ok_or(unusable("does not match ca.crt"))?, key })
    }

    /// Like [`Self::authority`], but fails if the CA has expired, and warns if it expires within
    /// `validity`.
    pub(crate) fn authority_for(&self, validity: Duration) -> Outcome<Authority> {
        let authority = self.authority()?;
        let (end, now) = (authority.certificate.not_after, SystemTime::now());
        let date = Timestamp::try_from(end).unwrap_or_default();
        let remedy = format!("replace it, beginning with \"{}\"", self.command("add-ca"));
        if end < now {
            return Err(fail(format!("the CA expired at {date}; {remedy}")));
        }
        if end < now + validity {
            report(format!("Warning: the certificates expire with their CA at {date}; {remedy}"));
        }
        Ok(authority)
    }

    /// The members or users of these kinds, each kind in the order of its names.
    pub(crate) fn holders(&self, kinds: &[Kind]) -> Outcome<Vec<Holder>> {
        let mut all = Vec::new();
        for &kind in kinds.iter().filter(|kind| self.path.join(kind.directory).exists()) {
            for path in entries(&self.path.join(kind.directory))? {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                all.extend(path.is_dir().then_some(Holder { kind, name, path }));
            }
        }
        Ok(all)
    }

    /// The place for a new member or user. Fails if the name is taken.
    pub(crate) fn new_holder(&self, kind: Kind, name: &str) -> Outcome<Holder> {
        let path = self.path.join(kind.directory).join(name);
        require_absent(&path, "use renew, or move that directory elsewhere to start again")?;
        Ok(Holder { kind, name: name.to_owned(), path })
    }

    /// Creates the directory of a new holder with all of these files, or with none.
    pub(crate) fn add(&self, holder: &Holder, files: &[(&str, String)]) -> Outcome {
        let parent = self.path.join(holder.kind.directory);
        let unfinished = parent.join(".unfinished");
        create_directory(&unfinished)?;
        for (name, text) in files {
            write(&unfinished.join(name), text)?;
        }
        fs::rename(&unfinished, &holder.path)
            .and_then(|()| File::open(&parent)?.sync_all())
            .map_err(|error| failed("create", &holder.path, &error))
    }
}

/// Checks that the name of a member or a user fits a certificate, a path and `initial-cluster`.
pub(crate) fn check_name(name: &str) -> Outcome {
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || "._-@:+".contains(it));
    if is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with(['.', '-']) {
        return Ok(());
    }
    Err(bad_args(format!(
        "invalid name {name:?}; use 1 to {NAME_BYTES_MAX} letters, digits and ._-@:+, and no \
         leading dot or hyphen"
    )))
}

/// The sorted paths in a directory, without hidden ones.
pub(crate) fn entries(path: &Path) -> Outcome<Vec<PathBuf>> {
    let all: io::Result<Vec<_>> = fs::read_dir(path).and_then(Iterator::collect);
    let mut all = all.map_err(|error| failed("read", path, &error))?;
    all.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    all.sort_by_key(fs::DirEntry::file_name);
    Ok(all.iter().map(fs::DirEntry::path).collect())
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    platform::file::read(&path.to_string_lossy(), FILE_BYTES_MAX)
}

fn read_pem(path: &Path) -> io::Result<Pem> {
    let file = Pem::parse(&read(path)?);
    if let Some(skipped) = file.skipped().first() {
        report(format!("Warning: {}: {skipped}", path.display()));
    }
    Ok(file)
}

/// Creates or replaces a file atomically. Only its owner can read a key.
pub(crate) fn write(path: &Path, text: &str) -> Outcome {
    let mode = if path.extension().is_some_and(|it| it == "key") { 0o600 } else { 0o644 };
    let written = platform::file::replace(path, text.as_bytes(), mode);
    written.map_err(|error| failed("write", path, &error))?;
    if mode == 0o600 {
        cli::output::warn_unless_private(path);
    }
    Ok(())
}

pub(crate) fn failed(action: &str, path: &Path, error: &io::Error) -> Failure {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "run the command as the owner of the files",
        ErrorKind::StorageFull => "free some space",
        _ => "check the path",
    };
    fail(format!("cannot {action} {}: {}; {remedy}", path.display(), error_text(error)))
}

fn certificates(path: &Path) -> Outcome<Vec<Certificate>> {
    let unusable = |why: &str| fail(format!("{}: {why}; restore the file", path.display()));
    let file = read_pem(path).map_err(|error| unusable(&error_text(&error)))?;
    Certificate::parse_all(&file).ok_or_else(|| unusable("not a PEM certificate"))
}

fn create_directory(path: &Path) -> Outcome {
    platform::owner::create_dir_all(path, 0o700).map_err(|error| failed("create", path, &error))
}

fn require_absent(path: &Path, remedy: &str) -> Outcome {
    match path.symlink_metadata() {
        Ok(_) => Err(fail(format!("{} already exists; {remedy}", path.display()))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(failed("read", path, &error)),
    }
}
