//! `range`: reads keys.

use base::key::prefix_end;
use bytes::Bytes;
use cli::command::{Arg, Args, Call, Command};
use cli::failure::{self, Failure, Outcome, fail};
use cli::flag::{Flag, Values};
use cli::help;
use prost::Message;
use proto::etcdserverpb as pb;

use super::{RATE, TOTAL, limits};
use crate::client;
use crate::global::Settings;
use crate::load::{Load, run};
use crate::report::{Section, note, show};

/// The number of keys in a page; the same as in Kubernetes.
const PAGE: i64 = 10_000;

pub(crate) static RANGE: Command = Command {
    name: "range",
    usage: "key [end-range]",
    short: "Measure reads of a key or a range of keys",
    example: "\
{tool} range foo --clients 100 --total 100000
# List a prefix from the member's local state
{tool} range /registry/ --prefix --consistency s --total 100",
    flags: &[
        RATE,
        TOTAL,
        CONSISTENCY,
        Flag::int("limit", "Return at most this many keys for each request; 0 is unlimited"),
        Flag::bool("count-only", "Ask for the number of keys, not for the keys"),
        Flag::bool("keys-only", "Ask for the keys without their values"),
        Flag::bool("stream", "Receive each result in chunks, through RangeStream"),
        Flag::bool("paginate", "Fetch each result in pages of 10,000 keys"),
        Flag::bool("prefix", "Read every key that starts with the argument"),
    ],
    args: Args::AtMost(2),
    run: Some(|call| Box::pin(range(call))),
    ..Command::EMPTY
};

/// The flag that selects linearizable or serializable reads.
pub(super) const CONSISTENCY: Flag =
    Flag::text("consistency", "l", "l for linearizable reads, s for serializable (local) reads");

/// Prints the chosen consistency, and returns whether reads are serializable.
pub(super) fn consistency(call: &Call) -> Outcome<bool> {
    let (name, is_serializable) = match call.values.text("consistency") {
        "l" => ("linearizable", false),
        "s" => ("serializable", true),
        _ => return Err(misused(call)),
    };
    note(call, &format!("bench with {name} range"))?;
    Ok(is_serializable)
}

/// A failure that prints the command's usage, for invalid arguments.
pub(super) fn misused(call: &Call) -> Failure {
    Failure { code: failure::ERROR, text: help::usage(&[call.root, call.command]) }
}

async fn range(call: &mut Call) -> Outcome {
    let values = &call.values;
    match (call.args.len(), values.bool("prefix")) {
        (0, false) => return Err(misused(call)),
        (2, true) => return Err(fail("too many arguments: --prefix takes no end of the range")),
        _ => {}
    }
    let mut request = request(values, &call.args)?;
    request.serializable = consistency(call)?;
    let method =
        if values.bool("stream") { rpc::kv::RANGE_STREAM.path() } else { rpc::kv::RANGE.path() };
    let load = Load::of(method, limits(values)?);
    let is_paged = values.bool("paginate") && !values.bool("stream");
    let settings = Settings::of(call).await?;
    let measured = run(&settings, load, |share| {
        if is_paged {
            let pages = vec![request.clone(); share.clients.len()];
            return Box::new(Pages { request: request.clone(), pages });
        }
        let encoded = request.encode_to_vec();
        client::single(move |_, message| {
            message.extend_from_slice(&encoded);
            client::Call::SEND
        })
    })
    .await?;
    show(call, &[Section::only("range", measured)])
}

/// Builds the range request from the flags and arguments.
fn request(values: &Values, args: &[Arg]) -> Outcome<pb::RangeRequest> {
    let is_paged = values.bool("paginate");
    let limit = values.int("limit").max(0);
    if is_paged && limit > 0 {
        return Err(fail("--paginate and --limit are mutually exclusive"));
    }
    let (count_only, keys_only) = (values.bool("count-only"), values.bool("keys-only"));
    if count_only && keys_only {
        return Err(fail("`--keys-only` and `--count-only` cannot be set at the same time"));
    }
    let mut key: Bytes = args.first().cloned().unwrap_or_default().into();
    let mut range_end: Bytes = args.get(1).cloned().unwrap_or_default().into();
    if values.bool("prefix") {
        range_end = prefix_end(&key).into();
        if key.is_empty() {
            key = Bytes::from_static(&[0]);
        }
    }
    let limit = if is_paged { PAGE } else { limit };
    Ok(pb::RangeRequest { key, range_end, limit, count_only, keys_only, ..Default::default() })
}

/// Advances `request` to the page after `response`, at the revision of the first page. Returns
/// false if the response has no keys.
pub(crate) fn next_page(request: &mut pb::RangeRequest, response: &pb::RangeResponse) -> bool {
    let Some(last) = response.kvs.last() else { return false };
    request.key = [&last.key[..], &[0]].concat().into();
    if request.revision == 0 {
        request.revision = response.header.as_ref().map_or(0, |header| header.revision);
    }
    true
}

/// Reads a range page by page. All pages use the revision of the first.
struct Pages {
    request: pb::RangeRequest,
    /// The most recent page request of each client.
    pages: Vec<pb::RangeRequest>,
}

impl client::Work for Pages {
    fn begin(&mut self, client: usize, _: u64, message: &mut Vec<u8>) -> client::Call {
        self.pages[client] = self.request.clone();
        message.extend(self.request.encode_to_vec());
        client::Call::READ
    }

    fn proceed(&mut self, client: usize, response: &[u8], message: &mut Vec<u8>) -> client::Next {
        let response: pb::RangeResponse = client::decode(response)?;
        let page = &mut self.pages[client];
        if !response.more || !next_page(page, &response) {
            return Ok(None);
        }
        message.extend(page.encode_to_vec());
        Ok(Some(client::Call::READ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::Work as _;

    #[test]
    fn pages_continue_after_the_last_key_at_one_revision() {
        let request = pb::RangeRequest { key: "a".into(), limit: 2, ..Default::default() };
        let mut work = Pages { request: request.clone(), pages: vec![request] };
        work.begin(0, 0, &mut Vec::new());
        let kv = proto::mvccpb::KeyValue { key: "b".into(), ..Default::default() };
        let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
        let mut response =
            pb::RangeResponse { header, kvs: vec![kv], more: true, ..Default::default() };
        let mut message = Vec::new();
        let mut goes_on = |response: &[u8], message: &mut _| {
            work.proceed(0, response, message).map(|next| next.is_some())
        };
        assert_eq!(goes_on(&response.encode_to_vec(), &mut message), Ok(true));
        let next = pb::RangeRequest::decode(&message[..]).unwrap();
        assert_eq!((&next.key[..], next.revision, next.limit), (&b"b\0"[..], 7, 2));
        response.more = false;
        assert_eq!(goes_on(&response.encode_to_vec(), &mut message), Ok(false));
        assert!(goes_on(b"no message", &mut message).is_err());
    }
}
