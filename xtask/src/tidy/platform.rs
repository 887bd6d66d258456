//! Checks that only the crate `platform` uses interfaces that Linux alone has.
//!
//! *Absent.* A complete list of such calls. `cargo xtask prove macos` finds all of them, but it
//! compiles every dependency again.

use super::source::Line;
use super::{File, Finding};

/// The crates that may depend on Linux: `platform` itself, and one that only tests use.
const EXEMPT: [&str; 2] = ["crates/core/platform/", "crates/testing/"];

/// Parts of names that only Linux has, or that select code by operating system.
const NAMES: [&str; 23] = [
    "target_os",
    "consts::OS",
    "os::linux",
    "libc::",
    "nix::fcntl",
    "rustix::event",
    "rustix::mm",
    "rustix::rand",
    "rustix::thread",
    "fallocate",
    "fadvise",
    "sync_file_range",
    "memfd",
    "signalfd",
    "timerfd",
    "inotify",
    "prctl",
    "statx",
    "renameat_with",
    "OFlags::DIRECT",
    "OFlags::TMPFILE",
    "tcp_user_timeout",
    "tcp_quickack",
];

/// The beginnings of string literals that name files of the Linux kernel.
const PATHS: [&str; 2] = ["\"/proc/", "\"/sys/"];

pub(super) fn check(file: &File, lines: &[Line]) -> Vec<Finding> {
    let is_product = file.path.starts_with("crates/") || file.path.starts_with("src/");
    if !is_product || EXEMPT.iter().any(|prefix| file.path.starts_with(prefix)) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (index, (line, text)) in lines.iter().zip(file.text.lines()).enumerate() {
        if line.is_test || text.trim_start().starts_with("//") {
            continue;
        }
        let names = NAMES.iter().filter(|name| line.code.contains(*name));
        if let Some(found) = names.chain(PATHS.iter().filter(|path| text.contains(*path))).next() {
            let found = found.trim_start_matches('"');
            let advice = format!(
                "`{found}` depends on the operating system: move it to crates/core/platform, with a \
                 fallback in portable.rs"
            );
            findings.push(file.finding(index + 1, advice));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use crate::tidy::tests::expect;

    #[test]
    fn linux_interfaces_stay_in_one_crate() {
        let text = "//! Reads \"/proc/self\".\nuse rustix::mm::mlockall;\n\
                    const A: &str = \"/proc/uptime\";\nconst B: &str = \"fallocate\";\n\
                    #[cfg(test)]\nuse std::os::linux;\n";
        expect("crates/serving/net/src/a.rs", text, &["a.rs:2: `rustix::mm`", "a.rs:3: `/proc/`"]);
        expect("crates/core/platform/src/a.rs", text, &[]);
        expect("xtask/src/a.rs", text, &[]);
    }
}
