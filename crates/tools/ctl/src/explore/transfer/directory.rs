//! Reads a directory that has one file for each key.
//!
//! *Invariants.* A value is the bytes of its file. Nothing is read from outside the directory or
//! from `.git`, which may hold credentials, not even through a link.
//!
//! *Contract.* The kubelet's `atomic_writer.go`: a mounted ConfigMap has its files in a directory
//! whose name starts with `..`, behind the link `..data`, and a visible link for each of them.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use cli::failure::{Failure, Outcome};

use super::format::{invalid, unreadable};
use crate::explore::text;

/// The size limit of a file, far above that of any value that a cluster accepts.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Links between directories can multiply the number of paths without end.
const PATHS_MAX: usize = 10_000_000;

/// Receives the path of a file below the directory, and its content.
type Visit<'a> = dyn FnMut(&[u8], Vec<u8>) -> Outcome + 'a;

struct Walk<'a, 'v> {
    /// The directory as the user has named it, and without links.
    typed: &'a Path,
    root: PathBuf,
    /// The directories that are being read, without links.
    open: Vec<PathBuf>,
    paths: usize,
    empty: Vec<Vec<u8>>,
    visit: &'a mut Visit<'v>,
}

/// Passes each file below `typed` to `visit`. Returns the relative paths of empty directories.
pub(super) fn read(typed: &Path, visit: &mut Visit<'_>) -> Outcome<Vec<Vec<u8>>> {
    let root = fs::canonicalize(typed).map_err(|error| failure(typed, &error))?;
    let mut walk =
        Walk { typed, root: root.clone(), open: Vec::new(), paths: 0, empty: Vec::new(), visit };
    walk.directory(root, Path::new("")).map(|()| walk.empty)
}

impl Walk<'_, '_> {
    /// Reads the directory `real`, which the user sees at `relative`.
    fn directory(&mut self, real: PathBuf, relative: &Path) -> Outcome {
        let typed = self.typed.join(relative);
        // The kubelet and git-sync replace a link, and then remove the files behind the old one.
        let version = || (fs::canonicalize(&typed).ok(), fs::read_link(typed.join("..data")).ok());
        let before = version();
        let listed =
            fs::read_dir(&real).and_then(|all| all.map(|it| Ok(it?.file_name())).collect());
        let mut names: Vec<OsString> = listed.map_err(|error| failure(&typed, &error))?;
        let is_mounted = before.1.is_some();
        names.retain(|name| name != ".git" && !(is_mounted && name.as_bytes().starts_with(b"..")));
        self.empty.extend(names.is_empty().then(|| relative.as_os_str().as_bytes().to_vec()));
        names.sort();
        self.open.push(real.clone());
        for name in names {
            let relative = relative.join(&name);
            let entry = self.entry(real.join(&name));
            match entry.map_err(|error| failure(&self.typed.join(&relative), &error))? {
                (_, Some(value)) => (self.visit)(relative.as_os_str().as_bytes(), value)?,
                (real, None) => self.directory(real, &relative)?,
            }
        }
        self.open.pop();
        if before.0.as_ref() != Some(&real) || version() != before {
            let name = text::line(typed.as_os_str().as_bytes());
            return Err(invalid(format!("{name} was replaced while it was read; try again")));
        }
        Ok(())
    }

    /// Resolves `path`, and returns its content unless it is a directory.
    fn entry(&mut self, mut path: PathBuf) -> io::Result<(PathBuf, Option<Vec<u8>>)> {
        let refused = |reason: &str| Err(io::Error::other(reason));
        self.paths += 1;
        let mut found = fs::symlink_metadata(&path)?;
        if found.is_symlink() {
            path = fs::canonicalize(&path)?;
            let inside = path.strip_prefix(&self.root);
            if !inside.is_ok_and(|inside| inside.iter().all(|name| name != ".git")) {
                return refused("the link leads out of the directory or into .git; copy the file");
            }
            found = fs::metadata(&path)?;
        }
        if self.paths > PATHS_MAX {
            refused(&format!("the directory has more than {PATHS_MAX} paths; import its parts"))
        } else if self.open.contains(&path) {
            refused("the link forms a loop; remove it")
        } else if found.is_dir() {
            Ok((path, None))
        } else if !found.is_file() || found.len() > FILE_BYTES_MAX {
            refused("it is no ordinary file, or too large for a value; move it elsewhere")
        } else {
            let mut value = Vec::with_capacity(found.len() as usize);
            File::open(&path)?.take(FILE_BYTES_MAX).read_to_end(&mut value)?;
            Ok((path, Some(value)))
        }
    }
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    unreadable(&text::line(path.as_os_str().as_bytes()), error)
}
