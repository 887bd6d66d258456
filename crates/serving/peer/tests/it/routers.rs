//! Tests that a page from a router in front of a member never counts as the member's answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{LeaseId, MemberId, Revision};
use peer::client::{HashError, LeaseError, PromoteError};
use proto::raftpb::{Message, MessageType};

use crate::client::{WITHIN, client_of};
use crate::member::{CLUSTER, Member, poll};
use crate::raw::{self, Canned};

const TWO: MemberId = MemberId(2);
const STATUSES: [u16; 12] = [200, 204, 302, 400, 403, 404, 408, 410, 412, 500, 502, 503];
const BODIES: [&str; 5] = ["", "404 page not found\n", "<html>", r#"{"message":"no route"}"#, "[]"];

fn page(status: u16, body: &str) -> String {
    // Other servers than etcd use this header too.
    raw::response(&format!("{status} X"), "X-Server-Version: 4.1.0\r\n", body)
}

#[tokio::test]
async fn a_page_answers_no_question() {
    for page in STATUSES.into_iter().flat_map(|status| BODIES.map(|body| page(status, body))) {
        let (client, url, _router) = client_of(page.clone()).await;
        assert!(client.members(&url, WITHIN).await.is_err(), "{page}");
        assert!(client.version(&url, WITHIN).await.is_err(), "{page}");
        assert!(client.downgrade_enabled(&url, WITHIN).await.is_err(), "{page}");
        let hash = client.hashkv(&url, CLUSTER, Revision(0), WITHIN).await;
        assert!(matches!(hash, Err(HashError::Other(_))), "{page}");
        let renewed = client.lease_renew(&url, LeaseId(7), WITHIN).await;
        assert!(matches!(renewed, Err(LeaseError::Other(_))), "{page}");
        let left = client.lease_ttl(&url, LeaseId(7), false, WITHIN).await;
        assert!(matches!(left, Err(LeaseError::Other(_))), "{page}");
        let promoted = client.promote(&url, TWO, None, WITHIN).await;
        assert!(matches!(promoted, Err(PromoteError::Other(_))), "{page}");
        let checked = client.check_promotion(&url, TWO, WITHIN).await;
        assert!(matches!(checked, Err(PromoteError::Other(_))), "{page}");
    }
}

#[tokio::test]
async fn a_page_neither_removes_a_member_nor_makes_its_peer_active() {
    for status in STATUSES {
        let (one, router) = (Member::start(1).await, Canned::start(page(status, "")).await);
        one.transport.set_members(&[(TWO, vec![router.url()])]);
        let kind = Some(MessageType::MsgVote.into());
        one.transport.send(vec![Message { r#type: kind, to: Some(2), ..Message::default() }]);
        one.recorder.until("a failed post", |seen| seen.unreachable == [TWO]).await;
        poll("repeated dials", || router.connections() > 5).await;
        let was_active = one.recorder.look(|seen| seen.has_event("peer became active"));
        assert_eq!((one.recorder.look(|seen| seen.removed), was_active), (0, false), "{status}");
    }
}

#[tokio::test]
async fn a_peer_becomes_inactive_when_pages_replace_its_streams() {
    let one = Member::start(1).await;
    let two = Canned::start([&raw::stream("3.7.1", &[0])[..], b"0\r\n\r\n"].concat()).await;
    one.transport.set_members(&[(TWO, vec![two.url()])]);
    poll("an active peer", || one.transport.active_peers() == 1).await;
    let router = Canned::start(raw::response("502 Bad Gateway", "", "")).await;
    one.transport.set_members(&[(TWO, vec![router.url()])]);
    poll("an inactive peer", || one.transport.active_peers() == 0).await;
}

#[tokio::test]
async fn a_page_does_not_show_that_a_silent_stream_is_dead() {
    let (one, probes) = (Member::start(1).await, Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&probes);
    let router = Canned::choosing(move |request| {
        if request.starts_with(b"GET /raft/stream/") {
            return raw::silent_member(request);
        }
        counter.fetch_add(1, Ordering::Relaxed);
        page(200, "<html>").into()
    })
    .await;
    one.transport.set_members(&[(TWO, vec![router.url()])]);
    poll("repeated probes", || probes.load(Ordering::Relaxed) > 24).await;
    let lost = "lost TCP streaming connection with remote peer";
    one.recorder.look(|seen| assert!(!seen.has_event(lost)));
}
