//! Declares command-line flags and parses their values.
//!
//! *Invariants.* Every flag's default is valid (a test parses the defaults of every command), so
//! [`Values`] holds a value of the declared kind for every flag of the command.
//!
//! *Contract.* pflag v1.0.10 `flag.go`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::go;

use crate::command::Arg;

/// The type of a flag's value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A boolean; `--name` without a value means true.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    /// An unsigned 32-bit integer.
    Uint32,
    /// A floating-point number.
    Float,
    /// A string.
    Text,
    /// A comma-separated list of strings. Repeating the flag appends to the list.
    Words,
    /// Strings, one from each repetition of the flag.
    Texts,
    /// A duration in Go's syntax, such as `1m30s`.
    Duration,
}

impl Kind {
    /// The name of the type in help; empty for booleans, which take no value.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Bool => "",
            Kind::Int => "int",
            Kind::Uint => "uint",
            Kind::Uint32 => "uint32",
            Kind::Float => "float",
            Kind::Text | Kind::Texts => "string",
            Kind::Words => "strings",
            Kind::Duration => "duration",
        }
    }

    fn parse(self, text: &str) -> Result<Value, String> {
        Ok(match self {
            Kind::Bool => Value::Bool(go::parse_bool(text)?),
            Kind::Int => Value::Int(go::parse_int(text, 0)?),
            Kind::Uint => Value::Uint(go::parse_uint(text, 0)?),
            Kind::Uint32 => Value::Uint(go::parse_uint32(text, 0)?.into()),
            Kind::Float => Value::Float(text.parse().map_err(|_| {
                format!(
                    "strconv.ParseFloat: parsing {}: invalid syntax",
                    go::quote(text.as_bytes())
                )
            })?),
            Kind::Text => Value::Text(text.to_owned()),
            Kind::Words => Value::Words(split_csv(text)),
            Kind::Texts => Value::Words(vec![text.to_owned()]),
            Kind::Duration => Value::Duration(go::parse_duration_clamped(text)?),
        })
    }
}

/// Splits a comma-separated list. An item may be quoted as in CSV.
fn split_csv(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    if text.is_empty() {
        return words;
    }
    let mut word = String::new();
    let mut quoted = false;
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                word.push('"');
            }
            '"' if quoted || word.is_empty() => quoted = !quoted,
            ',' if !quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }
    words.push(word);
    words
}

/// A flag with this description is omitted from help.
pub const HIDDEN: &str = "hidden";

/// One flag of a command.
#[derive(Clone, Copy)]
pub struct Flag {
    /// The long name, without the dashes.
    pub name: &'static str,
    /// The one-letter name, used after a single dash.
    pub short: Option<char>,
    /// The type of the value.
    pub kind: Kind,
    /// The default value, as a user would write it.
    pub default: &'static str,
    /// The description in help.
    pub usage: &'static str,
    /// Whether the command fails if the flag is missing.
    pub required: bool,
    /// The values that shell completion offers.
    pub values: &'static [&'static str],
}

impl Flag {
    /// An optional flag without a one-letter name.
    pub const fn new(
        name: &'static str,
        kind: Kind,
        default: &'static str,
        usage: &'static str,
    ) -> Flag {
        Flag { name, short: None, kind, default, usage, required: false, values: &[] }
    }

