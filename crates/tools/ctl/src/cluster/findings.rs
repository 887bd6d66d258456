//! Prints findings, with commands that connect in the same way as the running one.
//!
//! *Invariants.* No password or token is printed. A shell that gets the whole text runs no stored
//! text and no last resort, and stops each step at its first failure. A command that discards data
//! is always in one chain with those that save it.

use cli::command::Call;
use cli::failure::{self, Failure, Outcome};
use cli::flag::Flag;
use cli::output::Format;
use diagnosis::text::{comment, inert, shell_word};
use proto::quorate::v1::{Check, Diagnosis, Finding, RemedyCommand, RemedyStep};
use serde_json::{Value, json};

use crate::global::{Credentials, Settings, variable};

pub(crate) const DETAILS: Flag = Flag::bool(
    "details",
    "Print every finding with its evidence and all steps, and the checks that were not made",
);

/// The flags that a printed command inherits, if they were given.
const INHERITED: [&str; 6] =
    ["cacert", "cert", "key", "insecure-transport", "insecure-skip-tls-verify", "dial-timeout"];

/// How the user has called the tool. The default reveals nothing about the user.
#[derive(Default)]
pub(crate) struct Invocation {
    tool: Option<String>,
    endpoints: String,
    /// The names of flags, with their quoted values.
    flags: Vec<(&'static str, String)>,
    /// Whether the user logs in, and not as `root`.
    may_lack_root: bool,
    /// Whether the user wants only the incidents.
    pub(super) is_brief: bool,
}

impl Invocation {
    pub(crate) fn of(call: &Call, settings: &Settings) -> Self {
        let given = INHERITED.into_iter().filter(|name| call.values.changed(name));
        let mut flags: Vec<_> =
            given.map(|name| (name, shell_word(&call.values.show(name)))).collect();
        let login = settings.credentials.as_ref().map(|credentials| match credentials {
            Credentials::Password { user, .. } => ("user", shell_word(user)),
            Credentials::Token(_) => ("auth-jwt-token", "\"${TOKEN:?}\"".to_owned()),
        });
        // A variable may hold the secret, so it is left as it is.
        flags.extend(login.filter(|(name, _)| !is_in_environment(name)));
        // The program may not be in the search path.
        let tool = std::env::args_os().next().map(|program| {
            let name = program.to_string_lossy();
            let is_link = !cli::tool::name_or("etcdctl").ends_with(" ctl");
            shell_word(&name) + if is_link { "" } else { " ctl" }
        });
        let may_lack_root = match &settings.credentials {
            Some(Credentials::Password { user, .. }) => user != "root",
            other => other.is_some() || !call.values.show("cert").is_empty(),
        };
        let is_brief = !call.values.bool(DETAILS.name);
        Self { tool, endpoints: settings.endpoints.join(","), flags, may_lack_root, is_brief }
    }

    /// The commands of a step as one, with `space` after each `&&`.
    fn chain(&self, step: &RemedyStep, space: &str) -> Option<String> {
        step.commands
            .iter()
            .map(|it| self.line(it))
            .reduce(|all, it| format!("{all} &&{space}{it}"))
    }

