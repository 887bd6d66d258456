//! Recognizes and opens a target that a snapshot is streamed to: stdout, a pipe or a device.
//!
//! *Invariants.* Such a target is written, never replaced. It receives nothing but the snapshot,
//! so it is neither a terminal nor the file of stderr.

use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use base::go;
use cli::failure::{Outcome, bad_args};

use super::interrupted;

/// Opens `path` for streaming. Returns `None` if it names a file to create or replace.
pub(super) fn open(path: &Path) -> Outcome<Option<File>> {
    let shown = path.display();
    let failed = |error| interrupted(format!("could not open {shown}: {}", go::error_text(&error)));
    let found = fs::metadata(path).ok();
    // `/dev/stdout` looks like a regular file if the shell has redirected it to one.
    let file = if path.as_os_str() == "-" || found.as_ref().is_some_and(is_file_of(io::stdout())) {
        duplicate(io::stdout())
    } else if found
        .is_some_and(|it| !(it.is_file() || it.is_dir()) || is_file_of(io::stderr())(&it))
    {
        File::options().write(true).open(path)
    } else {
        return Ok(None);
    };
    let file = file.map_err(failed)?;
    let found = file.metadata().map_err(failed)?;
    if file.is_terminal() {
        Err(bad_args(
            "a terminal would damage the snapshot; name a file or redirect the output, and run \
             docker, kubectl or ssh without -t",
        ))
    } else if is_file_of(io::stderr())(&found) && !found.file_type().is_char_device() {
        Err(bad_args("messages would damage the snapshot; do not redirect stderr to its target"))
    } else {
        Ok(Some(file))
    }
}

/// Makes a streamed snapshot durable, if it has gone to a regular file.
pub(super) fn sync(file: &File) -> io::Result<()> {
    if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
}

fn duplicate(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

fn is_file_of(stream: impl AsFd) -> impl Fn(&Metadata) -> bool {
    let own = duplicate(stream).and_then(|file| file.metadata());
    move |other| own.as_ref().is_ok_and(|own| (own.dev(), own.ino()) == (other.dev(), other.ino()))
}
