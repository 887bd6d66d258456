//! Go's text formats, which the users and scripts of etcd expect in flags, errors and logs.
//!
//! *Absent.* A format that only one protocol or one tool uses lives with that protocol or tool.
//!
//! *Contract.* The standard library of Go 1.26, and `humanize.Bytes` of go-humanize 1.0.1.

mod duration;
mod json;
mod number;
mod quote;

use std::io;

pub use duration::{format_duration, parse_duration, parse_duration_clamped};
pub use json::json_string;
pub use number::{ParseError, parse_bool, parse_int, parse_uint, parse_uint32};
pub use quote::{quote, quote_rune, quoted_list, scan_quoted};

/// Formats an I/O error as Go does: with a lowercase first letter, and without the `(os error N)`
/// suffix that Rust adds.
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

/// Formats a size in decimal units, such as `20 kB` or `2.1 GB`.
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut power = 0;
    let mut unit = 1_u64;
    while bytes / unit >= 1000 {
        unit *= 1000;
        power += 1;
    }
    let value = (bytes as f64 / unit as f64 * 10.0 + 0.5).floor() / 10.0;
    let places = usize::from(value < 10.0);
    format!("{value:.places$} {}", UNITS[power])
}

/// Shortens a source path to its last directory and file name, for the `caller` field of a log
/// line. For example, `crates/tools/utl/src/defrag.rs` becomes `utl/defrag.rs`.
pub fn short_file(path: &str) -> String {
    let path = path.replace("/src/", "/");
    let start = path.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
    path[start..].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn os_errors_are_lowercase_and_have_no_number() {
        let missing = io::Error::from_raw_os_error(2);
        assert_eq!(error_text(&missing), "no such file or directory");
        assert_eq!(error_text(&io::Error::other("Own Words")), "own Words");
        assert_eq!(error_text(&io::Error::other("")), "");
    }

    #[test]
    fn sizes_are_rounded_to_two_digits_or_more() {
        for (bytes, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1_000, "1.0 kB"),
            (9_951, "10 kB"),
            (20_480, "20 kB"),
            (2_147_483_648, "2.1 GB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(human_bytes(bytes), text);
        }
    }

    #[test]
    fn short_file_keeps_one_directory() {
        for (path, short) in [
            ("crates/server/src/grpc/kv.rs", "grpc/kv.rs"),
            ("crates/server/src/run.rs", "server/run.rs"),
            ("/rustc/abc/library/core/src/cell.rs", "core/cell.rs"),
            ("x.rs", "x.rs"),
        ] {
            assert_eq!(short_file(path), short);
        }
    }
}
