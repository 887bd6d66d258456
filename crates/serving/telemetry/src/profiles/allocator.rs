//! Controls the allocator's heap profiler.
//!
//! With the `jemalloc` feature, which the published binaries have (docs/decisions/023), the
//! allocator can record the stacks of allocations. Other builds use the system allocator, which
//! cannot, so requests for a heap profile fail.

#[cfg(feature = "jemalloc")]
mod imp {
    use tikv_jemalloc_ctl::{Access, AsName};

    use crate::profiles::Error;

    /// The names of jemalloc's profiling controls, as C strings.
    const ACTIVE: &[u8] = b"prof.active\0";
    const DUMP: &[u8] = b"prof.dump\0";
    const POSSIBLE: &[u8] = b"opt.prof\0";

    const UNSUPPORTED: &str = "heap profiling is not compiled into jemalloc; rebuild with \
                               JEMALLOC_SYS_WITH_MALLOC_CONF=prof:true";

    /// Starts recording the stacks of allocations.
    pub(crate) fn begin() -> Result<(), Error> {
        ACTIVE.name().write(true).map_err(|error| Error::Allocator(error.to_string()))
    }

    /// Checks that jemalloc was built with profiling support.
    pub(crate) fn check_support() -> Result<(), Error> {
        let is_possible = Access::<bool>::read(POSSIBLE.name()).unwrap_or(false);
        if is_possible { Ok(()) } else { Err(Error::Unsupported(UNSUPPORTED)) }
    }

    /// Dumps the recorded samples to the file at `path`, which must end with a NUL byte.
    pub(crate) fn dump(path: &'static [u8]) -> Result<(), Error> {
        DUMP.name().write(path).map_err(|error| Error::Allocator(error.to_string()))
    }
}

#[cfg(not(feature = "jemalloc"))]
mod imp {
    use crate::profiles::Error;

    const UNSUPPORTED: &str = "this build uses the system allocator, which cannot record heap \
                               profiles; use a binary built with `cargo xtask dist`";

    /// Does nothing. The error is reported later, when a heap profile is requested.
    pub(crate) fn begin() -> Result<(), Error> {
        Ok(())
    }

    pub(crate) fn check_support() -> Result<(), Error> {
        Err(Error::Unsupported(UNSUPPORTED))
    }

    pub(crate) fn dump(_: &'static [u8]) -> Result<(), Error> {
        check_support()
    }
}

pub(super) use imp::{begin, check_support, dump};
