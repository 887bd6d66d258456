//! Renders help and usage texts in cobra's layout.
//!
//! *Contract.* cobra v1.10.2 `command.go` (templates), pflag v1.0.10 `FlagUsages`.

use std::fmt::Write as _;

use base::go;

use crate::command::{Arg, Command, Group, Style, inherited, local, names};
use crate::flag::{Flag, HELP, HIDDEN, Kind};
use crate::tool;

const GROUPS: &[(Group, &str)] = &[
    (Group::KeyValue, "Key-value commands"),
    (Group::Maintenance, "Cluster maintenance commands"),
    (Group::Concurrency, "Concurrency commands"),
    (Group::Authentication, "Authentication commands"),
    (Group::Utility, "Utility commands"),
];

/// The minimum width of the column of command names.
const NAME_WIDTH_MIN: usize = 11;

/// The full help of the last command of `path`.
pub fn help(path: &[&'static Command]) -> String {
    let (root, command) = (path[0], path[path.len() - 1]);
    let tool = tool::name(root);
    let description = if command.long.is_empty() { command.short } else { command.long };
    let description = name_utl(description.trim_end()).replace("{tool}", tool);
    let mut out = format!("{description}\n\n{}", usage(path));
    if root.style == Style::Grouped && !root.inherited.is_empty() {
        let _ =
            writeln!(out, "Run \"{tool} options\" to list the global flags, such as --endpoints.");
    }
    out
}

/// Replaces `{utl}` by the name of the offline tool, in the form in which the user called the
/// client: `etcdutl` for `etcdctl`, and `quorate utl` for `quorate ctl`.
pub(crate) fn name_utl(text: &str) -> String {
    let stem = tool::name_or("etcdctl").strip_suffix("ctl").unwrap_or("quorate ");
    text.replace("{utl}", &format!("{stem}utl"))
}

/// Formats the lines of an example for help: indented, and with `{tool}` replaced by `tool`.
pub fn example(text: &str, indent: &str, tool: &str) -> String {
    let line =
        |line: &str| format!("{indent}{}", line.replace("{tool}", tool)).trim_end().to_owned();
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// The usage text of the last command of `path`: its help without the description.
pub fn usage(path: &[&'static Command]) -> String {
    usage_with(path, true)
}

/// Like [`usage`], but lists the `--help` flag only if `help` is set. cobra lists it only for the
/// command that was called.
pub fn usage_with(path: &[&'static Command], help: bool) -> String {
    let command = path[path.len() - 1];
    let tool = tool::name(path[0]);
    let name = [vec![tool], names(&path[1..])].concat().join(" ");
    let grouped = path[0].style == Style::Grouped;
    let mut out = String::from("Usage:");
    if command.run.is_some() {
        let _ = write!(out, "\n  {name}");
        if !command.usage.is_empty() {
            let _ = write!(out, " {}", command.usage);
        }
        if !command.hides_flags {
            out.push_str(" [flags]");
        }
    }
    if !command.commands.is_empty() {
        let _ = write!(out, "\n  {name} [command]");
    }
    if !command.example.is_empty() {
        let _ = write!(out, "\n\nExamples:\n{}", example(command.example, "  ", tool));
    }
    if !command.commands.is_empty() {
        commands(&mut out, command, grouped && path.len() == 1);
    }
    // The root's flags are global. In the grouped style only `options` lists them.
    if path.len() > 1 || !grouped {
        let mut flags = local(path);
        flags.extend(help.then_some(&HELP));
        let _ = write!(out, "\n\nFlags:\n{}", flag_usages(flags).trim_end());
        let above = inherited(if grouped { &path[1..] } else { path });
        if !above.is_empty() {
            let _ = write!(out, "\n\nGlobal Flags:\n{}", flag_usages(above).trim_end());
        }
    }
    if !command.commands.is_empty() {
        let _ = write!(out, "\n\nRun \"{name} [command] --help\" to see its flags and examples.");
    }
    out.push('\n');
    out
}

fn commands(out: &mut String, command: &Command, grouped: bool) {
    let sorted = command.listed();
    let width = sorted.iter().map(|c| c.name.len()).max().unwrap_or(0).max(NAME_WIDTH_MIN);
    let mut list = |title: &str, group: Option<Group>| {
        let _ = write!(out, "\n\n{title}");
        for command in sorted.iter().filter(|c| group.is_none_or(|group| c.group == group)) {
            let _ = write!(out, "\n  {:width$} {}", command.name, name_utl(command.short));
        }
    };
    if grouped {
        for (group, title) in GROUPS {
            list(title, Some(*group));
        }
    } else {
        list("Available Commands:", None);
    }
}

/// The lines that describe flags, sorted by name.
fn flag_usages(mut flags: Vec<&Flag>) -> String {
    flags.retain(|flag| flag.usage != HIDDEN);
    flags.sort_by_key(|flag| flag.name);
    let heads: Vec<String> = flags
        .iter()
        .map(|flag| {
            let short = flag.short.map_or("    ".to_owned(), |short| format!("-{short}, "));
            let kind = flag.kind.name();
            let gap = if kind.is_empty() { "" } else { " " };
            format!("  {short}--{}{gap}{kind}", flag.name)
        })
        .collect();
    let width = heads.iter().map(String::len).max().unwrap_or(0);
    let mut out = String::new();
    for (flag, head) in flags.iter().zip(heads) {
        let _ = write!(out, "{head:width$}   {}", flag.usage);
        let _ = match (flag.kind, flag.default) {
            (Kind::Text | Kind::Texts | Kind::Words, "") | (Kind::Bool, "false") => Ok(()),
            (Kind::Text, text) => write!(out, " (default {})", go::quote(text.as_bytes())),
            (Kind::Words, words) => write!(out, " (default [{words}])"),
            (_, "0") => Ok(()),
            (_, value) => write!(out, " (default {value})"),
        };
        out.push('\n');
    }
    out
}

/// The output of the `options` command: all global flags.
pub fn options(root: &Command) -> String {
    format!(
        "Every command accepts these flags. An environment variable can also set each flag:\n\
         --dial-timeout by ETCDCTL_DIAL_TIMEOUT, for example.\n\nGlobal Flags:\n{}",
        flag_usages(root.inherited.iter().collect())
    )
}

/// The error message for an unknown subcommand of the last command of `path`, with suggestions of
/// similar names.
pub fn unknown_command(path: &[&'static Command], word: &Arg) -> String {
    let mut out = format!("unknown command {} for \"{}\"", go::quote(word), names(path).join(" "));
    let lower = word.to_ascii_lowercase();
    let near: Vec<&str> = path[path.len() - 1]
        .commands
        .iter()
        .filter(|command| !command.hidden)
        .map(|command| command.name)
        .filter(|name| {
            // As in cobra, `help` is never suggested.
            *name != HELP.name
                && (distance(&lower, name.as_bytes()) <= 2 || name.as_bytes().starts_with(&lower))
        })
        .collect();
    if !near.is_empty() {
        out.push_str("\n\nDid you mean this?\n");
        for name in near {
            let _ = writeln!(out, "\t{name}");
        }
    }
    out
}

/// The Levenshtein distance between two words.
pub fn distance(a: &[u8], b: &[u8]) -> usize {
    strsim::generic_levenshtein(&a.to_vec(), &b.to_vec())
}
