//! Finds the command that a command line names, and parses the command's flags.
//!
//! ```text
//!  etcdctl -w json lease grant --x=1 100
//!     find() -> [etcdctl, lease, grant]      the command names are removed from the line
//!    parse() -> {write-out: json, x: 1}      flags may stand anywhere before `--`
//!               ["100"]                      the rest are positional
//! ```
//!
//! *Absent.* A parser library such as lexopt: scripts written for etcdctl depend on cobra's error
//! texts, and on how cobra finds command names among flags.
//!
//! *Contract.* cobra v1.10.2 `command.go`.

use std::fmt::Display;
use std::pin::Pin;

use base::go;

use crate::failure::{self, Failure, Outcome};
use crate::flag::{Flag, HELP, Kind, Values, parse_flags};

/// One word of the command line; keys and values need not be UTF-8.
pub type Arg = Vec<u8>;

/// Converts an argument for a protobuf string field. Invalid UTF-8 fails with the error that Go's
/// client reports when it sends such a field.
pub fn utf8(bytes: &[u8]) -> Outcome<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| {
        let reason = "rpc error: code = Internal desc = grpc: error while marshaling: string \
                      field contains invalid UTF-8";
        Failure::new(failure::ERROR, reason)
    })
}

/// The future that runs a command.
pub type Running<'a> = Pin<Box<dyn Future<Output = Outcome> + 'a>>;

/// The layout of a tool's help and errors. Only the root command's style is used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Help lists commands under group headings, and the `options` command lists global flags.
    Grouped,
    /// Help has one list of commands and shows global flags on every page. A usage error is printed
    /// both before and after the usage text.
    Plain,
}

/// How many positional arguments a command takes.
#[derive(Clone, Copy)]
pub enum Args {
    /// Any number; the command validates its arguments itself.
    Any,
    /// At most this number; the command rejects too few itself.
    AtMost(usize),
    /// Exactly this number.
    Exactly(usize),
    /// Exactly one argument, which must be in this list.
    OneOf(&'static [&'static str]),
}

impl Args {
    fn check(self, path: &[&'static Command], args: &[Arg]) -> Result<(), String> {
        let count = match self {
            Args::Any | Args::AtMost(_) => return Ok(()),
            Args::Exactly(count) => count,
            Args::OneOf(_) => 1,
        };
        if args.len() != count {
            return Err(format!("accepts {count} arg(s), received {}", args.len()));
        }
        match self {
            Args::OneOf(words) if !words.iter().any(|word| word.as_bytes() == args[0]) => {
                let name = names(path).join(" ");
                Err(format!("invalid argument {} for \"{name}\"", go::quote(&args[0])))
            }
            _ => Ok(()),
        }
    }
}

/// The name of each command in `path`, starting with the root.
pub fn names(path: &[&'static Command]) -> Vec<&'static str> {
    path.iter().map(|command| command.name).collect()
}

/// The heading under which the root's help lists a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// No heading: for subcommands and the root itself.
    None,
    /// Commands that read and write keys.
    KeyValue,
    /// Commands that maintain members and clusters.
    Maintenance,
    /// Locks and elections.
    Concurrency,
    /// Users and roles.
    Authentication,
    /// Help, completion and other utilities.
    Utility,
}

/// The definition of a command: its help, its flags and the function that runs it.
pub struct Command {
    /// The word that selects the command on the command line.
    pub name: &'static str,
    /// The positional arguments as the usage line shows them.
    pub usage: &'static str,
    /// The one-line summary in the parent command's help.
    pub short: &'static str,
    /// Replaces `short` in the command's own help, unless empty. `{tool}` stands for the name by
    /// which the tool was called. Here and in `short`, `{utl}` stands for the offline tool.
    pub long: &'static str,
    /// The unindented lines of the "Examples" section of the help. `{tool}` is replaced as in
    /// `long`.
    pub example: &'static str,
    /// The layout of the help; ignored except in the root command.
    pub style: Style,
    /// The heading in the root's help.
    pub group: Group,
    /// Whether help and completion omit the command.
    pub hidden: bool,
    /// Whether flag parsing is off, so that every word after the name is a positional argument.
    pub raw: bool,
    /// Whether the usage line omits `[flags]`.
    pub hides_flags: bool,
    /// The positional arguments that the command accepts.
    pub args: Args,
    /// The flags that only this command accepts.
    pub flags: &'static [Flag],
    /// The flags that this command and all its subcommands accept.
    pub inherited: &'static [Flag],
    /// The subcommands.
    pub commands: &'static [&'static Command],
    /// The function that runs the command. `None` for a group of commands, which prints its help.
    pub run: Option<for<'a> fn(&'a mut Call) -> Running<'a>>,
}

impl Command {
    /// A command with every field empty, for use with struct update syntax.
    pub const EMPTY: Command = Command {
        name: "",
        usage: "",
        short: "",
        long: "",
        example: "",
        style: Style::Grouped,
        group: Group::None,
        hidden: false,
        raw: false,
        hides_flags: false,
        args: Args::Any,
        flags: &[],
        inherited: &[],
        commands: &[],
        run: None,
    };

    /// The subcommands that are not hidden, sorted by name.
    pub(crate) fn listed(&self) -> Vec<&'static Command> {
        let mut commands = self.commands.to_vec();
        commands.retain(|command| !command.hidden);
        commands.sort_by_key(|command| command.name);
        commands
    }
}

