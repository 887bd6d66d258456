//! Fuzzes the commands with slightly damaged data directories. `fuzz_decoders` explains how to run
//! longer and how to reproduce a failure.

use std::path::{Path, PathBuf};

use cli::failure::Failure;
use fuzz_decoders::{Result, Unstructured, Verdict, fuzz, int, mutate};

use super::{call, contents, parsed};
use crate::rescue::tests::{COMPLETE, FileState, Remains, file_states};
use crate::{inspect, rescue};

const PAGE: usize = 4096;

/// Checks that a failure is reported as one `Error:` line.
fn check(failure: &Failure, what: &str) {
    assert!(failure.text.starts_with("Error: "), "{what}: {}", failure.text);
    assert_eq!(failure.text.lines().count(), 1, "{what}: {}", failure.text);
}

/// Damages one file: mutates a few bytes anywhere, truncates it, or mutates a single page.
fn damage(u: &mut Unstructured<'_>, files: &[(PathBuf, Vec<u8>)]) -> Result<PathBuf> {
    let (path, complete) = &files[u.choose_index(files.len())?];
    let mut bytes = complete.clone();
    let pages = bytes.len() / PAGE;
    match u.int_in_range(0..=3)? {
        0 => mutate(u, &mut bytes)?,
        1 => bytes.truncate(int(u)? as usize % (complete.len() + 1)),
        _ if pages > 0 => {
            let at = int(u)? as usize % pages * PAGE;
            let mut page = bytes[at..at + PAGE].to_vec();
            mutate(u, &mut page)?;
            page.resize(PAGE, 0);
            bytes[at..at + PAGE].copy_from_slice(&page);
        }
        _ => mutate(u, &mut bytes)?,
    }
    std::fs::write(path, bytes).unwrap();
    Ok(path.clone())
}

/// Creates an intact data directory, and returns its path and its files.
fn source(dir: &Path) -> (PathBuf, Vec<(PathBuf, Vec<u8>)>) {
    // The log starts after a snapshot, so it is useless without the database.
    let left = Remains { log: 70, commit: 65, database: 50, snapshot: 45, ..COMPLETE };
    let made = left.make(&dir.join("old"));
    let files = contents(made.root()).into_iter().filter(|(path, _)| path.is_file());
    (made.root().to_owned(), files.collect())
}

/// Damage is reported, and the damaged directory is never written.
#[test]
fn damaged_directories_are_reported_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (old, files) = source(dir.path());
    let new = dir.path().join("new");
    let (old, output) = (old.to_str().unwrap(), format!("--output-dir={}", new.display()));
    let inspecting = parsed(&["inspect", old]);
    let rescuing = [
        parsed(&["rescue", old, &output]),
        // Most rounds use the dry run, because writing a directory is slow.
        parsed(&["rescue", old, "--dry-run"]),
    ];
    let database = Path::new(old).join("member/snap/db");
    let database = database.to_str().unwrap();
    fuzz("directories of utl", |u| {
        let mut changed = damage(u, &files)?;
        if u.arbitrary()? {
            // Damaging two files can hit both the database and the log, which leaves nothing to
            // rescue.
            changed = damage(u, &files)?;
        }
        let before = file_states(Path::new(old));
        match inspect::inspect(&inspecting, Path::new(old)) {
            Ok(report) => {
                assert!(report.damage.iter().all(|line| line.lines().count() == 1));
            }
            Err(failure) => check(&failure, "inspect"),
        }
        let dry = u.ratio(5, 6)?;
        let verdict = match rescue::rescue(&rescuing[usize::from(dry)]) {
            Ok((report, ended)) => {
                assert!(report.to_string().is_ascii());
                if let Err(failure) = &ended {
                    check(failure, "rescue");
                }
                assert_eq!(ended.is_ok() && !dry, new.exists());
                Verdict::of(&ended)
            }
            Err(failure) => {
                check(&failure, "rescue");
                assert!(!new.exists());
                Verdict::Refused
            }
        };
        if new.exists() {
            // The rescued directory must be free of damage.
            let report = inspect::inspect(&inspecting, &new).unwrap();
            assert_eq!(report.damage, Vec::<String>::new());
            std::fs::remove_dir_all(&new).unwrap();
        }
        assert!(file_states(Path::new(old)) == before, "{} was changed", changed.display());
        let restored = format!("--data-dir={}", new.display());
        let line = match u.int_in_range(0..=11)? {
            0 => &["migrate", "--data-dir", old, "--target-version=3.6"][..],
            1 => &["defrag", "--data-dir", old],
            2 => &["snapshot", "restore", database, "--skip-hash-check", &restored],
            _ => &[],
        };
        if let [command, ..] = line {
            if let Err(failure) = call(line) {
                check(&failure, command);
                assert!(!new.exists());
                // Compare files only: a temporary file may have changed its directory's
                // modification time.
                let files = |mut all: Vec<FileState>| {
                    all.retain(|(path, ..)| path.is_file());
                    all
                };
                let after = files(file_states(Path::new(old)));
                assert!(after == files(before), "{line:?} has left something");
            } else if new.exists() {
                std::fs::remove_dir_all(&new).unwrap();
            }
        }
        for (path, bytes) in &files {
            std::fs::write(path, bytes).unwrap();
        }
        Ok(verdict)
    });
}