    /// A boolean flag that defaults to false.
    pub const fn bool(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Bool, "false", usage)
    }

    /// An integer flag that defaults to zero.
    pub const fn int(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Int, "0", usage)
    }

    /// A string flag.
    pub const fn text(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Text, default, usage)
    }

    /// A string flag that may be repeated.
    pub const fn texts(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Texts, "", usage)
    }

    /// A duration flag.
    pub const fn duration(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Duration, default, usage)
    }

    /// Replaces the default value.
    pub const fn or(mut self, default: &'static str) -> Flag {
        self.default = default;
        self
    }

    /// Adds a one-letter name.
    pub const fn short(mut self, short: char) -> Flag {
        self.short = Some(short);
        self
    }

    /// Makes the flag mandatory.
    pub const fn required(mut self) -> Flag {
        self.required = true;
        self
    }

    /// Sets the values that shell completion offers.
    pub const fn one_of(mut self, values: &'static [&'static str]) -> Flag {
        self.values = values;
        self
    }

    /// The flag's name as error messages show it.
    fn display(&self) -> String {
        match self.short {
            Some(short) => format!("-{short}, --{}", self.name),
            None => format!("--{}", self.name),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Bool(bool),
    Int(i64),
    Uint(u64),
    Float(f64),
    Text(String),
    Words(Vec<String>),
    Duration(Duration),
}

struct Slot {
    flag: &'static Flag,
    value: Value,
    /// Whether the command line or the environment set the flag.
    changed: bool,
}

/// The values of all flags of a command, including defaults.
pub struct Values {
    slots: BTreeMap<&'static str, Slot>,
}

impl Values {
    pub(crate) fn new(flags: impl Iterator<Item = &'static Flag>) -> Values {
        let slots = flags.map(|flag| {
            let value = flag.kind.parse(flag.default).expect("a flag's default is valid");
            (flag.name, Slot { flag, value, changed: false })
        });
        Values { slots: slots.collect() }
    }

    fn slot(&self, name: &str) -> &Slot {
        self.slots.get(name).expect("a command asks only for flags that it declares")
    }

    /// Parses `text` and sets the flag. The error gives the reason, without the flag's name.
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
        let slot = self.slots.get_mut(name).expect("only declared flags are set");
        let value = slot.flag.kind.parse(text)?;
        match (&mut slot.value, value) {
            (Value::Words(words), Value::Words(more)) if slot.changed => words.extend(more),
            (held, value) => *held = value,
        }
        slot.changed = true;
        Ok(())
    }

    /// Whether a flag was given, on the command line or by the environment.
    pub fn changed(&self, name: &str) -> bool {
        self.slot(name).changed
    }

    /// The value of a flag of [`Kind::Bool`].
    pub fn bool(&self, name: &str) -> bool {
        matches!(self.slot(name).value, Value::Bool(true))
    }

    /// The value of a flag of [`Kind::Int`].
    pub fn int(&self, name: &str) -> i64 {
        match self.slot(name).value {
            Value::Int(value) => value,
            _ => unreachable!("--{name} is declared as a number"),
        }
    }

    /// The value of a flag of [`Kind::Uint`] or [`Kind::Uint32`].
    pub fn uint(&self, name: &str) -> u64 {
        match self.slot(name).value {
            Value::Uint(value) => value,
            _ => unreachable!("--{name} is declared as a number without a sign"),
        }
    }

    /// The value of a flag of [`Kind::Float`].
    pub fn float(&self, name: &str) -> f64 {
        match self.slot(name).value {
            Value::Float(value) => value,
            _ => unreachable!("--{name} is declared as a number with a fraction"),
        }
    }

    /// The value of a flag of [`Kind::Text`].
    pub fn text(&self, name: &str) -> &str {
        match &self.slot(name).value {
            Value::Text(value) => value,
            _ => unreachable!("--{name} is declared as text"),
        }
    }

    /// The value of a flag of [`Kind::Words`].
    pub fn words(&self, name: &str) -> &[String] {
        match &self.slot(name).value {
            Value::Words(value) => value,
            _ => unreachable!("--{name} is declared as words"),
        }
    }

    /// The values of a flag of [`Kind::Texts`].
    pub fn texts(&self, name: &str) -> &[String] {
        if self.changed(name) { self.words(name) } else { &[] }
    }

    /// The value of a flag of [`Kind::Duration`].
    pub fn duration(&self, name: &str) -> Duration {
        match self.slot(name).value {
            Value::Duration(value) => value,
            _ => unreachable!("--{name} is declared as a duration"),
        }
    }

    /// A flag's value as `--debug` shows it.
    pub fn show(&self, name: &str) -> String {
        match &self.slot(name).value {
            Value::Bool(value) => value.to_string(),
            Value::Int(value) => value.to_string(),
            Value::Uint(value) => value.to_string(),
            Value::Float(value) => value.to_string(),
            Value::Text(value) => value.clone(),
            Value::Words(words) => format!("[{}]", words.join(",")),
            Value::Duration(value) => go::format_duration(*value),
        }
    }
}

