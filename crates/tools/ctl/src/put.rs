//! `put`: writes a key.

use base::go;
use bytes::Bytes;
use cli::command::{Arg, Args, Call, Command, Group};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::{Flag, Values};
use cli::output::read_stdin;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;

use super::explore::text;
use super::global;
use super::print::Output;

const IF_ABSENT: Flag = Flag::bool("if-absent", "Fail if the key exists");
const IF_MOD_REVISION: Flag =
    Flag::int("if-mod-revision", "Fail unless the key was last changed at this revision");

pub(crate) static PUT: Command = Command {
    name: "put",
    usage: "[options] <key> [value]",
    short: "Store a value under a key",
    long: "Store a value under a key, replacing any previous value.\n\n\
           Without <value>, the value is read from stdin. Write -- before a key or a value\n\
           that starts with a dash. If the condition of --if-absent or --if-mod-revision does not\n\
           hold, nothing is written, and the exit code is 1.",
    example: "{tool} put /config/mode fast\n\
              {tool} put /config/cert < cert.pem\n\
              {tool} put /offset -- -5\n\
              # Overwrite only the version that get -w json has shown\n\
              {tool} put /config/mode slow --if-mod-revision 1200\n\
              # Delete the key when the lease expires\n\
              {tool} put /workers/1 up --lease 694d77aa9e38260f",
    group: Group::KeyValue,
    flags: &[
        Flag::text("lease", "0", "Attach the key to the lease with this hexadecimal ID"),
        Flag::bool("prev-kv", "Also print the key and the value that were replaced"),
        Flag::bool("ignore-value", "Keep the current value, and change only the lease"),
        Flag::bool("ignore-lease", "Keep the current lease, and change only the value"),
        IF_ABSENT,
        IF_MOD_REVISION,
    ],
    args: Args::AtMost(2),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let (expected, request) =
        (condition(&call.values)?, plain(&call.values, &call.args, read_stdin)?);
    let client = global::connect(call).await?;
    let Some(expected) = expected else {
        let response = client.send(&rpc::kv::PUT, &request).await?;
        return global::printer(call).print(&Output::Put(response));
    };
    let key = request.key.clone();
    let request = pb::TxnRequest {
        compare: vec![guard(&key, expected)],
        success: vec![pb::RequestOp { request: Some(Request::RequestPut(request)) }],
        failure: vec![read_of(&key)],
    };
    let mut response = client.send(&rpc::kv::TXN, &request).await?;
    let answer = response.responses.pop().unwrap_or_default();
    let found = match mod_revision_in(&answer) {
        0 => "does not exist".to_owned(),
        revision => format!("exists, and was last changed at revision {revision}"),
    };
    let Some(Response::ResponsePut(put)) = answer.response else {
        return Err(fail(format!("nothing was written: the key {} {found}", text::word(&key))));
    };
    global::printer(call).print(&Output::Put(pb::PutResponse { header: response.header, ..put }))
}

/// The mod revision that the flags demand, where 0 stands for an absent key.
fn condition(values: &Values) -> Outcome<Option<i64>> {
    let revision = values.changed(IF_MOD_REVISION.name).then(|| values.int(IF_MOD_REVISION.name));
    match (values.bool(IF_ABSENT.name), revision) {
        (true, Some(_)) => Err(bad_args("--if-absent and --if-mod-revision exclude each other")),
        (_, Some(..0)) => Err(bad_args("--if-mod-revision must not be negative")),
        (is_absent, revision) => Ok(revision.or(is_absent.then_some(0))),
    }
}

/// The condition that `key` has this mod revision, where 0 stands for an absent key.
pub(crate) fn guard(key: &Bytes, mod_revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..pb::Compare::default()
    }
}

/// The operation whose response tells [`mod_revision_in`] why a [`guard`] has failed.
pub(crate) fn read_of(key: &Bytes) -> pb::RequestOp {
    let range = pb::RangeRequest { key: key.clone(), keys_only: true, ..Default::default() };
    pb::RequestOp { request: Some(Request::RequestRange(range)) }
}

/// The mod revision that [`read_of`] has found, or 0.
pub(crate) fn mod_revision_in(answer: &pb::ResponseOp) -> i64 {
    match &answer.response {
        Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |row| row.mod_revision),
        _ => 0,
    }
}

/// Like [`plain`], for a line of a transaction, which has its own conditions.
pub(crate) fn request(
    values: &Values,
    args: &[Arg],
    stdin: impl FnOnce() -> Outcome<Arg>,
) -> Outcome<pb::PutRequest> {
    match condition(values)? {
        Some(_) => Err(bad_args("in a transaction, write the condition into the first block")),
        None => plain(values, args, stdin),
    }
}

/// Builds the request from the flags and arguments of `put`. Calls `stdin` for the value if the
/// arguments have none.
fn plain(
    values: &Values,
    args: &[Arg],
    stdin: impl FnOnce() -> Outcome<Arg>,
) -> Outcome<pb::PutRequest> {
    const USAGE: &str = "put command needs 1 argument and input from stdin or 2 arguments";
    let key = args.first().ok_or_else(|| bad_args(USAGE))?;
    let ignore_value = values.bool("ignore-value");
    let value = match args.get(1) {
        Some(_) if ignore_value => {
            return Err(bad_args("put command needs only 1 argument when 'ignore-value' is set"));
        }
        Some(value) => value.clone(),
        None if ignore_value => Vec::new(),
        None => Some(stdin()?).filter(|value| !value.is_empty()).ok_or_else(|| bad_args(USAGE))?,
    };
    let lease = go::parse_int(values.text("lease"), 16)
        .map_err(|error| bad_args(format!("bad lease ID ({error}), expecting ID in Hex")))?;
    Ok(pb::PutRequest {
        key: key.clone().into(),
        value: value.into(),
        lease,
        prev_kv: values.bool("prev-kv"),
        ignore_value,
        ignore_lease: values.bool("ignore-lease"),
    })
}
