//! `put`: writes a key.

use base::go;
use cli::command::{Arg, Args, Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use cli::flag::{Flag, Values};
use cli::output::read_stdin;
use proto::etcdserverpb as pb;

use super::global;
use super::print::Output;

pub(crate) static PUT: Command = Command {
    name: "put",
    usage: "[options] <key> [value]",
    short: "Store a value under a key",
    long: "Store a value under a key, replacing any previous value.\n\n\
           Without <value>, the value is read from stdin. Write -- before a key or a value\n\
           that starts with a dash.",
    example: "{tool} put /config/mode fast\n\
              {tool} put /config/cert < cert.pem\n\
              {tool} put /offset -- -5\n\
              # Delete the key when the lease expires\n\
              {tool} put /workers/1 up --lease 694d77aa9e38260f",
    group: Group::KeyValue,
    flags: &[
        Flag::text("lease", "0", "Attach the key to the lease with this hexadecimal ID"),
        Flag::bool("prev-kv", "Also print the key and the value that were replaced"),
        Flag::bool("ignore-value", "Keep the current value, and change only the lease"),
        Flag::bool("ignore-lease", "Keep the current lease, and change only the value"),
    ],
    args: Args::AtMost(2),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let request = request(&call.values, &call.args, read_stdin)?;
    let client = global::connect(call).await?;
    let response = client.send(&rpc::kv::PUT, &request).await?;
    global::printer(call).print(&Output::Put(response))
}

/// Builds the request from the flags and arguments of `put`. Calls `stdin` for the value if the
/// arguments have none.
pub(crate) fn request(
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
