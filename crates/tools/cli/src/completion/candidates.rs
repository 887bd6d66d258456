//! Computes the completions of the last word of a partial command line.

use crate::command::{self, Arg, Args, Call, Command, Style, inherited, local};
use crate::failure::{Failure, Outcome};
use crate::flag::{Flag, HELP, HIDDEN, Kind, parse_flags};
use crate::output::{print, report};
use crate::{help, tool};

/// Prints completions with descriptions. It is hidden because only completion scripts call it.
pub static COMPLETE: Command = Command {
    name: "__complete",
    usage: "[command-line]",
    short: "Print the completions of a partial command line",
    hides_flags: true,
    hidden: true,
    raw: true,
    run: Some(|call| Box::pin(async { run(call, true) })),
    ..Command::EMPTY
};

/// Prints completions without descriptions. It is hidden because only completion scripts call it.
pub static COMPLETE_NAMES: Command = Command {
    name: "__completeNoDesc",
    hidden: true,
    raw: true,
    run: Some(|call| Box::pin(async { run(call, false) })),
    ..Command::EMPTY
};

/// Tells the shell whether to fall back to file names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Directive {
    /// Complete file names if there is no candidate.
    Default,
    /// Never complete file names.
    NoFiles,
}

/// A completion candidate.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Word {
    pub(super) text: String,
    description: String,
}

impl Word {
    fn bare(text: &str) -> Word {
        Word { text: text.to_owned(), description: String::new() }
    }

    fn command(command: &Command) -> Word {
        Word { text: command.name.to_owned(), description: help::name_utl(command.short) }
    }

    /// Formats the candidate for the shell. A description is cut off after its first line.
    fn line(&self, described: bool) -> String {
        let text = if described && !self.description.is_empty() {
            format!("{}\t{}", self.text, self.description)
        } else {
            self.text.clone()
        };
        text.lines().next().unwrap_or_default().trim().to_owned()
    }
}

fn run(call: &mut Call, described: bool) -> Outcome {
    if call.args.is_empty() {
        return Err(no_line(call.root));
    }
    let (words, directive) = match complete(call.root, &call.args) {
        Ok(found) => found,
        Err(reason) => {
            report(format!("[Debug] [Error] {reason}"));
            (Vec::new(), Directive::Default)
        }
    };
    let (number, name) = match directive {
        Directive::Default => (0, "ShellCompDirectiveDefault"),
        Directive::NoFiles => (4, "ShellCompDirectiveNoFileComp"),
    };
    let mut out: String = words.iter().map(|word| word.line(described) + "\n").collect();
    out.push_str(&format!(":{number}\n"));
    print(out.as_bytes())?;
    report(format!("Completion ended with directive: {name}"));
    Ok(())
}

/// The usage error of `__complete` without arguments.
fn no_line(root: &'static Command) -> Failure {
    let usage = help::usage(&[root, &COMPLETE]).replacen(
        "\n\nFlags:",
        "\n\nAliases:\n  __complete, __completeNoDesc\n\nFlags:",
        1,
    );
    tool::usage_error(root, "requires at least 1 arg(s), only received 0", &usage)
}

/// Formats `words` as Go prints a slice: `[a b]`.
fn list(words: &[Arg]) -> String {
    let words: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
    format!("[{}]", words.join(" "))
}

/// The candidates for the last word of `line`. The error explains why the preceding words are
/// invalid.
pub(super) fn complete(
    root: &'static Command,
    line: &[Arg],
) -> Result<(Vec<Word>, Directive), String> {
    let Some((last, before)) = line.split_last() else {
        return Ok((Vec::new(), Directive::Default));
    };
    let (path, args) = command::find(root, before.to_vec())
        .map_err(|_| format!("unable to find a command for arguments: {}", list(before)))?;
    let position = Position::new(path);
    let value = position.value_of(&args, last);
    let args = match &value {
        // The last complete word is a flag that still lacks its value, so do not parse it.
        Ok(Some(_)) if !last.starts_with(b"-") => &args[..args.len() - 1],
        _ => &args[..],
    };
    let (values, positional) =
        parse_flags(&position.accepted, args.to_vec()).map_err(|reason| {
            format!("Error while parsing flags from args {}: {reason}", list(args))
        })?;
    // Detect whether `--` has already ended the flags: a second `--` is then a positional argument.
    let more = parse_flags(&position.accepted, [args, &[b"--".to_vec()]].concat());
    let flags_end = more.is_ok_and(|(_, more)| more.len() > positional.len());
    let value = match value {
        Ok(value) => value,
        Err(_) if flags_end => None,
        Err(reason) => return Err(reason),
    };
    if values.changed(HELP.name) {
        return Ok((Vec::new(), Directive::NoFiles));
    }
    let given = |flag: &Flag| values.changed(flag.name);
    if let Some(flag) = value {
        let words = if flags_end { &[] } else { flag.values };
        return Ok((words.iter().map(|word| Word::bare(word)).collect(), Directive::Default));
    }
    if last.starts_with(b"-") && !last.contains(&b'=') && !flags_end {
        let mut words = position.flags(last, |flag| flag.required && !given(flag));
        if words.is_empty() {
            words = position
                .flags(last, |flag| matches!(flag.kind, Kind::Words | Kind::Texts) || !given(flag));
        }
        return Ok((words, Directive::NoFiles));
    }
    let local_given = position.command().flags.iter().any(given);
    let mut directive = Directive::Default;
    let mut words = Vec::new();
    if positional.is_empty() && !local_given {
        let commands = position.command().listed();
        if !commands.is_empty() {
            directive = Directive::NoFiles;
        }
        words.extend(commands.into_iter().filter(|c| starts(c.name, last)).map(Word::command));
    }
    words.extend(position.flags(last, |flag| flag.required && !given(flag)));
    if let Args::OneOf(choices) = position.command().args
        && positional.is_empty()
    {
        words.extend(choices.iter().filter(|word| starts(word, last)).map(|word| Word::bare(word)));
        directive = Directive::NoFiles;
    }
    if tool::is_help(position.command()) {
        directive = Directive::NoFiles;
        if let Ok((path, _)) = command::find(root, positional) {
            let commands = path[path.len() - 1].listed();
            words.extend(commands.into_iter().filter(|c| starts(c.name, last)).map(Word::command));
        }
    }
    Ok((words, directive))
}

