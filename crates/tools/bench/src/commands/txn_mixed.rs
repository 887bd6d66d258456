//! `txn-mixed`: a mix of read transactions and write transactions.

use base::Rng;
use cli::command::{Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Kind};
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;

use super::range::{CONSISTENCY, consistency};
use super::{KEY_SIZE, KEY_SPACE, RATE, TOTAL, VALUE_SIZE, int, limits, rng};
use crate::client;
use crate::global::Settings;
use crate::load::{Load, run};
use crate::report::{Section, show};
use crate::template::{Template, key_space, value};

pub(crate) static TXN_MIXED: Command = Command {
    name: "txn-mixed",
    short: "Measure a mix of transactions that read all keys and transactions that write one",
    example: "{tool} txn-mixed --clients 50 --rw-ratio 4 --key-space-size 1000",
    flags: &[
        KEY_SIZE,
        VALUE_SIZE,
        RATE,
        TOTAL,
        Flag::text("end-key", "", "Must be empty; reads always cover all keys"),
        int("limit", "1000", "Return at most this many keys for each read"),
        KEY_SPACE,
        CONSISTENCY,
        Flag::new("rw-ratio", Kind::Float, "1", "Average number of reads for each write"),
    ],
    run: Some(|call| Box::pin(txn_mixed(call))),
    ..Command::EMPTY
};

async fn txn_mixed(call: &mut Call) -> Outcome {
    let values = &call.values;
    // Scripts for etcd's tool pass an empty key, and that tool ignores any other.
    if call.args.iter().any(|key| !key.is_empty()) || !values.text("end-key").is_empty() {
        return Err(fail("txn-mixed always reads all keys; omit its arguments and --end-key"));
    }
    let (space, key_size) = key_space(values.int("key-space-size"), values.int("key-size"))?;
    let ratio = values.float("rw-ratio");
    if ratio.is_nan() || ratio < 0.0 {
        return Err(fail(format!("expected positive --rw-ratio, got ({ratio})")));
    }
    let mut rng = rng();
    let write = Template::txn(key_size, &value(values.int("val-size"), &mut rng)?, 1);
    let limits = limits(values)?;
    let serializable = consistency(call)?;
    let (key, range_end) = (vec![0].into(), vec![0].into());
    let limit = values.int("limit");
    let range = pb::RangeRequest { key, range_end, limit, serializable, ..Default::default() };
    let operation = pb::RequestOp { request: Some(Request::RequestRange(range)) };
    let read = pb::TxnRequest { success: vec![operation], ..Default::default() }.encode_to_vec();
    // Convert the ratio of reads to writes into reads per million requests.
    let reads = if ratio.is_infinite() { MILLION } else { (ratio / (1.0 + ratio) * 1e6) as u64 };

    let settings = Settings::of(call).await?;
    let load = Load { methods: [rpc::kv::TXN.path()].into(), kinds: 2, limits };
    let measured = run(&settings, load, |_| {
        let (read, write, mut rng) = (read.clone(), write.clone(), Rng::new(rng.next_u64()));
        client::single(move |turn, message| {
            if rng.below(MILLION) < reads {
                message.extend_from_slice(&read);
                return client::Call::SEND;
            }
            write.write([turn % space], message);
            client::Call { kind: 1, ..client::Call::SEND }
        })
    })
    .await?;
    let mut sections = Section::each(&["txn-mixed-read", "txn-mixed-write"], measured);
    for (section, kind) in sections.iter_mut().zip(["Read", "Write"]) {
        let count = section.tally.latencies.count() + section.tally.failed();
        (section.before, section.after) = (format!("Total {kind} Ops: {count}\nDetails:"), "\n");
    }
    show(call, &sections)
}

const MILLION: u64 = 1_000_000;
