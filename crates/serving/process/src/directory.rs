//! Checks the path and the permissions of the data directory.
//!
//! `storage::disk` creates directories with mode 0700 and files with mode 0600. The permissions of
//! an existing directory are the operator's choice and are never changed.
//!
//! *Absent.* etcd's `.touch` probe file: nothing is written before the whole directory has been
//! checked.
//!
//! *Contract.* `CheckDirPermission` and `IsDirWriteable` in `client/pkg/fileutil` of etcd v3.7.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base::go::error_text;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use storage::datadir::DataDir;

/// The recommended mode of a data directory.
const PRIVATE: u32 = 0o700;

/// Why a path cannot be the data directory.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}; {remedy}")]
pub struct Unusable {
    cause: String,
    /// What to do instead.
    pub remedy: String,
}

/// Warns if other users can read the data directory. Fails if the path is too deep, or if
/// this process cannot write to the directory or to one of its existing subdirectories.
pub fn check(directory: &DataDir) -> Result<(), Unusable> {
    let root = directory.root();
    // Without this check, an empty cluster would be created inside the real member's directory.
    let real = fs::canonicalize(root).unwrap_or_else(|_| root.to_owned());
    let outer = real.parent().filter(|parent| parent.ends_with("member"));
    let member =
        [Some(&*real), outer].into_iter().flatten().find(|it| it.join("snap/db").is_file());
    if let Some(member) = member.filter(|_| !directory.member().exists()) {
        let place = if member == real { "is" } else { "is inside" };
        let remedy = match member.parent().filter(|_| member.ends_with("member")) {
            Some(parent) => format!("use --data-dir {}", parent.display()),
            None => "move its contents into a subdirectory named `member`".to_owned(),
        };
        let root = root.display();
        let cause =
            format!("--data-dir {root} {place} the `member` subdirectory of a data directory");
        return Err(Unusable { cause, remedy });
    }
    if let Ok(found) = fs::metadata(root)
        && let Some(permission_warning) =
            permission_warning(&root.to_string_lossy(), &found.permissions())
    {
        logging::warn("check file permission").field("error", &permission_warning).emit();
    }
    check_writable(directory)
}

/// Fails if a part of the data directory is no directory, or if this process may not write to it.
pub fn check_writable(directory: &DataDir) -> Result<(), Unusable> {
    for path in [directory.root(), &directory.member(), &directory.snap(), directory.wal()] {
        // A file would fail the check of permissions, which are not the cause.
        if let Some(file) = path.ancestors().find(|it| it.exists()).filter(|it| !it.is_dir()) {
            return Err(not_a_directory(file));
        }
        match access(path, Access::WRITE_OK | Access::EXEC_OK) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(not_writable(path, error)),
        }
    }
    Ok(())
}

fn not_a_directory(path: &Path) -> Unusable {
    Unusable {
        cause: format!("cannot access data directory: {} is not a directory", path.display()),
        remedy: "correct --data-dir or --wal-dir, or move that file aside and keep it".to_owned(),
    }
}

fn not_writable(path: &Path, error: Errno) -> Unusable {
    let remedy = match error {
        Errno::ACCESS | Errno::PERM => "run as the directory's owner, or choose another --data-dir",
        Errno::ROFS => {
            "mount it for writing; if the kernel has made it read-only, first check the disk"
        }
        other => storage::io_remedy(&other.into()),
    };
    let (path, error) = (path.display(), error_text(&error.into()));
    Unusable {
        cause: format!("cannot access data directory: {path} is not writable: {error}"),
        remedy: remedy.to_owned(),
    }
}

fn permission_warning(root: &str, permissions: &Permissions) -> Option<String> {
    let mode = permissions.mode();
    (mode & 0o777 != PRIVATE).then(|| {
        format!(
            "directory {root:?} exist, but the permission is {:?}. The recommended permission is \
             {:?} to prevent possible unprivileged access to the data",
            format_mode(mode),
            format_mode(PRIVATE)
        )
    })
}

/// Formats a mode as Go does: `d` for a directory, any special bits, and then three `rwx` groups.
fn format_mode(mode: u32) -> String {
    let special = [(0o040_000, 'd'), (0o4000, 'u'), (0o2000, 'g'), (0o1000, 't')];
    let mut text: String =
        special.iter().filter(|(bit, _)| mode & bit != 0).map(|(_, letter)| *letter).collect();
    if text.is_empty() {
        text.push('-');
    }
    for (at, letter) in "rwxrwxrwx".chars().enumerate() {
        text.push(if mode & (0o400 >> at) != 0 { letter } else { '-' });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_others_may_read_is_reported() {
        // These strings were recorded by starting etcd on directories with these modes.
        for (mode, shown) in [(0o755, "drwxr-xr-x"), (0o750, "drwxr-x---"), (0o2770, "dgrwxrwx---")]
        {
            let warning = permission_warning("d1", &Permissions::from_mode(0o040_000 | mode));
            let expected = format!(
                "directory \"d1\" exist, but the permission is \"{shown}\". The recommended \
                 permission is \"-rwx------\" to prevent possible unprivileged access to the data"
            );
            assert_eq!(warning, Some(expected));
        }
        assert_eq!(permission_warning("d1", &Permissions::from_mode(0o040_700)), None);
    }

    #[test]
    fn the_member_subdirectory_is_rejected_with_the_right_path() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("member/snap")).unwrap();
        fs::write(root.join("member/snap/db"), "").unwrap();
        assert_eq!(check(&DataDir::new(&root)), Ok(()));
        fs::create_dir(root.join("member/wal")).unwrap();
        for inner in ["member/", "member/snap", "member/wal"] {
            let error = check(&DataDir::new(root.join(inner))).unwrap_err().to_string();
            assert!(error.ends_with(&format!("; use --data-dir {}", root.display())), "{error}");
        }
        // A member that already lives in the nested directory keeps starting.
        fs::create_dir(root.join("member/member")).unwrap();
        assert_eq!(check(&DataDir::new(root.join("member"))), Ok(()));
    }

    #[test]
    fn only_a_lack_of_permission_gets_advice_about_the_owner() {
        for (file, root) in [("d", "d"), ("d", "d/e"), ("d/member", "d"), ("d/member/wal", "d")] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "").unwrap();
            let found = check_writable(&DataDir::new(directory.path().join(root)));
            assert_eq!(found, Err(not_a_directory(&file)));
        }
        assert!(not_writable(Path::new("/d"), Errno::ROFS).remedy.starts_with("mount it"));
    }

    #[test]
    fn a_directory_that_is_not_writable_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(check(&DataDir::new(directory.path())), Ok(()));
        assert_eq!(check(&DataDir::new(directory.path().join("new"))), Ok(()));
        // Root can write to any directory and may run this test, so check the text directly.
        assert_eq!(
            not_writable(Path::new("/d"), Errno::ACCESS).to_string(),
            "cannot access data directory: /d is not writable: permission denied; run as the \
             directory's owner, or choose another --data-dir"
        );
        let closed = Permissions::from_mode(0o500);
        fs::set_permissions(directory.path(), closed).unwrap();
        assert_eq!(
            check(&DataDir::new(directory.path())).is_ok(),
            rustix::process::geteuid().is_root()
        );
    }
}
