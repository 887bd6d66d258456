//! Renders the help for `--help` and the `help` command.
//!
//! *Contract.* The templates of urfave/cli v1.22.9.

use std::fmt::Write as _;

use base::go;

use super::VERSION;
use super::command::{Command, Flag, Kind};

/// The two names of the `help` command.
pub(super) const HELP_NAMES: [&str; 2] = ["help", "h"];

/// Aligns rows in two columns, with two spaces after the longest first cell.
fn columns(rows: &[(String, String)]) -> Vec<String> {
    let width = rows.iter().map(|(first, _)| first.chars().count()).max().unwrap_or(0) + 2;
    rows.iter().map(|(first, second)| format!("   {first:width$}{second}")).collect()
}

fn commands(commands: &[&Command]) -> String {
    let row = |command: &&Command| {
        let name = match command.name {
            "help" => HELP_NAMES.join(", "),
            name => name.to_owned(),
        };
        (name, command.summary.to_owned())
    };
    columns(&commands.iter().map(row).collect::<Vec<_>>()).join("\n")
}

fn flags(flags: &[&Flag]) -> Vec<String> {
    columns(&flags.iter().map(|flag| described(flag)).collect::<Vec<_>>())
}

/// The two columns of a flag's help: its names with a value placeholder, and its description.
fn described(flag: &Flag) -> (String, String) {
    let mut usage = flag.usage.to_owned();
    let placeholder = if flag.kind == Kind::Bool { "" } else { " value" };
    let names: Vec<String> = flag
        .names
        .iter()
        .map(|name| format!("{}{name}{placeholder}", if name.len() == 1 { "-" } else { "--" }))
        .collect();
    if !flag.default.is_empty() {
        let shown = match flag.kind {
            Kind::Text => go::quote(flag.default.as_bytes()),
            _ => flag.default.to_owned(),
        };
        let _ = write!(usage, " (default: {shown})");
    }
    (names.join(", "), usage)
}

/// The help of the tool, which `GROUP help` also uses for a group. `name` is the command line so
/// far.
pub(super) fn app(name: &str, usage: &str, list: &[&Command], options: &[&Flag]) -> String {
    format!(
        "NAME:\n   {name} - {usage}\n\nUSAGE:\n   {name} [global options] <command> [options] \
         [arguments]\n\nVERSION:\n   {VERSION}\n\nCOMMANDS:\n{}\n\nGLOBAL OPTIONS:\n\
         {}\n",
        commands(list),
        flags(options).join("\n")
    )
}

/// The help of a group of commands.
pub(super) fn group(name: &str, usage: &str, list: &[&Command], options: &[&Flag]) -> String {
    format!(
        "NAME:\n   {name} - {usage}\n\nUSAGE:\n   {name} <command> [options] \
         [arguments]\n\nCOMMANDS:\n{}\n\nOPTIONS:\n{}\n   \n",
        commands(list),
        flags(options).join("\n")
    )
}

/// The help of a single command, which `help GROUP` also uses for a group.
pub(super) fn command(name: &str, command: &Command) -> String {
    let options = if command.flags.is_empty() { "" } else { " [options]" };
    let usage = format!("{name}{options} {}", command.args);
    let mut out =
        format!("NAME:\n   {name} - {}\n\nUSAGE:\n   {}", command.summary, usage.trim_end());
    if !command.example.is_empty() {
        let example = cli::help::example(command.example, "   ", super::app::tool_name());
        let _ = write!(out, "\n\nEXAMPLES:\n{example}");
    }
    if !command.flags.is_empty() {
        let list: Vec<&Flag> = command.flags.iter().collect();
        let _ = write!(out, "\n\nOPTIONS:\n{}\n   ", flags(&list).join("\n"));
    }
    out.push('\n');
    out
}
