//! Serves `/v2/stats`.
//!
//! *Contract.* `server/etcdserver/api/v2stats` and `v2store/stats.go` of etcd v3.4.23.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::MemberId;
use base::go::{format_duration, json_string};
use grpc::Body;
use grpc::plain::response as plain;
use grpc::plain::response::JSON;
use http::{Response, StatusCode};
use store::v2::Counted;

use super::auth::failure;
use crate::requests::api::Api;

/// The names of the operation counters, as etcd spells and orders them.
const COUNTED: [(&str, Counted); 7] = [
    ("gets", Counted::Get),
    ("sets", Counted::Set),
    ("delete", Counted::Delete),
    ("update", Counted::Update),
    ("create", Counted::Create),
    ("compareAndSwap", Counted::CompareAndSwap),
    ("compareAndDelete", Counted::CompareAndDelete),
];

/// Serves `/v2/stats/store`: the operation counts of this member's v2 store.
pub(super) fn store(api: &Api) -> Response<Body> {
    let stats = api.store.v2().stats();
    let mut out = "{".to_owned();
    for (name, counted) in COUNTED {
        for (end, is_ok) in [("Success", true), ("Fail", false)] {
            let _ = write!(out, "\"{name}{end}\":{},", stats.of(counted, is_ok));
        }
    }
    let _ = write!(out, "\"expireCount\":{},\"watchers\":{}}}", stats.expired, stats.watchers);
    plain::with_type(JSON, out)
}

/// Serves `/v2/stats/self`: the state of this member.
pub(super) fn own(api: &Api) -> Response<Body> {
    let status = api.member.status();
    let name = api.store.member(api.member.id()).map(|member| member.name).unwrap_or_default();
    let mut out = "{\"name\":".to_owned();
    json_string(&mut out, &name);
    let role = match status.leader == api.member.id() {
        true => "StateLeader",
        false => "StateFollower",
    };
    let now = api.clock.unix_ms();
    let elected = api.metrics.leader_since_ms.load(Ordering::Relaxed);
    let (received, sent) = api.member.appends();
    let _ = write!(
        out,
        ",\"id\":\"{}\",\"state\":\"{role}\",\"startTime\":\"{}\",\"leaderInfo\":{{\"leader\":\
         \"{}\",\"uptime\":\"{}\",\"startTime\":\"{}\"}},\"recvAppendRequestCnt\":{received},\
         \"sendAppendRequestCnt\":{sent}}}",
        api.member.id(),
        time(api.started_ms),
        if status.leader == MemberId::NONE { String::new() } else { status.leader.to_string() },
        format_duration(Duration::from_millis(now.saturating_sub(elected))),
        time(elected),
    );
    plain::with_type(JSON, out)
}

fn time(unix_ms: u64) -> String {
    format!("{:.3}", base::time::from_unix(Duration::from_millis(unix_ms)))
}

/// Serves `/v2/stats/leader`: the leader's statistics for each follower.
pub(super) fn leader(api: &Api) -> Response<Body> {
    let member = &api.member;
    if !member.is_leader() {
        return failure((StatusCode::FORBIDDEN, "not current leader".to_owned()));
    }
    let figures = member.transport().map(peer::Transport::figures).unwrap_or_default();
    let followers = figures.iter().map(|follower| {
        let latency = &follower.latency;
        format!(
            "\"{}\":{{\"latency\":{{\"current\":{},\"average\":{},\"standardDeviation\":{},\
             \"minimum\":{},\"maximum\":{}}},\"counts\":{{\"fail\":{},\"success\":{}}}}}",
            follower.id,
            latency.last_ms,
            latency.average_ms(),
            latency.deviation_ms(),
            latency.min_ms,
            latency.max_ms,
            follower.sent_failures,
            latency.count,
        )
    });
    let followers = followers.collect::<Vec<_>>().join(",");
    let out = format!("{{\"leader\":\"{}\",\"followers\":{{{followers}}}}}", member.id());
    plain::with_type(JSON, out)
}
