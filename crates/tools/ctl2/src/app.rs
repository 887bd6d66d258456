//! Runs the command that a command line names, or prints the help that it asks for.
//!
//! *Contract.* `App.Run`, `App.RunAsSubcommand` and `Command.Run` of urfave/cli v1.22.9. A usage
//! error is printed on stdout before the help, and again on stderr.

use cli::command::Arg;
use cli::failure::{self, Failure, Outcome};
use cli::output::print;

use super::command::{self, Action, Call, Command, Flag, HELP, Values};
use super::error::plain;
use super::node::FORMATS;
use super::{COMMANDS, FLAGS, VERSION, help};

/// etcd's name of the tool, which `--version` always prints.
const TOOL: &str = "etcdctl";

const USAGE: &str = "Read and write keys through the v2 API, and administer the cluster";

static VERSION_FLAG: Flag =
    Flag::bool(&["version", "v"], "Print the etcdctl version that this tool is compatible with");

/// The exit code for an unknown command.
const NO_TOPIC: u8 = 3;

static HELP_COMMAND: Command = Command {
    name: "help",
    summary: "List the commands, or show the help of one",
    args: "[command]",
    example: "",
    flags: &[],
    action: Action::Help,
};

/// One level of the command tree: the top-level commands, or the subcommands of a group.
struct Level<'a> {
    /// The words that precede this level's commands, such as `etcdctl member`.
    name: String,
    commands: &'a [&'static Command],
    /// The text that `help` without an argument prints at this level.
    help: String,
    /// Recognizes the commands of the v3 API, whose error gets a hint.
    is_v3_command: fn(&str) -> bool,
}

impl Level<'_> {
    fn find(&self, word: &[u8]) -> Outcome<&'static Command> {
        let is_help = help::HELP_NAMES.iter().any(|name| name.as_bytes() == word);
        let found = self.commands.iter().find(|command| command.name.as_bytes() == word);
        let found = found.copied().or(is_help.then_some(&HELP_COMMAND));
        found.ok_or_else(|| unknown(word, self.is_v3_command))
    }

    fn name_of(&self, command: &Command) -> String {
        format!("{} {}", self.name, command.name)
    }

    /// The help of a command of this level.
    fn help_of(&self, command: &Command) -> String {
        help::command(&self.name_of(command), command)
    }
}

/// The name by which the user called the tool.
pub(super) fn tool_name() -> &'static str {
    cli::tool::name_or(TOOL)
}

/// The failure for an unknown command, with a hint if the command belongs to the v3 API.
fn unknown(word: &[u8], is_v3_command: fn(&str) -> bool) -> Failure {
    let word = String::from_utf8_lossy(word);
    // etcdctl gives no hint when a user types a v3 command out of habit.
    let advice = if is_v3_command(&word) {
        "; this is API 2, for that command set ETCDCTL_API=3"
    } else {
        ""
    };
    Failure { code: NO_TOPIC, text: format!("No help topic for '{word}'{advice}\n") }
}

/// Prints `before` and the help to stdout, and returns the usage error `reason` for stderr.
fn usage_error(before: &str, help: &str, reason: &str) -> Failure {
    match print(format!("{before}{help}").as_bytes()) {
        Ok(()) => Failure { code: failure::ERROR, text: format!("{reason}\n") },
        Err(failure) => failure,
    }
}

/// Parses the flags in front of a command's name. `gap` follows the message about a conflict.
fn leading_flags(
    flags: &[&'static Flag],
    line: Vec<Arg>,
    help: &str,
    gap: &str,
) -> Outcome<(Values, Vec<Arg>)> {
    let mut values = Values::default();
    match (command::parse(flags, line, &mut values), values.conflict(flags)) {
        (_, Some(reason)) => Err(usage_error(&format!("{reason}{gap}"), help, &reason)),
        (Err(why), None) => Err(usage_error(&format!("Incorrect Usage. {why}\n\n"), help, &why)),
        (Ok(args), None) => Ok((values, args)),
    }
}

/// Runs the command line that follows the tool's name.
pub(super) fn run(line: Vec<Arg>, is_v3_command: fn(&str) -> bool) -> Outcome {
    let flags: Vec<&'static Flag> = FLAGS.iter().chain([&HELP, &VERSION_FLAG]).collect();
    let listed: Vec<&Command> = COMMANDS.iter().copied().chain([&HELP_COMMAND]).collect();
    let help = help::app(tool_name(), USAGE, &listed, &flags);
    let (values, args) = leading_flags(&flags, line, &help, "\n")?;
    if values.bool("help") {
        return print(help.as_bytes());
    }
    if values.bool("version") {
        return print(format!("{TOOL} version: {VERSION}\nAPI version: 2\n").as_bytes());
    }
    let level = Level { name: tool_name().to_owned(), commands: COMMANDS, help, is_v3_command };
    if args.is_empty() { print(level.help.as_bytes()) } else { enter(&level, args, values) }
}

/// Runs the command that the first word of `line` names, with the words that follow.
fn enter(level: &Level<'_>, mut line: Vec<Arg>, global: Values) -> Outcome {
    let word = line.remove(0);
    let command = level.find(&word)?;
    if let Action::Group(commands) = command.action {
        return group(level, command, commands, line, global);
    }
    let flags: Vec<&'static Flag> = command.flags.iter().chain([&HELP]).collect();
    let (line, separated) = command::reorder(&flags, line);
    let mut values = Values::default();
    let args = command::parse(&flags, line, &mut values);
    let help = level.help_of(command);
    let args = args.and_then(|args| values.conflict(&flags).map_or(Ok(args), Err));
    let args = args
        .map_err(|reason| usage_error(&format!("Incorrect Usage: {reason}\n\n"), &help, &reason))?;
    if values.bool("help") {
        return print(help.as_bytes());
    }
    let call = Call { global, values, args, separated };
    call.reject_unused(command)?;
    if !FORMATS.contains(&call.output().as_str()) {
        let format = call.output();
        return Err(plain(format!(
            "Unsupported output format: {format}; use simple, extended or json"
        )));
    }
    match (&command.action, call.args.first()) {
        (Action::Run(run), _) => cli::tool::perform(run(&call)),
        (_, Some(word)) => print(level.help_of(level.find(word)?).as_bytes()),
        (_, None) => print(level.help.as_bytes()),
    }
}

/// Parses the words that follow the name of a group, and runs the subcommand.
fn group(
    parent: &Level<'_>,
    command: &Command,
    commands: &'static [&'static Command],
    line: Vec<Arg>,
    global: Values,
) -> Outcome {
    let (name, flags) = (parent.name_of(command), [&HELP]);
    let help = help::group(&name, command.summary, commands, &flags);
    let (values, args) = leading_flags(&flags, line, &help, "\n\n")?;
    if args.is_empty() || values.bool("help") {
        return print(help.as_bytes());
    }
    let help = help::app(&name, command.summary, commands, &flags);
    enter(&Level { name, commands, help, is_v3_command: parent.is_v3_command }, args, global)
}