/// The `--help` flag, which every command has.
pub static HELP: Flag = Flag::bool("help", "Show this help").short('h');

/// Parses `args` into flag values and positional arguments. Every word after `--` is positional.
pub fn parse_flags(flags: &[&'static Flag], args: Vec<Arg>) -> Result<(Values, Vec<Arg>), String> {
    let mut values = Values::new(flags.iter().copied());
    let mut positional = Vec::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        if arg == b"--" {
            positional.extend(args);
            break;
        }
        if let Some(name) = arg.strip_prefix(b"--") {
            parse_long(flags, &mut values, word(name)?, &mut args)?;
        } else if arg.len() > 1 && arg[0] == b'-' {
            parse_short(flags, &mut values, word(&arg[1..])?, &mut args)?;
        } else {
            positional.push(arg);
        }
    }
    Ok((values, positional))
}

/// Decodes a flag or its value. Invalid UTF-8 is rejected, because a lossy conversion could name a
/// different file.
fn word(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| format!("{} is not UTF-8", go::quote(bytes)))
}

fn parse_long(
    flags: &[&'static Flag],
    values: &mut Values,
    text: &str,
    args: &mut impl Iterator<Item = Arg>,
) -> Result<(), String> {
    if text.is_empty() || text.starts_with(['-', '=']) {
        return Err(format!("bad flag syntax: --{text}"));
    }
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Some(value.to_owned())),
        None => (text, None),
    };
    let flag = flags
        .iter()
        .find(|flag| flag.name == name)
        .ok_or_else(|| format!("unknown flag: --{name}"))?;
    let value = match value {
        Some(value) => value,
        None if flag.kind == Kind::Bool => "true".to_owned(),
        None => {
            let next = args.next().ok_or_else(|| format!("flag needs an argument: --{name}"))?;
            word(&next)?.to_owned()
        }
    };
    set(values, flag, &value)
}

fn parse_short(
    flags: &[&'static Flag],
    values: &mut Values,
    cluster: &str,
    args: &mut impl Iterator<Item = Arg>,
) -> Result<(), String> {
    let mut rest = cluster;
    while let Some(c) = rest.chars().next() {
        let after = &rest[c.len_utf8()..];
        let quoted = go::quote_rune(c);
        let flag = flags
            .iter()
            .find(|flag| flag.short == Some(c))
            .ok_or_else(|| format!("unknown shorthand flag: {quoted} in -{rest}"))?;
        let (value, remaining) = if let Some(value) = after.strip_prefix('=') {
            // As in pflag, `-x=` sets the value `=`.
            (if value.is_empty() { "=" } else { value }.to_owned(), "")
        } else if flag.kind == Kind::Bool {
            ("true".to_owned(), after)
        } else if !after.is_empty() {
            (after.to_owned(), "")
        } else {
            let next = args
                .next()
                .ok_or_else(|| format!("flag needs an argument: {quoted} in -{rest}"))?;
            (word(&next)?.to_owned(), "")
        };
        set(values, flag, &value)?;
        rest = remaining;
    }
    Ok(())
}

fn set(values: &mut Values, flag: &Flag, value: &str) -> Result<(), String> {
    values.set(flag.name, value).map_err(|reason| {
        let value = go::quote(value.as_bytes());
        let name = go::quote(flag.display().as_bytes());
        format!("invalid argument {value} for {name} flag: {reason}")
    })
}

#[cfg(test)]
mod tests;
