//! Shell completion. `completion SHELL` prints a script, and the script gets its candidates from
//! the tool's hidden `__complete` command.
//!
//! ```text
//!  etcdctl us<TAB> -> script -> etcdctl __complete us -> user, :4 -> etcdctl user
//! ```
//!
//! *Invariants.* `__complete` uses the same protocol as etcd's tools, so their scripts work with
//! our tools and our scripts work with theirs.
//!
//! *Contract.* `completions.go` of cobra v1.10.2; `completion_command.go` of etcdctl and of
//! etcdutl v3.7.

mod candidates;
mod scripts;

use crate::command::{Args, Command};
use crate::output::print;
use scripts::script;

pub use candidates::{COMPLETE, COMPLETE_NAMES};

const SHELLS: [&str; 4] = ["bash", "zsh", "fish", "powershell"];

/// The command that prints the completion script for a shell.
pub const COMPLETION: Command = Command {
    name: "completion",
    usage: "[bash|zsh|fish|powershell]",
    short: "Print a script that completes commands and flags in a shell",
    long: "Print a script that completes commands and flags in a shell.\n\n\
           The script completes the name of etcd's tool, so first create a link with that\n\
           name to the quorate binary. To load the script in every shell, add one of the\n\
           examples to the shell's startup file.",
    example: "# bash, or zsh after compinit (write zsh instead of bash)\n\
              source <({tool} completion bash)\n\
              # fish\n\
              {tool} completion fish | source\n\
              # PowerShell\n\
              Invoke-Expression ({tool} completion powershell | Out-String)",
    hides_flags: true,
    args: Args::OneOf(&SHELLS),
    run: Some(|call| Box::pin(async { print(script(call.root, &call.args[0]).as_bytes()) })),
    ..Command::EMPTY
};

#[cfg(test)]
mod tests;
