//! `exec-watch`: runs a program for every change of a key.
//!
//! *Invariants.* The programs run concurrently, so a slow program does not delay the next change.

use std::process::Stdio;

use cli::child::{self, start_reason};
use cli::command::Arg;
use cli::failure::Outcome;

use super::client::Client;
use super::command::{Call, Command};
use super::error::{bad_args, plain};
use super::node::Response;
use super::watch::{AFTER_INDEX, RECURSIVE, until_interrupted};

pub(super) static EXEC_WATCH: Command = Command::new(
    "exec-watch",
    "Run a program for each change of a key",
    "<key> -- <program> [arguments]",
    |call| Box::pin(run(call)),
)
.with_flags(&[AFTER_INDEX, RECURSIVE])
.with_example("{tool} exec-watch /config/mode -- sh -c 'echo $ETCD_WATCH_VALUE'");

/// Splits the arguments into the key and the program. With `--`, the key comes first. Without `--`,
/// the key is the last argument, as in etcdctl.
fn split(args: &[Arg], separated: Option<usize>) -> Option<(&Arg, &[Arg])> {
    let (first, rest) = args.split_first()?;
    let has_separator = rest.iter().any(|word| word == b"--");
    let program = match (separated, rest) {
        // After a boolean flag, reordering leaves `--` among the arguments.
        (None | Some(0), [separator, program @ ..]) if separator == b"--" => Some(program),
        (None | Some(0), _) if !has_separator => None,
        (Some(1), [word, ..]) if word != b"--" => Some(rest),
        _ => return None,
    };
    if let Some(program) = program {
        return (!program.is_empty()).then_some((first, program));
    }
    let (last, program) = args.split_last()?;
    Some((last, program)).filter(|(_, program)| !program.is_empty())
}

async fn run(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let (key, program) = split(&call.args, call.separated)
        .ok_or_else(|| bad_args("key and command to exec required"))?;
    let after = call.values.int("after-index").try_into().unwrap_or(0);
    let handle = |change: &Response| -> Outcome<bool> {
        match change.node.dir {
            true => super::report(format!("Ignored dir {} change", change.node.key)),
            false => start(program, change)?,
        }
        Ok(true)
    };
    until_interrupted(client.watch(key, call.values.bool("recursive"), after, &handle)).await
}

/// Starts the program without waiting for it to exit.
fn start(program: &[Arg], change: &Response) -> Outcome {
    // An environment variable cannot contain a NUL byte.
    let value = change.node.value.replace('\0', "");
    let started = child::command(program)
        .env("ETCD_WATCH_ACTION", &change.action)
        .env("ETCD_WATCH_MODIFIED_INDEX", change.node.modified_index.to_string())
        .env("ETCD_WATCH_KEY", &change.node.key)
        .env("ETCD_WATCH_VALUE", value)
        .stdin(Stdio::null())
        .spawn();
    let mut child = started.map_err(|error| {
        plain(format!("{}; write exec-watch KEY -- COMMAND", start_reason(&program[0], &error)))
    })?;
    std::thread::spawn(move || child.wait());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_precedes_the_separator_or_comes_last() {
        let words = |text: &str| -> Vec<Arg> {
            text.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
        };
        for (args, separated, key, program) in [
            ("/k sh -c env", Some(1), "/k", "sh -c env"),
            ("/k -- sh -c env", None, "/k", "sh -c env"),
            ("/k sh -c env -- x", Some(1), "/k", "sh -c env -- x"),
            ("echo hi /k", None, "/k", "echo hi"),
            ("echo hi /k", Some(0), "/k", "echo hi"),
        ] {
            let args = words(args);
            let expected = (&words(key)[0], &words(program)[..]);
            assert_eq!(split(&args, separated), Some(expected));
        }
        assert_eq!(split(&words("/k"), None), None);
        assert_eq!(split(&words("/k /l sh"), Some(2)), None);
        assert_eq!(split(&words("/k -- /l sh"), Some(1)), None);
        assert_eq!(split(&words("/k"), Some(1)), None);
        assert_eq!(split(&words("/k --"), None), None);
    }
}
