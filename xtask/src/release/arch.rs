//! The processor architectures of a release, and the tools for each.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::tool;

/// An architecture for which Quorate is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arch {
    Amd64,
    Arm64,
}

impl Arch {
    pub(super) const ALL: [Arch; 2] = [Arch::Amd64, Arch::Arm64];

    pub(super) fn parse(name: &str) -> Result<Arch> {
        let found = Arch::ALL.into_iter().find(|arch| arch.name() == name);
        found.with_context(|| format!("unknown architecture {name:?}; expected amd64 or arm64"))
    }

    /// Reads the architecture of a binary, and fails unless the binary is statically linked.
    pub(super) fn of_static_binary(path: &Path) -> Result<Arch> {
        let mut readelf = Command::new("readelf");
        readelf.env("LC_ALL", "C").args(["--file-header", "--program-headers", "--dynamic"]);
        let headers = tool::output(readelf.arg(path))?;
        let path = path.display();
        ensure!(
            !headers.contains("INTERP") && !headers.contains("(NEEDED)"),
            "{path} is dynamically linked; use --relink instead of --binary to make a static binary"
        );
        let machine = headers.lines().find_map(|line| line.trim().strip_prefix("Machine:"));
        match machine.unwrap_or_default().trim() {
            "Advanced Micro Devices X86-64" => Ok(Arch::Amd64),
            "AArch64" => Ok(Arch::Arm64),
            other => bail!("{path} is for {other}; expected amd64 or arm64"),
        }
    }

    /// The name that Go, Debian and OCI use.
    pub(super) fn name(self) -> &'static str {
        match self {
            Arch::Amd64 => "amd64",
            Arch::Arm64 => "arm64",
        }
    }

    /// The name that Linux, Rust and RPM use.
    pub(super) fn machine(self) -> &'static str {
        match self {
            Arch::Amd64 => "x86_64",
            Arch::Arm64 => "aarch64",
        }
    }

    /// Rust's target triple.
    pub(super) fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine())
    }

    /// Whether this machine has the architecture.
    pub(super) fn is_native(self) -> bool {
        self.machine() == std::env::consts::ARCH
    }

    /// The name of a program of GCC or binutils for this architecture, such as `objcopy`.
    pub(super) fn toolchain_program(self, name: &str) -> String {
        match self.is_native() {
            true => name.to_owned(),
            false => format!("{}-linux-gnu-{name}", self.machine()),
        }
    }

    /// A command that runs a binary of this architecture, under emulation if necessary.
    pub(super) fn execute(self, binary: &Path) -> Command {
        if self.is_native() {
            return Command::new(binary);
        }
        let mut command = Command::new(format!("qemu-{}-static", self.machine()));
        command.arg(binary);
        command
    }
}
