//! Passes the error with which a member exits to its peers, which log it. The member's own record
//! of trouble ends with its process, and a full disk may have no room for its log.
//!
//! *Invariants.* A report only causes a log line. [`REPORT_TIMEOUT`] bounds the delay of the exit.

use std::sync::LazyLock;
use std::time::Duration;

use base::MemberId;
use discovery::peers;
use logging::Throttle;
use member::Member;
use tokio::task::JoinSet;

use crate::state::members::other_members;

const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// The length at which an error is truncated.
const ERROR_BYTES_MAX: usize = 512;

static THROTTLE: LazyLock<Throttle> = LazyLock::new(Throttle::default);

/// Tells the other members why this one exits, once, and ignores failures.
pub(crate) async fn send(member: &Member, error: &str) {
    let Some(client) = member.peers() else { return };
    let (ids, mut sending) = ((member.cluster_id(), member.id()), JoinSet::new());
    for (_, urls) in other_members(member) {
        for url in peers::readable(&urls) {
            let (client, error) = (client.clone(), logging::truncate(error, ERROR_BYTES_MAX));
            sending
                .spawn(async move { client.report_exit(&url, ids, error, REPORT_TIMEOUT).await });
        }
    }
    let _unanswered = tokio::time::timeout(REPORT_TIMEOUT, sending.join_all()).await;
}

/// Logs the report of a listed member, at most once a minute for each.
pub(crate) fn receive(member: &Member, from: MemberId, error: &[u8]) {
    if member.store().member(from).is_none() || !THROTTLE.is_due(&format!("{}/{from}", member.id()))
    {
        return;
    }
    logging::warn("a peer has exited because of an error")
        .text("remote-peer-id", &from)
        .field("error", &logging::truncate(&String::from_utf8_lossy(error), ERROR_BYTES_MAX))
        .field("remedy", "remove the cause on the machine of that peer, and start it again")
        .emit();
}
