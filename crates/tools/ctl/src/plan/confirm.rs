//! Decides whether previewed changes are made, for keys and for users and roles.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use cli::failure::{self, Failure, Outcome, fail};
use cli::flag::{Flag, Values};
use cli::output::{print_line, report};

pub(crate) const DRY_RUN: Flag = Flag::bool("dry-run", "Only list the changes");
pub(crate) const EXIT_CODE: Flag =
    Flag::bool("exit-code", "Like --dry-run, but exit with 1 if there are changes");
pub(crate) const YES: Flag = Flag::bool("yes", "Make the changes without asking").short('y');

/// The size limit of the typed answer.
const ANSWER_BYTES_MAX: u64 = 1024;

/// Whether the user wants only the preview.
pub fn is_dry_run(values: &Values) -> bool {
    values.bool(DRY_RUN.name) || values.bool(EXIT_CODE.name)
}

/// Decides whether to make the previewed changes, by the flags or else by asking on the terminal.
/// Says why before it returns false, and fails if the user does not agree.
pub(crate) async fn ask(values: &Values, has_changes: bool) -> Outcome<bool> {
    if !has_changes {
        return print_line("There is nothing to change.").map(|()| false);
    } else if is_dry_run(values) {
        return print_line("Nothing was changed, because this is a dry run.").map(|()| false);
    } else if values.bool(YES.name) {
        return Ok(true);
    }
    if !io::stdin().is_terminal() {
        return Err(fail("nothing was changed: there is no terminal to confirm on; pass --yes"));
    }
    report("Type yes to make these changes:");
    // The connections must go on answering pings while the user thinks.
    let answer = tokio::task::spawn_blocking(|| {
        let mut answer = String::new();
        io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map(|_| answer)
    });
    match answer.await {
        Ok(Ok(answer)) if answer.trim().eq_ignore_ascii_case("yes") => Ok(true),
        _ => Err(fail("nothing was changed: the answer was not \"yes\"")),
    }
}

/// The result of a command that has made no changes.
pub(crate) fn drift(values: &Values, has_changes: bool) -> Outcome {
    let is_reported = has_changes && values.bool(EXIT_CODE.name);
    if is_reported { Err(Failure::silent(failure::ERROR)) } else { Ok(()) }
}

/// Adds `what` to a failure to write to stdout, which has no text of its own for a closed pipe.
pub(crate) fn not_printed(what: &str, failure: &Failure) -> Failure {
    let cause = Some(failure.reason()).filter(|reason| !reason.is_empty());
    fail(format!("{what}: {}", cause.unwrap_or("stdout is closed")))
}
