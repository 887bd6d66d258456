//! `backup get`: prints keys as they were at a past moment, in etcdctl's formats.
//!
//! *Invariants.* A terminal gets escaped text; a pipe or a file gets the stored bytes.

use std::io::IsTerminal as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use cli::output::{SIMPLE_OR_JSON, print, report, wants_json};
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use serde::Serialize;
use store::View;
use utl::backup_source::{SCRATCH_DIR, Source};

use crate::moment::{AT, INDEX, Moment, REVISION};
use crate::past::Past;
use crate::text::{printable, printable_lines};

pub(crate) static GET: Command = Command {
    name: "get",
    usage: "<key>",
    short: "Show keys as they were at any moment, even beyond compaction",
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
    let request = RangeRequest {
        key: if key.is_empty() { vec![0] } else { key.clone() }.into(),
        range_end: if is_prefix { base::key::prefix_end(key) } else { Vec::new() }.into(),
        keys_only,
        ..RangeRequest::default()
    };
    let count = match is_json {
        true => print_json(&past, &request)?,
        false => print_simple(&past.view, &request, shows_keys)?,
    };
    if count == 0 {
        report("No key matches at that moment.");
    }
    Ok(())
}

/// Passes each key in the range to `visit`, and returns their number.
fn each_key(
    view: &View,
    request: &RangeRequest,
    mut visit: impl FnMut(KeyValue) -> Outcome,
) -> Outcome<i64> {
    let mut outcome = Ok(());
    let summary = view.range(request, &mut |row| {
        if outcome.is_ok() {
            outcome = KeyValue::decode(row).map_err(fail).and_then(&mut visit);
        }
    });
    outcome.and(summary.map(|summary| summary.count).map_err(fail))
}

fn print_simple(view: &View, request: &RangeRequest, shows_keys: bool) -> Outcome<i64> {
    let is_terminal = std::io::stdout().is_terminal();
    let line = |bytes: &[u8], escape: fn(&[u8]) -> String| match is_terminal {
        true => (escape(bytes) + "\n").into_bytes(),
        false => [bytes, b"\n"].concat(),
    };
    each_key(view, request, |row| {
        let key = if shows_keys { line(&row.key, printable) } else { Vec::new() };
        print(&[key, line(&row.value, printable_lines)].concat())
    })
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

fn print_json(past: &Past, request: &RangeRequest) -> Outcome<i64> {
    print(format!("{{\"header\":{{\"revision\":{}}}", past.restored.revision).as_bytes())?;
    let mut separator = ",\"kvs\":[";
    let count = each_key(&past.view, request, |row| {
        let json = serde_json::to_string(&JsonKey {
            key: STANDARD.encode(&row.key),
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            value: STANDARD.encode(&row.value),
            lease: Some(row.lease).filter(|lease| *lease != 0),
        });
        let before = std::mem::replace(&mut separator, ",");
        print(format!("{before}{}", json.map_err(fail)?).as_bytes())
    })?;
    let end = if count == 0 { "}\n".to_owned() } else { format!("],\"count\":{count}}}\n") };
    print(end.as_bytes()).map(|()| count)
}
