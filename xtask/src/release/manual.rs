//! Generates the manual pages from the help that the binary prints.
//!
//! *Invariants.* A page has the help of its program and of every command below it. The commands
//! are found in the help itself, so a new command needs no change here.

use anyhow::{Result, ensure};

use super::{Staged, tool};

/// Each page with its summary.
const PAGES: [(&str, &str); 4] = [
    ("quorate", "strongly consistent key-value store that replaces etcd"),
    ("etcd", "Quorate's server under the name of etcd"),
    ("etcdctl", "read and write keys, and manage a Quorate or etcd cluster"),
    ("etcdutl", "work on snapshots and on the data of stopped members"),
];

/// The commands that a page leaves out: they have their own page, or only repeat the help.
const OMITTED: [&str; 4] = ["ctl", "utl", "help", "version"];

/// The greatest number of words in a command.
const COMMAND_WORDS_MAX: usize = 4;

/// Writes all pages into the staged tree.
pub(super) fn write(staged: &Staged) -> Result<()> {
    let timestamp = staged.timestamp()?;
    let (date, version) = (timestamp.split('T').next().unwrap_or_default(), staged.version);
    for (program, summary) in PAGES {
        let title = program.to_uppercase();
        let mut page = format!(".TH {title} 1 {date} \"Quorate {version}\" \"User Commands\"\n");
        page += &format!(".nh\n.ad l\n.SH NAME\n{program} \\- {}\n", escape(summary));
        describe(staged, program, &[], &mut page)?;
        let others = PAGES.iter().filter(|(other, _)| *other != program);
        let others: Vec<String> = others.map(|(other, _)| format!("\\fB{other}\\fR(1)")).collect();
        page += &format!(".SH SEE ALSO\n{}\n", others.join(", "));
        tool::write(&staged.tree.join(format!("share/man/man1/{program}.1")), page)?;
    }
    Ok(())
}

/// Appends a section for `command`, and one for each command below it.
fn describe(staged: &Staged, program: &str, command: &[&str], page: &mut String) -> Result<()> {
    ensure!(command.len() <= COMMAND_WORDS_MAX, "the help of {program} {command:?} lists itself");
    let (title, words) = match command {
        [] => ("DESCRIPTION".to_owned(), vec!["--help"]),
        ["options"] => ("GLOBAL FLAGS".to_owned(), vec!["options"]),
        _ => (format!("{program} {}", command.join(" ")), [command, &["--help"]].concat()),
    };
    let help = staged.run(program, &words)?;
    *page += &format!(".SH \"{}\"\n{}", escape(&title), roff(&help));
    for name in subcommands(&help) {
        if !(command.is_empty() && OMITTED.contains(&name)) {
            describe(staged, program, &[command, &[name]].concat(), page)?;
        }
    }
    Ok(())
}

/// The names that a help text lists under headings such as "Available Commands:".
pub(super) fn subcommands(help: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut in_list = false;
    for line in help.lines() {
        match line.strip_prefix("  ") {
            Some(entry) if in_list && !entry.starts_with(' ') => {
                names.extend(entry.split(' ').next());
            }
            Some(_) => {}
            None => in_list = line.trim_end_matches(':').to_lowercase().ends_with("commands"),
        }
    }
    names
}

/// Converts a help text. Headings, lists of flags and lists of commands are laid out by the
/// formatter; other indented lines, such as examples, stay as they are.
fn roff(help: &str) -> String {
    let commands = subcommands(help);
    let mut text = String::new();
    let mut lines = help.lines().peekable();
    let indent = |line: &str| line.len() - line.trim_start().len();
    while let Some(line) = lines.next() {
        let content = line.trim();
        let next = lines.peek().copied().unwrap_or_default();
        let is_explanation = |next: &&str| indent(next) == 4 && !next.trim().starts_with('-');
        let columns = match content.split_once(' ') {
            Some((name, rest)) if commands.contains(&name) => Some((name, rest)),
            _ => content.split_once("  ").filter(|_| content.starts_with('-')),
        };
        text += &match (indent(line), columns) {
            _ if content.is_empty() => ".PP\n".to_owned(),
            (0, _) if indent(next) > 0 || content == "Usage:" => {
                format!(".PP\n\\fB{}\\fR\n", escape(content))
            }
            (0, _) => format!("{}\n", escape(content)),
            (_, Some((term, rest))) => item(term, rest),
            (2, None) if is_explanation(&next) && !line.ends_with('\\') => {
                let rest = std::iter::from_fn(|| lines.next_if(is_explanation)).map(str::trim);
                item(content, &Vec::from_iter(rest).join(" "))
            }
            (_, None) => format!(".nf\n{}\n.fi\n", escape(line)),
        };
        // A sentence directly after a list is not part of the list's last item.
        if indent(line) > 0 && lines.peek().is_some_and(|next| indent(next) == 0) {
            text += ".PP\n";
        }
    }
    while text.contains(".PP\n.PP\n") {
        text = text.replace(".PP\n.PP\n", ".PP\n");
    }
    text.replace(".fi\n.nf\n", "").trim_start_matches(".PP\n").trim_end_matches(".PP\n").to_owned()
}

fn item(term: &str, explanation: &str) -> String {
    format!(".TP\n\\fB{}\\fR\n{}\n", escape(term), escape(explanation.trim()))
}

/// Escapes a line, so that the formatter neither interprets it nor changes what users copy.
fn escape(line: &str) -> String {
    let escaped: String = line
        .chars()
        .map(|character| match character {
            '\\' => "\\e".to_owned(),
            '-' => "\\-".to_owned(),
            '\'' => "\\(aq".to_owned(),
            '`' => "\\(ga".to_owned(),
            _ if character.is_ascii() => character.to_string(),
            _ => format!("\\[u{:04X}]", u32::from(character)),
        })
        .collect();
    if escaped.starts_with('.') { format!("\\&{escaped}") } else { escaped }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "\
.hidden is text.

Examples:
  tool get 'a'
  tool put a\\b

Key-value commands
  get         Print keys
  move-leader Move it

Flags:
  -h, --help   Show this help
  --name 'x'
    The name
    of a member.
Run more.
";

    #[test]
    fn commands_are_found_only_under_their_headings() {
        assert_eq!(subcommands(HELP), ["get", "move-leader"]);
    }

    #[test]
    fn help_becomes_roff() {
        let expected = r"\&.hidden is text.
.PP
\fBExamples:\fR
.nf
  tool get \(aqa\(aq
  tool put a\eb
.fi
.PP
\fBKey\-value commands\fR
.TP
\fBget\fR
Print keys
.TP
\fBmove\-leader\fR
Move it
.PP
\fBFlags:\fR
.TP
\fB\-h, \-\-help\fR
Show this help
.TP
\fB\-\-name \(aqx\(aq\fR
The name of a member.
.PP
Run more.
";
        assert_eq!(roff(HELP), expected);
    }
}
