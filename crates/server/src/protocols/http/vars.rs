//! Serves `/debug/vars` in the format of Go's `expvar`.
//!
//! *Invariants.* Every number is a real measurement. `memstats` has only the values that the OS
//! reports. Garbage collector statistics are omitted rather than reported as zero.

use std::time::Duration;

use grpc::Body;
use grpc::plain::response;
use http::{Response, StatusCode};
use node::Progress;
use raft::{ProgressState, Role};
use telemetry::metrics::process::Process;

use super::JSON_UTF8;
use crate::requests::api::Api;

/// How long to wait for the leader's node to report the progress of its followers.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(1);

pub(super) async fn variables(api: &Api) -> Response<Body> {
    let asked = tokio::time::timeout(PROGRESS_WAIT_MAX, api.member.progress()).await;
    let progress = asked.ok().and_then(Result::ok).flatten();
    let arguments = config::shown_command_line();
    // Read `/proc` on a blocking thread, so that other connections are not delayed.
    let read = || {
        let process = Process::now();
        (process.files_max, memory(process.resident_bytes))
    };
    let Ok((files_max, memory)) = grpc::blocking(read).await else {
        return response::error(StatusCode::SERVICE_UNAVAILABLE, "the server is shutting down");
    };
    let text = format!(
        "{{\n\"cmdline\": {},\n\"file_descriptor_limit\": {},\n\"memstats\": {},\n\
         \"raft.status\": {}\n}}\n",
        serde_json::json!(arguments),
        files_max,
        memory,
        raft_status(api, progress.as_ref()),
    );
    response::with_type(JSON_UTF8, text)
}

/// Builds `memstats` from the resident memory and its anonymous part.
fn memory(resident: u64) -> serde_json::Value {
    let status = platform::read_proc("self/status").unwrap_or_default();
    let mut stats = serde_json::json!({ "Sys": resident });
    if let Some(anonymous) = kibibytes(&status, "RssAnon:") {
        stats["HeapSys"] = (anonymous * 1024).into();
    }
    stats
}

fn kibibytes(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Formats the raft status as etcd's raft library does.
fn raft_status(api: &Api, progress: Option<&Progress>) -> String {
    let status = api.member.status();
    let role = match status.role {
        Role::Follower => "StateFollower",
        Role::PreCandidate => "StatePreCandidate",
        Role::Candidate => "StateCandidate",
        Role::Leader => "StateLeader",
    };
    let members = progress.map_or(&[][..], |progress| &progress.members);
    let members: Vec<String> = members
        .iter()
        .map(|(id, sent)| {
            let state = match sent.state {
                ProgressState::Probe => "StateProbe",
                ProgressState::Replicate => "StateReplicate",
                ProgressState::Snapshot(_) => "StateSnapshot",
            };
            format!(
                "\"{id}\":{{\"match\":{},\"next\":{},\"state\":\"{state}\"}}",
                sent.matched, sent.next
            )
        })
        .collect();
    format!(
        "{{\"id\":\"{}\",\"term\":{},\"vote\":\"{}\",\"commit\":{},\"lead\":\"{}\",\
         \"raftState\":\"{role}\",\"applied\":{},\"progress\":{{{}}},\"leadtransferee\":\"{}\"}}",
        api.member.id(),
        status.term,
        status.vote,
        status.committed,
        status.leader,
        status.applied,
        members.join(","),
        status.transferee
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_systems_kibibytes_are_read() {
        let status = "VmRSS:\t  5123 kB\nRssAnon:\t    1024 kB\n";
        assert_eq!(kibibytes(status, "RssAnon:"), Some(1024));
        assert_eq!(kibibytes(status, "RssFile:"), None);
        assert!(memory(7)["HeapSys"].as_u64().is_some_and(|bytes| bytes > 0));
    }
}
