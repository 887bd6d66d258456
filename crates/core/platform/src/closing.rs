//! Closes removed files on threads of their own. The last close of such a file frees its blocks,
//! which takes seconds for a replaced database, and any thread may be the last to use it.

use std::fs::File;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicUsize, Ordering};

/// While this many files are being closed, the caller closes the next one itself.
const CLOSING_FILES_MAX: usize = 64;

static CLOSING: AtomicUsize = AtomicUsize::new(0);

/// A file that is dropped without waiting for its blocks to be freed.
#[derive(Debug)]
pub struct ClosedAside(Option<File>);

impl From<File> for ClosedAside {
    fn from(file: File) -> Self {
        Self(Some(file))
    }
}

impl Deref for ClosedAside {
    type Target = File;

    fn deref(&self) -> &File {
        self.0.as_ref().expect("only `drop` takes the file")
    }
}

impl Drop for ClosedAside {
    fn drop(&mut self) {
        let is_removed = |file: &mut File| file.metadata().is_ok_and(|it| it.nlink() == 0);
        let Some(file) = self.0.take_if(is_removed) else { return };
        if CLOSING.fetch_add(1, Ordering::Relaxed) < CLOSING_FILES_MAX {
            let closing = (file, Counted);
            // If no thread can start, the closure is dropped here, and the file with it.
            drop(std::thread::Builder::new().name("close".into()).spawn(move || drop(closing)));
        } else {
            drop(Counted);
        }
    }
}

/// Stands for one file in [`CLOSING`].
struct Counted;

impl Drop for Counted {
    fn drop(&mut self) {
        CLOSING.fetch_sub(1, Ordering::Relaxed);
    }
}
