//! The release lines of etcd.

/// A release line of etcd: its major and minor version.
pub(crate) type Line = (u64, u64);

/// The first release that has no v2 keys.
pub(crate) const FIRST_WITHOUT_V2: Line = (3, 6);

/// Formats a release line as `3.5`.
pub(crate) fn show((major, minor): Line) -> String {
    format!("{major}.{minor}")
}
