//! Lays out the files of one architecture as they would be installed in `/usr`.
//!
//! *Invariants.* The programs are hard links to one binary. Completions, manual pages and the etcd
//! version come from running that binary, so they cannot differ from it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Arch, VERSION, manual, tool};

/// The names under which the binary is installed.
pub(super) const PROGRAMS: [&str; 4] = ["quorate", "etcd", "etcdctl", "etcdutl"];

/// The directory of the licences and other documents, relative to [`Staged::tree`].
pub(super) const DOCUMENTS: &str = "share/doc/quorate";

/// The completions of `quorate`, in which `COMMANDS` stands for the list of its commands. Those of
/// `etcdctl` and `etcdutl` complete the words after `ctl` and `utl`, and `backup` and `cert` use
/// the same protocol.
const COMPLETIONS: [(&str, &str); 3] = [
    (
        "share/bash-completion/completions/quorate",
        r#"# bash completion for quorate
source "${BASH_SOURCE[0]%quorate}etcdctl"
_quorate() {
    COMPREPLY=()
    if ((COMP_CWORD == 1)); then
        mapfile -t COMPREPLY < <(compgen -W "COMMANDS" -- "${COMP_WORDS[1]}")
    elif [[ ${COMP_WORDS[1]} =~ ^(ctl|utl|backup|cert)$ ]]; then
        COMP_WORDS=("${COMP_WORDS[0]} ${COMP_WORDS[1]}" "${COMP_WORDS[@]:2}")
        COMP_CWORD=$((COMP_CWORD - 1))
        _etcdctl
    fi
}
complete -o default -F _quorate quorate
"#,
    ),
    (
        "share/zsh/site-functions/_quorate",
        "#compdef quorate
if (( CURRENT == 2 )); then
    compadd COMMANDS
elif [[ $words[2] == [cu]tl ]]; then
    shift words
    (( CURRENT-- ))
    words[1]=etcd$words[1]
    _normal
elif [[ $words[2] == backup || $words[2] == cert ]]; then
    local program=$words[1] tool=$words[2]
    _quorate_own() { $program $tool \"$@\" }
    shift words
    (( CURRENT-- ))
    words[1]=_quorate_own
    _etcdctl
else
    _files
fi
",
    ),
    (
        "share/fish/vendor_completions.d/quorate.fish",
        r#"# fish completion for quorate
function __quorate_tool
    set -l words (commandline -opc | string escape) (commandline -ct)
    complete -C "etcd$words[2..-1]"
end
function __quorate_own
    set -l words (commandline -opc)
    contains -- "$words[2]" backup cert; or return
    set -l current (commandline -ct)
    set -l before (string match -r -- '^-[^=]*=' $current)
    for line in ($words[1..2] __complete $words[3..] "$current" 2>/dev/null)[1..-2]
        printf '%s%s\n' "$before" $line
    end
end
complete -c quorate -f -n __fish_use_subcommand -a 'COMMANDS'
complete -c quorate -n '__fish_seen_subcommand_from ctl utl' -a '(__quorate_tool)'
complete -c quorate -n '__fish_seen_subcommand_from backup cert' -a '(__quorate_own)'
"#,
    ),
];

/// The files from which all artifacts of one architecture are made.
pub(super) struct Staged {
    /// The repository.
    pub(super) root: PathBuf,
    /// The directory with `bin` and `share`. Packaging only reads it.
    pub(super) tree: PathBuf,
    pub(super) arch: Arch,
    /// Quorate's version.
    pub(super) version: &'static str,
    /// The etcd release that the binary announces.
    pub(super) etcd_version: String,
    /// The time of all files, in seconds since 1970.
    pub(super) epoch: u64,
    /// Whether to compress quickly rather than well.
    pub(super) fast: bool,
}

impl Staged {
    /// Fills the directory `tree`. If `binary` has debugging information, that goes to `out`.
    pub(super) fn new(
        root: &Path,
        tree: PathBuf,
        arch: Arch,
        epoch: u64,
        fast: bool,
        binary: &Path,
        out: &Path,
    ) -> Result<Staged> {
        let (root, etcd_version) = (root.to_owned(), String::new());
        let mut staged = Staged { root, tree, arch, version: VERSION, etcd_version, epoch, fast };
        staged.install_binary(binary, out)?;
        staged.etcd_version = etcd_version_of(&staged.run("etcd", &["--version"])?)
            .with_context(|| binary.display().to_string())?;
        staged.install_completions()?;
        manual::write(&staged)?;
        let documents = staged.tree.join(DOCUMENTS);
        tool::copy(&staged.root.join("LICENSE"), &documents.join("LICENSE"))?;
        for name in ["README.md", "CHANGELOG.md"] {
            let text = tool::read(&staged.root.join(name))?;
            tool::write(&documents.join(name), without_relative_links(&text))?;
        }
        Ok(staged)
    }

    /// The path of the installed binary.
    pub(super) fn binary(&self) -> PathBuf {
        self.tree.join("bin/quorate")
    }

    /// The start of the names of this architecture's artifacts.
    pub(super) fn stem(&self) -> String {
        format!("quorate-{}-linux-{}", self.version, self.arch.name())
    }

    /// A command whose output does not depend on the clock, the locale or the time zone.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("SOURCE_DATE_EPOCH", self.epoch.to_string()).env("LC_ALL", "C");
        command.env("TZ", "UTC").env_remove("GZIP").env_remove("TAR_OPTIONS");
        command
    }

    /// A `tar` command that packs `directory` into `archive` with sorted entries, fixed times and
    /// one owner. The caller adds the names to pack.
    pub(super) fn tar(&self, directory: &Path, archive: &Path, owner: u32) -> Command {
        let mut tar = self.command("tar");
        tar.args(["--create", "--format=gnu", "--sort=name", "--numeric-owner"]);
        tar.args([format!("--owner=:{owner}"), format!("--group=:{owner}")]);
        tar.arg(format!("--mtime=@{}", self.epoch));
        tar.arg("--file").arg(archive).arg("--directory").arg(directory);
        tar
    }

    /// Replaces a file by its compressed form, and returns the new path.
    pub(super) fn gzip(&self, file: &Path) -> Result<PathBuf> {
        let level = if self.fast { "-1" } else { "-9" };
        tool::output(self.command("gzip").args(["--no-name", level]).arg(file))?;
        Ok(file.with_added_extension("gz"))
    }

    /// The time of the release in the form of RFC 3339.
    pub(super) fn timestamp(&self) -> Result<String> {
        let date = format!("--date=@{}", self.epoch);
        Ok(tool::output(self.command("date").args([&date, "+%FT%TZ"]))?.trim().to_owned())
    }

    /// Runs one of the [`PROGRAMS`], without the caller's `ETCD*` variables.
    pub(super) fn run(&self, program: &str, words: &[&str]) -> Result<String> {
        let mut command = self.arch.execute(&self.tree.join("bin").join(program));
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        tool::output(command.args(words))
    }

    /// Installs the binary without debugging information. The symbol table stays, because the
    /// profiler reads the names of functions from it.
    fn install_binary(&self, source: &Path, out: &Path) -> Result<()> {
        let objcopy = || self.command(&self.arch.toolchain_program("objcopy"));
        let mut strip = objcopy();
        strip.arg("--strip-debug");
        let sections = tool::output(self.command("readelf").arg("-SW").arg(source))?;
        let has_debug_info = sections.contains(".debug_info");
        let symbols = out.join(format!("{}.debug", self.stem()));
        if has_debug_info {
            tool::output(objcopy().arg("--only-keep-debug").arg(source).arg(&symbols))?;
            strip.arg("--add-gnu-debuglink").arg(&symbols);
        }
        tool::directory(&self.tree.join("bin"))?;
        tool::output(strip.arg(source).arg(self.binary()))?;
        tool::set_mode(&self.binary(), 0o755)?;
        if has_debug_info {
            tool::set_mode(&self.gzip(&symbols)?, 0o644)?;
        }
        for name in &PROGRAMS[1..] {
            tool::link(&self.binary(), &self.tree.join("bin").join(name))?;
        }
        Ok(())
    }

    fn install_completions(&self) -> Result<()> {
        for program in ["etcdctl", "etcdutl"] {
            for (shell, path) in [
                ("bash", format!("share/bash-completion/completions/{program}")),
                ("zsh", format!("share/zsh/site-functions/_{program}")),
                ("fish", format!("share/fish/vendor_completions.d/{program}.fish")),
            ] {
                tool::write(&self.tree.join(path), self.run(program, &["completion", shell])?)?;
            }
        }
        let help = self.run("quorate", &["--help"])?;
        let commands = manual::subcommands(&help).join(" ");
        for (path, script) in COMPLETIONS {
            tool::write(&self.tree.join(path), script.replace("COMMANDS", &commands))?;
        }
        Ok(())
    }
}