    fn line(&self, command: &RemedyCommand) -> String {
        let endpoints =
            if command.endpoint.is_empty() { &self.endpoints } else { &command.endpoint };
        let own = [("endpoints", endpoints), ("command-timeout", &command.timeout)];
        let own = own.into_iter().filter(|(_, value)| !value.is_empty());
        let own = own.map(|(name, value)| (name, shell_word(value)));
        let mut line = self.tool.clone().unwrap_or_else(|| "quorate ctl".to_owned());
        for (name, value) in own.chain(self.flags.iter().cloned()) {
            // A flag is an error while its variable is set.
            line = match is_in_environment(name) {
                true => format!("{}={value} {line}", variable(name)),
                false => format!("{line} --{name}={value}"),
            };
        }
        format!("{line} {}", command.arguments)
    }
}

fn is_in_environment(flag: &str) -> bool {
    std::env::var_os(variable(flag)).is_some()
}

/// Whether `--write-out` asks for JSON. Fails for a format that `command` does not have.
pub(crate) fn is_json(call: &Call, command: &str) -> Outcome<bool> {
    match Format::of(&call.values)? {
        Format::Simple | Format::Table => Ok(false),
        Format::Json => Ok(true),
        Format::Fields | Format::Protobuf => {
            let reason = format!("{command} supports only -w simple, table and json");
            Err(Failure::new(failure::BAD_FEATURE, reason))
        }
    }
}

/// Renders the incidents, or with `--details` all that is known.
pub(crate) fn text(diagnosis: &Diagnosis, invocation: &Invocation) -> String {
    if invocation.is_brief { brief(diagnosis, invocation) } else { details(diagnosis, invocation) }
}

fn headline(Finding { severity, summary, kind, .. }: &Finding) -> String {
    format!("{}: {} [{kind}]\n", severity.to_uppercase(), inert(summary))
}

fn prose(line: impl AsRef<str>) -> String {
    format!("  {}\n", comment(line.as_ref()))
}

/// Renders each incident with its cause and its first step. Advice that follows another incident
/// gets only its headline, unless a command cures it.
fn brief(diagnosis: &Diagnosis, invocation: &Invocation) -> String {
    let (mut text, mut steps) = (String::new(), Vec::new());
    for (index, incident) in diagnosis::incidents(diagnosis).into_iter().enumerate() {
        text += &headline(incident.headline);
        let has_command = incident.step.is_some_and(|it| !it.commands.is_empty());
        if index == 0 || has_command || diagnosis::needs_action(incident.headline) {
            text.extend(Some(incident.cause).filter(|it| !it.is_empty()).map(prose));
            if let Some(step) = incident.step.filter(|it| !steps.contains(it)) {
                text += &prose(format!("Next: {}", step.text));
                text.extend(invocation.chain(step, "\n       ").map(|it| format!("       {it}\n")));
                steps.push(step);
            }
        }
        text.push('\n');
    }
    text
}

/// Renders each finding as a paragraph, then other logged messages, differences, and what was not
/// checked.
fn details(diagnosis: &Diagnosis, invocation: &Invocation) -> String {
    let mut text = String::new();
    for finding in &diagnosis.findings {
        text += &headline(finding);
        text.extend(finding.evidence.iter().map(prose));
        if invocation.may_lack_root && finding.remedy.iter().any(|it| !it.commands.is_empty()) {
            text += &prose("With authentication, the commands need the role root.");
        }
        for (number, step) in (1..).zip(&finding.remedy) {
            text += &prose(format!("{number}. {}", step.text));
            // A last resort has one line, so that it cannot be enabled without its saves.
            let (mark, space) = if step.is_last_resort { ("# ", " ") } else { ("", "\n       ") };
            text.extend(invocation.chain(step, space).map(|it| format!("       {mark}{it}\n")));
        }
        text.push('\n');
    }
    let Diagnosis { also_logged, differences, unchecked, .. } = diagnosis;
    for (heading, lines) in [
        ("Also logged", also_logged),
        ("Not equal on all members", differences),
        ("Not checked", unchecked),
    ] {
        if !lines.is_empty() {
            text += &format!("{heading}:\n{}\n", String::from_iter(lines.iter().map(prose)));
        }
    }
    text
}

/// Renders the result of every check as a list.
pub(crate) fn checks(diagnosis: &Diagnosis) -> Value {
    let check = |it: &Check| json!({ "name": it.name, "result": it.result, "reason": it.reason });
    diagnosis.checks.iter().map(check).collect()
}

/// Renders the findings as a list.
pub(crate) fn json(diagnosis: &Diagnosis, invocation: &Invocation) -> Value {
    let step = |step: &RemedyStep| {
        let commands = Value::from_iter(invocation.chain(step, " "));
        json!({ "text": step.text, "commands": commands, "lastResort": step.is_last_resort })
    };
    let finding = |finding: &Finding| {
        json!({
            "kind": finding.kind,
            "severity": finding.severity,
            "summary": finding.summary,
            "root": finding.root,
            "cause": finding.cause,
            "evidence": finding.evidence,
            "remedy": finding.remedy.iter().map(step).collect::<Value>(),
        })
    };
    diagnosis.findings.iter().map(finding).collect()
}

#[cfg(test)]
mod tests;