/// A command together with its parsed flags and arguments.
pub struct Call {
    /// The tool that was called.
    pub root: &'static Command,
    /// The command that the command line names.
    pub command: &'static Command,
    /// The values of the command's own and inherited flags.
    pub values: Values,
    /// The positional arguments.
    pub args: Vec<Arg>,
    /// The entire command line, including flags and `--`.
    pub line: Vec<Arg>,
    /// The flags inherited from parent commands. Environment variables may set these.
    pub inherited: Vec<&'static Flag>,
}

impl Call {
    /// Fails if there are more arguments than [`Args::AtMost`] allows. The error does not repeat
    /// them, because one may be a part of a secret.
    pub fn reject_surplus(&self) -> Outcome {
        match self.command.args {
            Args::AtMost(max) if self.args.len() > max => Err(failure::bad_args(format!(
                "too many arguments: {} takes {}; put quotes around a value that has spaces",
                self.command.name,
                if max == 0 { "only flags".to_owned() } else { format!("at most {max}") }
            ))),
            _ => Ok(()),
        }
    }

    /// The positional arguments, of which there must be `N`. `reason` is the error for any other
    /// number.
    pub fn exactly<const N: usize>(&self, reason: impl Display) -> Outcome<&[Arg; N]> {
        self.args.as_slice().try_into().map_err(|_| failure::bad_args(reason))
    }
}

/// The flags that the last command of `path` inherits from its parents.
pub fn inherited(path: &[&'static Command]) -> Vec<&'static Flag> {
    path[..path.len() - 1].iter().flat_map(|command| command.inherited).collect()
}

/// The flags that the last command of `path` declares itself, which its help lists under "Flags".
pub fn local(path: &[&'static Command]) -> Vec<&'static Flag> {
    let command = path[path.len() - 1];
    command.flags.iter().chain(command.inherited).collect()
}

fn flags_of(path: &[&'static Command]) -> Vec<&'static Flag> {
    let mut flags = local(path);
    flags.extend(inherited(path));
    // During the search for a command, cobra knows `--help` only for the root.
    if path.len() == 1 {
        flags.push(&HELP);
    }
    flags
}

/// Whether the flag at `arg` takes the next word as its value.
fn takes_next(arg: &[u8], flags: &[&'static Flag]) -> bool {
    if arg.contains(&b'=') {
        return false;
    }
    let found = if let Some(name) = arg.strip_prefix(b"--") {
        flags.iter().find(|flag| flag.name.as_bytes() == name)
    } else if let [b'-', short] = arg {
        flags.iter().find(|flag| flag.short == Some(char::from(*short)))
    } else {
        return false;
    };
    !found.is_some_and(|flag| flag.kind == Kind::Bool)
}

/// The indexes of the words in `args` that are neither flags nor flag values.
fn words(args: &[Arg], flags: &[&'static Flag]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut at = 0;
    while at < args.len() {
        let arg = &args[at];
        at += 1;
        if arg == b"--" {
            break;
        }
        if takes_next(arg, flags) {
            if args.len() - at <= 1 {
                break;
            }
            at += 1;
        } else if !arg.is_empty() && !arg.starts_with(b"-") {
            found.push(at - 1);
        }
    }
    found
}

// Finds the subcommand that `word` names, either exactly or as a unique prefix.
fn next(command: &'static Command, word: &[u8]) -> Option<&'static Command> {
    let all = command.commands.iter().copied();
    if let Some(found) = all.clone().find(|command| command.name.as_bytes() == word) {
        return Some(found);
    }
    let mut matches = all.filter(|command| command.name.as_bytes().starts_with(word));
    matches.next().filter(|_| matches.next().is_none())
}

/// Resolves the command names in `args`, starting at the root. Returns the path of commands and the
/// remaining arguments. The error is a first word that names no command.
pub fn find(
    root: &'static Command,
    mut args: Vec<Arg>,
) -> Result<(Vec<&'static Command>, Vec<Arg>), Arg> {
    let mut path = vec![root];
    loop {
        let command = path[path.len() - 1];
        let positions = words(&args, &flags_of(&path));
        let Some(first) = positions.first().copied() else { break };
        match next(command, &args[first]) {
            Some(found) => {
                path.push(found);
                args.remove(first);
            }
            None if path.len() == 1 => return Err(args.remove(first)),
            None => break,
        }
    }
    Ok((path, args))
}

/// The result of parsing a command's flags.
pub enum Parsed {
    /// The command line asks for the command's help.
    Help,
    /// The command should run with these flags and arguments.
    Call(Call),
}

/// Parses the flags of the last command of `path`. The error is a message without the `Error: `
/// prefix.
pub fn parse(path: &[&'static Command], line: Vec<Arg>, args: Vec<Arg>) -> Result<Parsed, String> {
    let inherited = inherited(path);
    let mut all = local(path);
    all.extend(inherited.iter().copied());
    all.push(&HELP);
    let (values, args) = if path[path.len() - 1].raw {
        (Values::new(all.iter().copied()), args)
    } else {
        parse_flags(&all, args)?
    };
    if values.bool(HELP.name) {
        return Ok(Parsed::Help);
    }
    path[path.len() - 1].args.check(path, &args)?;
    let mut missing: Vec<&str> = all
        .iter()
        .filter(|flag| flag.required && !values.changed(flag.name))
        .map(|flag| flag.name)
        .collect();
    if !missing.is_empty() {
        missing.sort_unstable();
        return Err(format!("required flag(s) \"{}\" not set", missing.join("\", \"")));
    }
    let command = path[path.len() - 1];
    Ok(Parsed::Call(Call { root: path[0], command, values, args, line, inherited }))
}
