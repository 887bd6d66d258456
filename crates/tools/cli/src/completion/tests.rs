//! Tests the completion candidates, and that each shell's script calls the tool.

use super::candidates::{Directive, complete};
use super::scripts::script;
use super::{COMPLETE, COMPLETE_NAMES, COMPLETION};
use crate::command::{Arg, Command, Style};
use crate::flag::Flag;
use crate::output::FORMATS;
use crate::tool;

static GLOBAL: [Flag; 2] = [
    Flag::text("timeout", "10s", ""),
    Flag::text("write-out", "simple", "").short('w').one_of(&FORMATS),
];

/// A test tool with one command of each kind.
static ROOT: Command = Command {
    name: "tool",
    style: Style::Plain,
    inherited: &GLOBAL,
    commands: &[
        &Command {
            name: "snapshot",
            commands: &[&Command { name: "restore", ..LEAF }, &Command { name: "status", ..LEAF }],
            ..Command::EMPTY
        },
        &Command { name: "hashkv", flags: &[Flag::int("rev", "")], ..LEAF },
        &Command {
            name: "migrate",
            flags: &[
                Flag::text("data-dir", "", "").required(),
                Flag::text("target-version", "", "").required(),
                Flag::bool("force", ""),
            ],
            ..LEAF
        },
        &Command { name: "secret", hidden: true, ..LEAF },
        &COMPLETION,
        &tool::HELP,
        &COMPLETE,
        &COMPLETE_NAMES,
    ],
    ..Command::EMPTY
};

const LEAF: Command = Command { run: Some(|_| Box::pin(async { Ok(()) })), ..Command::EMPTY };

/// The candidates for `line`, prefixed with `:` if the shell may also complete file names.
fn candidates(line: &[&str]) -> String {
    let line: Vec<Arg> = line.iter().map(|word| word.as_bytes().to_vec()).collect();
    match complete(&ROOT, &line) {
        Ok((words, directive)) => {
            let words: Vec<String> = words.into_iter().map(|word| word.text).collect();
            let files = if directive == Directive::Default { ":" } else { "" };
            files.to_owned() + &words.join(" ")
        }
        Err(reason) => format!("! {reason}"),
    }
}

#[test]
fn candidates_depend_on_the_preceding_words() {
    for (line, words) in [
        (&[""][..], "completion hashkv help migrate snapshot"),
        (&["sn"], "snapshot"),
        (&["snapshot", ""], "restore status"),
        (&["snap", "st"], "status"),
        (&["snapshot", "status", ""], ":"),
        (&["completion", "f"], "fish"),
        (&["completion", "fish", ""], ":"),
        (&["help", "snapshot", "r"], "restore"),
        // While required flags are missing, only these flags are offered.
        (&["migrate", ""], ":--data-dir --target-version"),
        (&["migrate", "--data-dir", "x", "--"], "--target-version"),
        (&["hashkv", "--r"], "--rev"),
        (&["hashkv", "-"], "--timeout --write-out -w --help -h --rev"),
        (&["hashkv", "--rev", "1", "--re"], ""),
        (&["hashkv", "--rev", ""], ":"),
        (&["-w", "j"], ":fields json protobuf simple table"),
        (&["-w=j"], ":fields json protobuf simple table"),
        (&["hashkv", "--", "-"], ":"),
        (&["hashkv", "-h", ""], ""),
        (&["nosuch", ""], "! unable to find a command for arguments: [nosuch]"),
        (&["hashkv", "-x="], "! Subcommand 'hashkv' does not support flag 'x'"),
        (
            &["hashkv", "--nosuch", ""],
            "! Error while parsing flags from args [--nosuch]: unknown flag: --nosuch",
        ),
        (
            &["hashkv", "--rev=x", ""],
            "! Error while parsing flags from args [--rev=x]: invalid argument \"x\" for \"--rev\" \
             flag: strconv.ParseInt: parsing \"x\": invalid syntax",
        ),
    ] {
        assert_eq!(candidates(line), words, "{line:?}");
    }
}

#[test]
fn every_script_names_the_tool_and_calls_it() {
    for shell in ["bash", "zsh", "fish"] {
        let text = script(&ROOT, shell.as_bytes());
        assert!(text.contains(" __complete") && text.contains(ROOT.name), "{text}");
        assert!(!text.contains("TOOL"), "{text}");
    }
    let text = script(&ROOT, b"powershell");
    for words in ["'tool snapshot status' = @(", "'--target-version'", "'-w', '--write-out'"] {
        assert!(text.contains(words), "{words} is not in {text}");
    }
}
