//! Declares the commands and flags of the v2 API, and parses command lines.
//!
//! ```text
//!  ls /a -r --sort        reorder: flags go before arguments
//!  -r --sort /a           parse: {recursive, sort}, ["/a"]
//! ```
//!
//! *Invariants.* [`Values`] holds only text that is valid for the flag's kind, so reading a value
//! cannot fail.
//!
//! *Contract.* urfave/cli v1.22.9 and the `flag` package of Go 1.19. Both accept a flag with one or
//! two dashes, and neither accepts combined short flags (`-rp`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::go;
use cli::command::{Arg, Running};
use cli::failure::Outcome;

use super::error::{bad_args, plain};

/// The function that runs a command.
pub(super) type Run = for<'a> fn(&'a Call) -> Running<'a>;

/// The definition of a command: its help, its flags and its action.
pub(super) struct Command {
    pub(super) name: &'static str,
    /// The one-line description.
    pub(super) summary: &'static str,
    /// The positional arguments as the usage line shows them.
    pub(super) args: &'static str,
    /// Example command lines, in which `{tool}` stands for the name of the tool.
    pub(super) example: &'static str,
    pub(super) flags: &'static [Flag],
    pub(super) action: Action,
}

/// What happens when a command is called.
pub(super) enum Action {
    Run(Run),
    /// The command is a group, and the next word selects one of these subcommands.
    Group(&'static [&'static Command]),
    /// The command prints the help of other commands.
    Help,
}

impl Command {
    /// A command without flags and examples.
    pub(super) const fn new(
        name: &'static str,
        summary: &'static str,
        args: &'static str,
        run: Run,
    ) -> Command {
        Command { name, summary, args, example: "", flags: &[], action: Action::Run(run) }
    }

    /// A group of subcommands.
    pub(super) const fn group(
        name: &'static str,
        summary: &'static str,
        commands: &'static [&'static Command],
    ) -> Command {
        let action = Action::Group(commands);
        Command { name, summary, args: "<command>", example: "", flags: &[], action }
    }

    pub(super) const fn with_flags(self, flags: &'static [Flag]) -> Command {
        Command { flags, ..self }
    }

    pub(super) const fn with_example(self, example: &'static str) -> Command {
        Command { example, ..self }
    }
}

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Int,
    /// A string, or a list of strings if the flag is repeated.
    Text,
    Duration,
}

/// The definition of a flag. The first of its names is the canonical one.
#[derive(Debug)]
pub(super) struct Flag {
    pub(super) names: &'static [&'static str],
    pub(super) kind: Kind,
    pub(super) default: &'static str,
    pub(super) usage: &'static str,
}

impl Flag {
    pub(super) const fn bool(names: &'static [&'static str], usage: &'static str) -> Flag {
        Flag { names, kind: Kind::Bool, default: "", usage }
    }

    pub(super) const fn int(names: &'static [&'static str], usage: &'static str) -> Flag {
        Flag { names, kind: Kind::Int, default: "0", usage }
    }

    pub(super) const fn text(names: &'static [&'static str], usage: &'static str) -> Flag {
        Flag { names, kind: Kind::Text, default: "", usage }
    }

    pub(super) const fn duration(names: &'static [&'static str], usage: &'static str) -> Flag {
        Flag { names, kind: Kind::Duration, default: "", usage }
    }

    /// Sets the default that the help shows.
    pub(super) const fn or(self, default: &'static str) -> Flag {
        Flag { default, ..self }
    }

    /// The error message if `value` is invalid for this flag. `name` is the name that the user
    /// typed.
    fn validate(&self, name: &str, value: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(value);
        let why = match self.kind {
            Kind::Text => return None,
            Kind::Bool => go::parse_bool(&text).err()?.flag_reason(),
            Kind::Int => go::parse_int(&text, 0).err()?.flag_reason(),
            Kind::Duration => go::parse_duration_clamped(&text).err().map(|_| "parse error")?,
        };
        let value = go::quote(value);
        Some(match self.kind {
            Kind::Bool => format!("invalid boolean value {value} for -{name}: {why}"),
            _ => format!("invalid value {value} for flag -{name}: {why}"),
        })
    }
}

/// The `--help` flag, which every command has.
pub(super) static HELP: Flag = Flag::bool(&["help", "h"], "Show this help");

/// The flag values that were given on the command line.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// The values of each flag, keyed by the flag's canonical name.
    given: BTreeMap<&'static str, Vec<Arg>>,
    /// The flag names as the user typed them.
    names_used: BTreeSet<&'static str>,
}

