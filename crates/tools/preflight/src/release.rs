//! The release lines of etcd.

pub(crate) use worker::FIRST_WITHOUT_V2;

/// A release line of etcd: its major and minor version.
pub(crate) type Line = (u64, u64);

/// Formats a release line as `3.5`.
pub(crate) fn show((major, minor): Line) -> String {
    format!("{major}.{minor}")
}
