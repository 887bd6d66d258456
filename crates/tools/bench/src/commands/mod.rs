//! The commands that etcd's `benchmark` also has.
//!
//! *Contract.* `tools/benchmark/cmd` of etcd v3.7.

mod lease;
mod mvcc;
mod put;
mod range;
mod stm;
mod tasks;
mod txn_mixed;
mod txn_put;
mod watch;
mod watch_get;
mod watch_latency;

pub(crate) use lease::LEASE_KEEPALIVE;
pub(crate) use mvcc::MVCC;
pub(crate) use put::PUT;
pub(crate) use range::{RANGE, next_page};
pub(crate) use stm::{STM, compare_mod};
pub(crate) use tasks::{Context, Tasks, Watchers};
pub(crate) use txn_mixed::TXN_MIXED;
pub(crate) use txn_put::TXN_PUT;
pub(crate) use watch::WATCH;
pub(crate) use watch_get::WATCH_GET;
pub(crate) use watch_latency::WATCH_LATENCY;

use base::Rng;
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Kind, Values};

use crate::pace::Limits;

// The flags that several commands share.
const TOTAL: Flag = int("total", "10000", "Number of requests to send");
const RATE: Flag = Flag::int(
    "rate",
    "Requests a second, with latency measured from when each is due; 0 is unlimited",
);
const KEY_SIZE: Flag = int("key-size", "8", "Size of each key in bytes");
const VALUE_SIZE: Flag = int("val-size", "8", "Size of each value in bytes");
const KEY_SPACE: Flag = int("key-space-size", "1", "Number of distinct keys to choose from");
const SEQUENTIAL: Flag = Flag::bool("sequential-keys", "Choose keys in order, not at random");
const STREAMS: Flag = int("streams", "10", "Number of watch streams");
const PUT_TOTAL: Flag = int("put-total", "1000", "Number of puts to the watched keys");

/// An integer flag with a default.
pub(crate) const fn int(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::Int, default, usage)
}

/// A random number generator that is seeded from the clock.
pub(crate) fn rng() -> Rng {
    let now = platform::clock::since_epoch();
    Rng::new(now.as_nanos() as u64)
}

/// Reads an integer flag that must not be negative.
pub(crate) fn count(values: &Values, name: &str) -> Outcome<u64> {
    let given = values.int(name);
    u64::try_from(given).map_err(|_| fail(format!("expected positive --{name}, got ({given})")))
}

/// Reads the flags `--total` and `--rate`.
fn limits(values: &Values) -> Outcome<Limits> {
    Ok(Limits::of(count(values, "total")?, count(values, "rate")?))
}