impl Values {
    /// The last value of a string flag; empty if the flag was not given.
    pub(super) fn bytes(&self, name: &str) -> &[u8] {
        self.given.get(name).and_then(|all| all.last()).map_or(&[], Vec::as_slice)
    }

    /// Like [`Values::bytes`], converted to a string.
    pub(super) fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.bytes(name)).into_owned()
    }

    pub(super) fn words(&self, name: &str) -> Vec<String> {
        let all = self.given.get(name).map_or(&[][..], Vec::as_slice);
        all.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()
    }

    pub(super) fn bool(&self, name: &str) -> bool {
        go::parse_bool(&self.text(name)).unwrap_or(false)
    }

    pub(super) fn int(&self, name: &str) -> i64 {
        go::parse_int(&self.text(name), 0).unwrap_or(0)
    }

    /// The value of a duration flag, or `default` if the flag was not given.
    pub(super) fn duration(&self, name: &str, default: Duration) -> Duration {
        go::parse_duration_clamped(&self.text(name)).unwrap_or(default)
    }

    /// The error message if a flag was given under two different names.
    pub(super) fn conflict(&self, flags: &[&'static Flag]) -> Option<String> {
        flags.iter().find_map(|flag| {
            let mut names = flag.names.iter().filter(|name| self.names_used.contains(*name));
            let (first, second) = (names.next()?, names.next()?);
            Some(format!("Cannot use two forms of the same flag: {second} {first}"))
        })
    }
}

/// Parses the flags up to the first positional argument into `values`, and returns the remaining
/// words. After an error, `values` has the flags that precede the invalid one.
pub(super) fn parse(
    flags: &[&Flag],
    line: Vec<Arg>,
    values: &mut Values,
) -> Result<Vec<Arg>, String> {
    let mut words = line.into_iter().peekable();
    while let Some(word) = words.next_if(|word| word.len() > 1 && word[0] == b'-') {
        if word == b"--" {
            break;
        }
        let shown = || String::from_utf8_lossy(&word);
        let body = word.strip_prefix(b"--").unwrap_or(&word[1..]);
        if body.is_empty() || matches!(body[0], b'-' | b'=') {
            return Err(format!("bad flag syntax: {}", shown()));
        }
        let (name, value) = match body.iter().position(|byte| *byte == b'=') {
            Some(at) => (&body[..at], Some(body[at + 1..].to_vec())),
            None => (body, None),
        };
        let found = flags.iter().find_map(|flag| {
            Some((flag, *flag.names.iter().find(|known| known.as_bytes() == name)?))
        });
        let Some((flag, name)) = found else {
            let name = String::from_utf8_lossy(name);
            return Err(format!("flag provided but not defined: -{name}"));
        };
        let value = match value {
            Some(value) => value,
            None if flag.kind == Kind::Bool => b"true".to_vec(),
            None => words.next().ok_or_else(|| format!("flag needs an argument: -{name}"))?,
        };
        if let Some(reason) = flag.validate(name, &value) {
            return Err(reason);
        }
        values.names_used.insert(name);
        values.given.entry(flag.names[0]).or_default().push(value);
    }
    Ok(words.collect())
}

