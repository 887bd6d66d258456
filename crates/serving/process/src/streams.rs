//! Logs the limits that an HTTP/2 connection reaches.

use grpc::connection::{Dialect, Limit, Limits};
use net::RemoteAddress;

use crate::rejection::Cause;

const TOO_MANY_PINGS: &str = "closed a connection that sent too many pings";

const PINGS: Cause = Cause::new(
    TOO_MANY_PINGS,
    "--grpc-keepalive-min-time",
    "raise the client's keepalive time above the limit, or lower the setting",
);
const IDLE_PINGS: Cause = Cause::new(
    TOO_MANY_PINGS,
    "--grpc-keepalive-min-time",
    "the setting applies only while a call is open: turn off the client's keepalive without calls \
     (PermitWithoutStream, keepaliveWithoutCalls)",
);
const STREAMS: Cause = Cause::new(
    "a connection has reached its limit of streams; further calls must wait",
    "--max-concurrent-streams",
    "raise the setting, or let the client use fewer streams or more connections",
);
const PING_TIMEOUT: Cause = Cause::new(
    "closed a connection that did not answer a ping",
    "--grpc-keepalive-timeout",
    "if the client is still running, check its network and its pauses, or raise the setting",
);

/// Logs that the connection of `client` has reached one of `limits`.
pub fn log_limit(limit: Limit, limits: &Limits, client: RemoteAddress) {
    let cause = match limit {
        Limit::Pings => PINGS,
        Limit::IdlePings => IDLE_PINGS,
        Limit::Streams => STREAMS,
        Limit::PingTimeout => PING_TIMEOUT,
    };
    cause.log(client, (), |fields| match (limit, limits.dialect) {
        (Limit::Pings, Dialect::GrpcGo { ping_interval_min }) => {
            fields.duration("limit", ping_interval_min)
        }
        (Limit::Pings | Limit::IdlePings, _) => fields,
        (Limit::Streams, _) => fields.number("limit", limits.streams_max as usize),
        (Limit::PingTimeout, _) => fields.duration("limit", limits.keepalive.1),
    });
}
