//! The commands that explore the key space: `ls`, `du`, `find`, `top`, `history`, `export`,
//! `import` and `undo`. etcdctl has none of them.
//!
//! *Invariants.* Stored bytes reach a terminal only through [`text`]. `--command-timeout` applies
//! to each request, not to the command. As with grep, the exit code is 1 if nothing was found, and
//! higher after an error, including a failed output and a result that permissions have cut.
//!
//! *Absent.* The difference between Quorate and etcd, which crate `explore` hides.

mod diff;
mod du;
mod find;
mod history;
mod kubernetes;
mod ls;
pub(crate) mod printer;
mod screen;
pub(crate) mod text;
mod top;
mod transfer;

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cli::bar::{Bar, Unit};
use cli::command::{Call, Command};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use cli::output::{Format, print, report, unsupported};
use explore::Explorer;
use proto::Rejected;
use proto::quorate::v1::ListRequest;
use serde_json::Value;
use tonic::{Code, Status};

use crate::Requester;
pub(crate) use du::DU;
pub(crate) use find::FIND;
pub(crate) use history::HISTORY;
pub(crate) use ls::LS;
pub(crate) use top::TOP;
pub(crate) use transfer::{EXPORT, IMPORT, UNDO};

pub(crate) const QUOTED: Flag =
    Flag::bool("quoted", "Read arguments in double quotes as they are printed, with escapes");
const SEPARATOR: Flag = Flag::text("separator", "/", "Text that separates the levels of a key");
const EXACT: Flag = Flag::bool("exact", "Never add the separator to the prefix");
const REV: Flag = Flag::int("rev", "Read the keys as of this revision; 0 means the current one");
const CONSISTENCY: Flag = Flag::text(
    "consistency",
    "l",
    "l (linearizable) needs a quorum; s (serializable) does not, but may be stale",
)
.one_of(&["l", "s"]);

/// A command's connection and output settings.
pub(crate) struct Context {
    pub(crate) cluster: Arc<Requester>,
    explorer: Explorer,
    bar: Bar,
    pub(crate) is_json: bool,
    pub(crate) is_hex: bool,
    /// Whether the reads are serializable, so that the output must be marked as possibly stale.
    is_serializable: bool,
}

impl Context {
    /// Connects to the cluster. `label` names the work in the progress bar.
    pub(crate) async fn open(call: &mut Call, label: &str) -> Outcome<Context> {
        let has_choice = call.command.flags.iter().any(|flag| flag.name == CONSISTENCY.name);
        let is_serializable = has_choice && is_serializable(call)?;
        let connected = Requester::connect(call, explore::RESPONSE_BYTES_MAX).await;
        let mut cluster = connected.map_err(|mut failure| {
            if is_serializable
                && failure.code == failure::BAD_CONNECTION
                && call.values.changed("user")
            {
                failure.text +=
                    "Hint: a login needs a quorum, but a client certificate does not.\n";
            }
            as_error(failure)
        })?;
        if is_serializable {
            cluster = cluster.with_newest_member().await.map_err(as_error)?;
            report("Warning: possibly stale: this is one member's state, read without a quorum.");
        }
        let cluster = Arc::new(cluster);
        let is_json = match Format::of(&call.values)? {
            Format::Simple | Format::Table => false,
            Format::Json => true,
            _ => return Err(unsupported(call.values.text("write-out"))),
        };
        if is_json {
            cli::bar::disable();
        }
        let bar = Bar::delayed(label, 0, Unit::Pieces);
        let shared = bar.clone();
        let explorer = Explorer::new(cluster.clone()).with_progress(move |done, total| {
            shared.set_total(total);
            shared.set(done);
        });
        let is_hex = call.values.bool("hex");
        Ok(Context { cluster, explorer, bar, is_json, is_hex, is_serializable })
    }

    /// Marks the JSON object of a command's result if that is possibly stale.
    fn marked(&self, mut object: Value) -> Value {
        if self.is_serializable {
            object["possibly_stale"] = true.into();
        }
        object
    }

    /// Formats a key for a table.
    fn show(&self, key: &[u8]) -> String {
        if self.is_hex { text::hex(key) } else { text::word(key) }
    }

    fn print(&self, text: &str) -> Outcome {
        self.bar.suspend(|| print(text.as_bytes())).map_err(as_error)
    }

    fn note(&self, line: &str) {
        self.bar.suspend(|| report(line));
    }

    /// Fails if the caller may read only a part of `prefix`, so that a result may lack keys.
    async fn require_all(&self, prefix: &[u8]) -> Outcome {
        match self.explorer.subtree(prefix, 0, self.is_serializable).await {
            Ok(subtree) if !subtree.is_restricted => Ok(()),
            Err(status) if explore::code_of(&status) != Code::PermissionDenied => {
                Err(failed(status))
            }
            _ => Err(self.restricted("the result is incomplete", prefix)),
        }
    }

    /// The failure for a caller who may read only a part of `prefix`.
    fn restricted(&self, consequence: &str, prefix: &[u8]) -> Failure {
        let reason = format!(
            "{consequence}: you may read only a part of the prefix {}; name a prefix that your \
             roles cover, or log in as another user",
            self.show(prefix)
        );
        Failure::new(failure::BAD_CONNECTION, reason)
    }

