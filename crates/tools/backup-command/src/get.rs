//! `backup get`: prints keys as they were at a past moment, in etcdctl's formats.
//!
//! *Invariants.* A terminal gets what [`Printer`] shows; a pipe or a file gets the stored bytes.

use std::io::IsTerminal as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use cli::output::{Buffered, SIMPLE_OR_JSON, report, wants_json};
use ctl::{Printer, SHOW_MANAGED_FIELDS, SHOW_SECRETS};
use explore::Span;
use proto::mvccpb::KeyValue;
use serde::Serialize;
use utl::backup_source::{SCRATCH_DIR, Source};

use crate::moment::{AT, INDEX, Moment, REVISION};
use crate::past::Past;

pub(crate) static GET: Command = Command {
    name: "get",
    usage: "<key>",
    short: "Show keys as they were at any moment, even beyond compaction",
    long: "\
Show keys as they were at any moment, even beyond compaction.

On a terminal, Kubernetes objects are shown as YAML, and secrets are hidden. A pipe or a file gets
the stored bytes.",
    example: "\
{tool} get /config/app --backup-from s3://bucket/prod --at \"2026-12-18 14:03\"
{tool} get /config/ --prefix --backup-from s3://bucket/prod --revision 4711 -w json",
    flags: &[
        AT,
        REVISION,
        INDEX,
        Flag::bool("prefix", "Show all keys that start with the key"),
        Flag::bool("keys-only", "Show no values"),
        Flag::bool("print-value-only", "Show no keys; only for the simple format"),
        SCRATCH_DIR,
        SHOW_MANAGED_FIELDS,
        SHOW_SECRETS,
        SIMPLE_OR_JSON,
    ],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

fn run(call: &Call) -> Outcome {
    let values = &call.values;
    let [key] = call.exactly("get takes one key; put quotes around a time that has blanks")?;
    let (is_prefix, keys_only) = (values.bool("prefix"), values.bool("keys-only"));
    if key.is_empty() && !is_prefix {
        return Err(bad_args("the key is empty; add --prefix to show all keys"));
    }
    let (is_json, shows_keys) = (wants_json(values)?, !values.bool("print-value-only"));
    if !shows_keys && (is_json || keys_only) {
        return Err(bad_args("--print-value-only goes with neither -w json nor --keys-only"));
    }
    let moment = Moment::read(values, AT.name, REVISION.name, Some(INDEX.name))?;
    let source = Source::open(values)?;
    let past = Past::restore(values, &source, source.choose()?, &moment)?;
    let (keys, mut out) = (past.keys(), Buffered::default());
    let span = if is_prefix { Span::prefix(key) } else { Span::key(key) };
    let printer = std::io::stdout().is_terminal().then(|| Printer::of(values));
    let mut separator = ",\"kvs\":[";
    if is_json {
        out.print(format!("{{\"header\":{{\"revision\":{}}}", keys.revision))?;
    }
    let count = keys.each(&span, keys_only, &mut |row| {
        if is_json {
            out.print(std::mem::replace(&mut separator, ","))?;
            return out.print(json(&row)?);
        }
        let (key, value) = match printer {
            Some(printer) if !keys_only => {
                (ctl::word(&row.key).into(), printer.value(&row.key, &row.value))
            }
            _ => (row.key.clone(), row.value[..].into()),
        };
        if shows_keys {
            out.print([&key[..], b"\n"].concat())?;
        }
        out.print([&value[..], b"\n"].concat())
    })?;
    if is_json {
        out.print(if count == 0 { "}\n".to_owned() } else { format!("],\"count\":{count}}}\n") })?;
    }
    out.finish()?;
    if count == 0 {
        report("No key matches at that moment.");
    }
    Ok(())
}

/// A key as etcdctl writes it in JSON.
#[derive(Serialize)]
struct JsonKey {
    key: String,
    create_revision: i64,
    mod_revision: i64,
    version: i64,
    #[serde(skip_serializing_if = "String::is_empty")]
    value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<i64>,
}

fn json(row: &KeyValue) -> Outcome<String> {
    let json = serde_json::to_string(&JsonKey {
        key: STANDARD.encode(&row.key),
        create_revision: row.create_revision,
        mod_revision: row.mod_revision,
        version: row.version,
        value: STANDARD.encode(&row.value),
        lease: Some(row.lease).filter(|lease| *lease != 0),
    });
    json.map_err(fail)
}