/// Moves the flags of a command line in front of its arguments. If the line has a `--`, also
/// returns the number of arguments before it.
pub(super) fn reorder(flags: &[&'static Flag], line: Vec<Arg>) -> (Vec<Arg>, Option<usize>) {
    let is_flag = |word: &Arg| {
        let body = word.strip_prefix(b"--").or_else(|| word.strip_prefix(b"-"));
        let name = body.and_then(|body| body.split(|byte| *byte == b'=').next());
        name.is_some_and(|name| {
            flags.iter().any(|flag| flag.names.iter().any(|known| known.as_bytes() == name))
        })
    };
    let (mut first, mut rest) = (Vec::new(), Vec::new());
    let mut words = line.into_iter();
    let mut may_be_value = false;
    while let Some(word) = words.next() {
        if is_flag(&word) {
            may_be_value = !word.contains(&b'=');
            first.push(word);
        } else if may_be_value {
            // The word after a boolean flag is moved too; the parser then treats it as an argument.
            may_be_value = false;
            first.push(word);
        } else if word == b"--" {
            let before = rest.len();
            first.push(word);
            first.append(&mut rest);
            first.extend(words);
            return (first, Some(before));
        } else {
            rest.push(word);
        }
    }
    first.append(&mut rest);
    (first, None)
}

/// The parsed flags and arguments of a command.
pub(super) struct Call {
    /// The global flags, which precede the command.
    pub(super) global: Values,
    pub(super) values: Values,
    pub(super) args: Vec<Arg>,
    /// The number of arguments before `--`, or `None` if there was no `--`.
    pub(super) separated: Option<usize>,
}

impl Call {
    /// The arguments as strings, of which there must be `N`. `reason` is the error for any other
    /// number.
    pub(super) fn exactly<const N: usize>(&self, reason: &str) -> Outcome<[String; N]> {
        let args: &[Arg; N] = self.args.as_slice().try_into().map_err(|_| plain(reason))?;
        if args.iter().any(|arg| std::str::from_utf8(arg).is_err()) {
            return Err(plain("An argument is not UTF-8; convert it"));
        }
        Ok(args.each_ref().map(|arg| String::from_utf8_lossy(arg).into_owned()))
    }

    /// Fails for input that `command` would ignore: more arguments than its usage line shows, or a
    /// condition with an empty value.
    pub(super) fn reject_unused(&self, command: &Command) -> Outcome {
        let is_empty = |name: &&str| {
            self.values.given.contains_key(name) && self.values.bytes(name).is_empty()
        };
        if let Some(name) = ["swap-with-value", "with-value"].into_iter().find(is_empty) {
            return Err(bad_args(&format!("--{name} is empty; omit it to change any value")));
        }
        let usage = command.args;
        match usage.split_whitespace().count() {
            max if self.args.len() <= max || usage.ends_with("[arguments]") => Ok(()),
            0 => Err(plain("No arguments accepted")),
            _ => Err(bad_args(&format!("too many arguments: {} takes {usage}", command.name))),
        }
    }

    /// The key, which is the required first argument.
    pub(super) fn key(&self) -> Outcome<&Arg> {
        self.args.first().ok_or_else(|| bad_args("key required"))
    }

    /// The value of a global flag, or of the environment variable `variable` if the flag is empty.
    pub(super) fn setting(&self, flag: &str, variable: &str) -> String {
        match self.global.text(flag) {
            given if !given.is_empty() => given,
            _ => std::env::var_os(variable)
                .map_or(String::new(), |value| value.to_string_lossy().into_owned()),
        }
    }

    /// The name of the output format.
    pub(super) fn output(&self) -> String {
        match self.global.text("output") {
            given if !given.is_empty() || self.global.given.contains_key("output") => given,
            _ => "simple".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static FLAGS: [Flag; 3] =
        [Flag::bool(&["recursive", "r"], ""), Flag::int(&["ttl"], ""), Flag::text(&["roles"], "")];

    fn words(text: &str) -> Vec<Arg> {
        text.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
    }

    /// Describes the parsed flags and arguments of `line`, or returns the error message.
    fn read(line: &str) -> String {
        let flags: Vec<&'static Flag> = FLAGS.iter().collect();
        let (line, separated) = reorder(&flags, words(line));
        let mut values = Values::default();
        let args = parse(&flags, line, &mut values);
        if let Some(reason) = values.conflict(&flags) {
            return reason;
        }
        let args = match args {
            Ok(args) => String::from_utf8(args.join(&b' ')).unwrap(),
            Err(reason) => return reason,
        };
        let (is_recursive, ttl) = (values.bool("recursive"), values.int("ttl"));
        format!("{is_recursive} {ttl} {:?} | {args} | {separated:?}", values.words("roles"))
    }

    #[test]
    fn flags_may_follow_arguments() {
        for (line, meaning) in [
            ("k v --ttl 5 -r", "true 5 [] | k v | None"),
            ("-ttl=0x10 k", "false 16 [] | k | None"),
            ("--recursive=false k", "false 0 [] | k | None"),
            ("k --roles a --roles b,c", "false 0 [\"a\", \"b,c\"] | k | None"),
            ("k -5", "false 0 [] | k -5 | None"),
            ("-5 k", "flag provided but not defined: -5"),
            ("-- -5 k", "false 0 [] | -5 k | Some(0)"),
            ("k -- -r", "false 0 [] | k -r | Some(1)"),
            ("-r k -- x", "true 0 [] | k -- x | Some(0)"),
            ("--ttl", "flag needs an argument: -ttl"),
            ("--ttl x", "invalid value \"x\" for flag -ttl: parse error"),
            ("-r=x", "invalid boolean value \"x\" for -r: parse error"),
            ("-r --recursive", "Cannot use two forms of the same flag: r recursive"),
            ("---r", "bad flag syntax: ---r"),
        ] {
            assert_eq!(read(line), meaning, "{line}");
        }
    }
}
