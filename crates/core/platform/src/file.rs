//! Reads and writes the small files beside the database: settings, keys and passwords.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Reads a file or a pipe. Fails with [`ErrorKind::FileTooLarge`] beyond `bytes_max`, so that a
/// mistaken path cannot exhaust the memory.
pub fn read(path: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let reason = format!("the file is larger than the limit of {bytes_max} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

/// Words an error of [`read`] as Go does.
pub fn describe(path: &str, error: &io::Error) -> String {
    let step = match error.kind() {
        // In Go, opening a directory succeeds and only reading it fails.
        ErrorKind::IsADirectory => "read ",
        ErrorKind::FileTooLarge => "",
        _ => "open ",
    };
    format!("{step}{path}: {}", base::go::error_text(error))
}

/// Replaces a file atomically and durably. The file is newly created with `mode`, so no other
/// process has it open.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let new = path.with_added_extension("tmp");
    // A crashed process may have left this file. If it cannot be removed, the next step fails.
    let _absent = fs::remove_file(&new);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&new)?;
    crate::owner::inherit(&new);
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// Describes the risk if other users may access a file that was created as private. Shares such as
/// SMB give all files one mode. The text names `place`.
pub fn exposure(path: &Path, place: &Path) -> Option<String> {
    let mode = Some(path.metadata().ok()?.mode() & 0o777).filter(|mode| mode & 0o077 != 0)?;
    Some(format!(
        "{} holds secrets, but its volume gives it the mode {mode:04o}; restrict who can use that \
         volume",
        place.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_is_read_up_to_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a.tmp"), "left by a crash").unwrap();
        let path = dir.path().join("a");
        replace(&path, b"a b\r\n", 0o600).unwrap();
        let path = path.to_str().unwrap();
        assert_eq!(read(path, 5).unwrap(), b"a b\r\n");
        assert_eq!(read(path, 4).unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}