    /// Returns the prefix whose level the user means: `/registry` usually stands for `/registry/`,
    /// and the empty prefix for `/` if all keys start with that. `level` has the typed prefix.
    async fn directory(&self, call: &Call, level: &ListRequest) -> Outcome<Bytes> {
        let typed = level.prefix.clone();
        if call.values.bool(EXACT.name) || typed.ends_with(&level.separator) {
            return Ok(typed);
        }
        let directory = Bytes::from([&typed[..], &level.separator].concat());
        let mut request = ListRequest { limit: 1, ..level.clone() };
        let all = self.explorer.list(&request).await.map_err(failed)?;
        if request.revision == 0 && !request.serializable {
            request.revision = all.header.unwrap_or_default().revision;
        }
        request.prefix = directory.clone();
        let inside = match self.explorer.list(&request).await {
            Err(status) if explore::code_of(&status) == Code::PermissionDenied => 0,
            result => result.map_err(failed)?.keys,
        };
        let outside = all.keys - inside;
        if inside == 0 || (typed.is_empty() && outside > 0) {
            return Ok(typed);
        }
        if outside > 0 {
            self.note(&format!(
                "Showing {}. Use --exact for the {} outside it with the prefix {}.",
                self.show(&directory),
                text::count(outside, "key"),
                self.show(&typed)
            ));
        }
        Ok(directory)
    }
}

/// Prints one JSON object whose last field is an array, without holding the array in memory.
#[derive(Default)]
struct JsonList {
    has_items: bool,
}

impl JsonList {
    /// The fields of `head`, which is an object with at least one field, and the array's start.
    fn start(head: &Value, name: &str) -> String {
        let head = head.to_string();
        format!("{},\"{name}\":[", head.strip_suffix('}').unwrap_or(&head))
    }

    fn item(&mut self, item: &Value) -> String {
        let comma = if std::mem::replace(&mut self.has_items, true) { "," } else { "" };
        format!("{comma}{item}")
    }

    const END: &str = "]}\n";
}

/// Bytes in JSON output, which are in base64 as for all other commands.
pub(crate) fn encoded(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// The failure for a request that has failed.
pub fn failed(status: Status) -> Failure {
    let remedy = match Rejected::of(status.message()) {
        Some(Rejected::Compacted) => {
            "; repeat the command at a later revision or without --rev, and if compactions keep \
             interrupting it, choose a smaller prefix or let the cluster keep more history"
        }
        Some(Rejected::TooManyRequests) => "; try again when your other clients are less busy",
        _ if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
            "; if the cluster has no quorum, ls, du, find, history and export can read one \
             member's state with --consistency s"
        }
        _ => "",
    };
    Failure::new(failure::BAD_CONNECTION, format!("{}{remedy}", status.message()))
}

/// Whether `command` uses the exit code 1 for a result, so that no error may have that code.
pub(crate) fn has_result_code(command: &Command) -> bool {
    [&DU, &EXPORT, &FIND, &HISTORY, &IMPORT, &LS, &UNDO, &crate::auth_file::APPLY]
        .iter()
        .any(|it| std::ptr::eq(*it, command))
}

/// Changes the general exit code 1 to 2, because these commands use 1 for a result.
pub fn as_error(failure: Failure) -> Failure {
    match failure.code {
        failure::ERROR => Failure { code: failure::BAD_CONNECTION, ..failure },
        _ => failure,
    }
}

/// The failure for a command that has found nothing for the argument `typed`.
fn nothing(message: &str, typed: &[u8]) -> Failure {
    let mut text = format!("{message}\n");
    if typed.starts_with(b"\"") {
        text += "Hint: to pass a key in the quoted form in which it is printed, add --quoted.\n";
    }
    Failure { code: failure::ERROR, text }
}

/// Decodes a key, prefix or pattern on the command line.
pub(crate) fn argument(call: &Call, typed: &[u8]) -> Outcome<Bytes> {
    if !call.values.bool(QUOTED.name) || !typed.starts_with(b"\"") {
        return Ok(Bytes::copy_from_slice(typed));
    }
    match base::go::scan_quoted(typed) {
        Ok((bytes, length)) if length == typed.len() => Ok(bytes.into()),
        _ => Err(bad_args(format!(
            "{} is not a valid quoted string; expected a form such as \"a\\tb\\xff\"",
            text::line(typed)
        ))),
    }
}

/// The only argument of a command, or the empty prefix if there is none.
fn optional_prefix(call: &Call) -> Outcome<Bytes> {
    match &call.args[..] {
        [] => Ok(Bytes::new()),
        [prefix] => argument(call, prefix),
        _ => Err(bad_args(format!("{} takes at most one prefix", call.command.name))),
    }
}

fn separator(call: &Call) -> Outcome<Bytes> {
    let separator = argument(call, call.values.text(SEPARATOR.name).as_bytes())?;
    if separator.is_empty() {
        Err(bad_args("--separator must not be empty"))
    } else {
        Ok(separator)
    }
}

/// The value of a flag that counts something.
fn number(call: &Call, name: &str) -> Outcome<i64> {
    let number = call.values.int(name);
    if number < 0 { Err(bad_args(format!("--{name} must not be negative"))) } else { Ok(number) }
}

/// The value of `--limit`, where 0 means no limit.
fn limit(call: &Call) -> Outcome<i64> {
    Ok(Some(number(call, "limit")?).filter(|limit| *limit > 0).unwrap_or(i64::MAX))
}

fn is_serializable(call: &Call) -> Outcome<bool> {
    match call.values.text(CONSISTENCY.name) {
        "l" => Ok(false),
        "s" => Ok(true),
        other => Err(bad_args(format!("unknown --consistency {other:?}; expected l or s"))),
    }
}
