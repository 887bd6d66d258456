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
    let text = logging::truncate(&String::from_utf8_lossy(error), ERROR_BYTES_MAX);
    let (error, remedy) = split(&text);
    logging::warn("a peer has exited because of an error")
        .text("remote-peer-id", &from)
        .field("error", error)
        .field("remedy", &format!("on the machine of that peer, {remedy}"))
        .emit();
}

/// The cause and the remedy in an error. Only the peer knows whether it is safe to start it again.
fn split(error: &str) -> (&str, &str) {
    error.split_once("; ").unwrap_or((error, "remove the cause, and start it again"))
}

#[cfg(test)]
mod tests {
    use storage::datadir::DataDir;

    use super::*;

    #[test]
    fn the_remedy_of_the_peer_is_passed_on_in_full() {
        let (dir, committed) = (DataDir::new("/var/lib/quorate/default"), base::LogIndex(1 << 40));
        let error = worker::bootstrap::StartError::Contradicted { dir, committed }.to_string();
        let (cause, remedy) = split(&error);
        assert!(error.len() <= ERROR_BYTES_MAX && cause.contains("contradicts"), "{error}");
        assert!(remedy.starts_with("keep this directory") && remedy.contains("utl rescue"));
        assert_eq!(split("No space left").1, "remove the cause, and start it again");
    }
}