/// Replaces each Markdown link to a file of the repository by its text and its path, because a
/// release does not contain those files.
fn without_relative_links(markdown: &str) -> String {
    let (mut result, mut rest) = (String::new(), markdown);
    while let Some((before, after)) = rest.split_once("](") {
        let Some((target, tail)) = after.split_once(')') else { break };
        let is_relative = !target.starts_with('#') && !target.contains(':');
        let path = target.split('#').next().unwrap_or_default();
        result += &match before.rsplit_once('[').filter(|_| is_relative) {
            None => format!("{before}]({target})"),
            Some((head, text)) if text.trim_matches('`') == path => {
                format!("{head}`{path}` in the source")
            }
            Some((head, text)) => format!("{head}{text} (`{path}` in the source)"),
        };
        rest = tail;
    }
    result + rest
}

/// Extracts the etcd release from the output of `--version`, which must be from this Quorate.
fn etcd_version_of(output: &str) -> Result<String> {
    let field = |name: &str| output.lines().find_map(|line| line.strip_prefix(name));
    let (etcd, quorate) = field("etcd Version: ")
        .zip(field("Git SHA: quorate-"))
        .context("the binary is not Quorate")?;
    ensure!(quorate == VERSION, "the binary has version {quorate}, not {VERSION}; build it again");
    Ok(etcd.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_work_in_a_release_remain() {
        let retained = "[c](#c) [d](https://example.com/d).";
        assert_eq!(
            without_relative_links(&format!("[A](docs/a.md#x), [B.md](B.md), {retained}")),
            format!("A (`docs/a.md` in the source), `B.md` in the source, {retained}")
        );
    }

    #[test]
    fn only_a_binary_of_this_version_is_packaged() {
        let read = |sha: &str| {
            etcd_version_of(&format!("etcd Version: 3.9.5\nGit SHA: {sha}\n"))
                .unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(read(&format!("quorate-{VERSION}")), "3.9.5");
        assert!(read("quorate-0.0.1").contains("has version 0.0.1"));
        assert_eq!(read("a17edfd"), "the binary is not Quorate");
    }
}
