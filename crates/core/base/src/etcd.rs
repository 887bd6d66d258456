//! The etcd release that Quorate is compatible with. This is the only definition: every version
//! that Quorate reports comes from here, and the tests in `compat/` compare against the same
//! release.

macro_rules! release {
    ($major:literal, $minor:literal, $patch:literal) => {
        /// The full etcd version: `major.minor.patch`.
        pub const VERSION: &str = concat!($major, ".", $minor, ".", $patch);
        /// The API version that clients send and expect: `major.minor`.
        pub const API_VERSION: &str = concat!($major, ".", $minor);
        /// The major and minor version, which the members of a cluster compare with each other.
        pub const LINE: (u64, u64) = ($major, $minor);
        /// The patch number, which members ignore when they compare versions.
        pub const PATCH: u64 = $patch;
    };
}

release!(3, 7, 5);
