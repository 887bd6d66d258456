//! `txn-put`: writes keys in transactions.

use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};

use super::{KEY_SIZE, KEY_SPACE, RATE, TOTAL, VALUE_SIZE, count, int, limits, rng};
use crate::client;
use crate::global::Settings;
use crate::load::{Load, run};
use crate::report::{Section, show};
use crate::template::{Template, key_space, value};

pub(crate) static TXN_PUT: Command = Command {
    name: "txn-put",
    short: "Measure transactions that consist of puts",
    example: "{tool} txn-put --clients 50 --txn-ops 10 --key-space-size 1000",
    flags: &[
        KEY_SIZE,
        VALUE_SIZE,
        int("txn-ops", "1", "Puts in each transaction; at most --key-space-size"),
        RATE,
        TOTAL,
        KEY_SPACE,
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(txn_put(call))),
    ..Command::EMPTY
};

async fn txn_put(call: &mut Call) -> Outcome {
    let values = &call.values;
    let (space, key_size) = key_space(values.int("key-space-size"), values.int("key-size"))?;
    let operations = count(values, "txn-ops")?;
    if operations > space {
        return Err(fail(format!(
            "expected --txn-ops no larger than --key-space-size, got txn-ops({operations}) \
             key-space-size({space})"
        )));
    }
    let value = value(values.int("val-size"), &mut rng())?;
    let template = Template::txn(key_size, &value, operations as usize);
    let load = Load::of(rpc::kv::TXN.path(), limits(values)?);
    let settings = Settings::of(call).await?;
    let measured = run(&settings, load, |_| {
        let template = template.clone();
        client::single(move |turn, message| {
            // Cycle through the key space in order.
            let first = turn.wrapping_mul(operations);
            template.write((0..operations).map(|index| first.wrapping_add(index) % space), message);
            client::Call::SEND
        })
    })
    .await?;
    show(call, &[Section::only("txn-put", measured).spaced()])
}
