//! The command line of `cargo xtask release`.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::Arch;

/// Where the binaries come from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A build of everything with this cargo profile.
    Build { profile: String },
    /// The libraries of `cargo build --release`, linked statically for this machine.
    Relink,
    /// Existing static binaries, at most one for each architecture.
    Binaries(Vec<PathBuf>),
}

/// The parsed command line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) source: Source,
    /// The architectures to build, or those that existing binaries may have.
    pub(super) architectures: Vec<Arch>,
    pub(super) out: Option<PathBuf>,
    /// Whether to compress quickly rather than well.
    pub(super) fast: bool,
    /// Whether to make everything a second time and compare the checksums.
    pub(super) twice: bool,
}

impl Options {
    pub(super) fn parse(words: &[&str]) -> Result<Options> {
        let (mut binaries, mut architectures) = (Vec::new(), Vec::new());
        let (mut profile, mut out) = (None, None);
        let (mut relink, mut fast, mut twice) = (false, false, false);
        let mut words = words.iter().copied();
        while let Some(flag) = words.next() {
            let mut value = || words.next().with_context(|| format!("{flag} needs a value"));
            match flag {
                "--arch" => architectures.push(Arch::parse(value()?)?),
                "--binary" => binaries.push(PathBuf::from(value()?)),
                "--profile" => profile = Some(value()?),
                "--out" => out = Some(PathBuf::from(value()?)),
                "--relink" => relink = true,
                "--fast" => fast = true,
                "--twice" => twice = true,
                _ => bail!("unknown flag {flag:?}; `cargo xtask` lists the flags of `release`"),
            }
        }
        let source = match (profile, relink, binaries.is_empty()) {
            (profile, false, true) => {
                let profile = profile.unwrap_or("dist");
                ensure!(
                    matches!(profile, "dist" | "release"),
                    "unknown profile {profile:?}; expected dist or release"
                );
                Source::Build { profile: profile.to_owned() }
            }
            (None, true, true) => Source::Relink,
            (None, false, false) => Source::Binaries(binaries),
            _ => bail!("--profile, --relink and --binary exclude each other; use only one"),
        };
        let is_wanted = |arch: &Arch| architectures.is_empty() || architectures.contains(arch);
        let architectures = Arch::ALL.into_iter().filter(is_wanted).collect();
        Ok(Options { source, architectures, out, fast, twice })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_a_full_build_of_all_architectures() {
        let options = Options::parse(&[]).unwrap();
        assert_eq!(options.source, Source::Build { profile: "dist".to_owned() });
        assert_eq!(options.architectures, Arch::ALL);
        let options = Options::parse(&["--arch", "arm64", "--arch", "arm64"]).unwrap();
        assert_eq!(options.architectures, [Arch::Arm64]);
    }

    #[test]
    fn a_wrong_command_line_is_explained() {
        for (line, expected) in [
            ("--arch", "--arch needs a value"),
            ("--arch x86", "expected amd64 or arm64"),
            ("--profile dev", "expected dist or release"),
            ("--relink --binary a", "exclude each other"),
            ("--profile dist --binary a", "exclude each other"),
            ("now", "unknown flag \"now\""),
        ] {
            let error = Options::parse(&Vec::from_iter(line.split(' '))).unwrap_err();
            assert!(error.to_string().contains(expected), "{line}: {error}");
        }
    }
}