fn starts(word: &str, with: &[u8]) -> bool {
    word.as_bytes().starts_with(with)
}

/// The command that a partial command line has reached, and the flags that it accepts.
struct Position {
    path: Vec<&'static Command>,
    /// The inherited flags and then the command's own flags, each sorted by name.
    accepted: Vec<&'static Flag>,
}

impl Position {
    fn new(path: Vec<&'static Command>) -> Position {
        let (mut inherited_flags, mut own) = (inherited(&path), local(&path));
        own.push(&HELP);
        inherited_flags.sort_by_key(|flag| flag.name);
        own.sort_by_key(|flag| flag.name);
        Position { path, accepted: [inherited_flags, own].concat() }
    }

    fn command(&self) -> &'static Command {
        self.path[self.path.len() - 1]
    }

    /// The flag that `last` is a value for, or `None` if `last` is not a flag value. Fails if the
    /// command has no such flag.
    fn value_of(&self, args: &[Arg], last: &[u8]) -> Result<Option<&'static Flag>, String> {
        let with_equal = last.starts_with(b"-").then(|| last.iter().position(|b| *b == b'='));
        let (name, with_equal) = match with_equal {
            Some(Some(at)) => (name(&last[..at]), true),
            // `last` is the name of a flag, not a value.
            Some(None) => return Ok(None),
            None => match args.last() {
                Some(flag) if is_flag(flag) && !flag.contains(&b'=') => (name(flag), false),
                _ => return Ok(None),
            },
        };
        if name.is_empty() {
            return Ok(None);
        }
        let found = self.accepted.iter().rfind(|flag| match name {
            [short] => flag.short == Some(char::from(*short)),
            name => flag.name.as_bytes() == name,
        });
        match found {
            Some(flag) if flag.kind == Kind::Bool && !with_equal => Ok(None),
            Some(flag) => Ok(Some(flag)),
            None => Err(format!(
                "Subcommand '{}' does not support flag '{}'",
                self.command().name,
                String::from_utf8_lossy(name)
            )),
        }
    }

    /// The flag names that start with `last`, limited to the flags that `wanted` accepts.
    fn flags(&self, last: &[u8], wanted: impl Fn(&Flag) -> bool) -> Vec<Word> {
        let grouped = self.path[0].style == Style::Grouped;
        let root = self.path[0];
        // In the grouped style, global flags are not offered; only `options` lists them.
        let hidden = |flag: &Flag| {
            grouped
                && (root.inherited.iter().any(|global| std::ptr::eq(global, flag))
                    || (self.path.len() == 1 && flag.name == HELP.name))
        };
        let mut words = Vec::new();
        for flag in &self.accepted {
            if hidden(flag) || flag.usage == HIDDEN || !wanted(flag) {
                continue;
            }
            let short = flag.short.map(|short| format!("-{short}"));
            for text in [format!("--{}", flag.name)].into_iter().chain(short) {
                if starts(&text, last) {
                    words.push(Word { text, description: flag.usage.to_owned() });
                }
            }
        }
        words
    }
}

/// The flag name in a word that starts with a dash. For combined short flags (`-abc`), this is the
/// last letter.
fn name(word: &[u8]) -> &[u8] {
    match word.strip_prefix(b"--") {
        Some(name) => name,
        None => &word[word.len() - 1..],
    }
}

fn is_flag(word: &[u8]) -> bool {
    word.starts_with(b"-") && word != b"-" && word != b"--"
}
