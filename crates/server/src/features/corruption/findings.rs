//! Logs the findings of a hash comparison between members.

use base::{HashKv, MemberId};
use logging::Line;
use node::requests::corrupt::{Finding, PeerHash};

fn with_own_hash(line: Line, own: MemberId, hash: HashKv, peer: MemberId) -> Line {
    line.text("local-member-id", &own)
        .field("local-member-revision", &hash.hash_revision.get())
        .field("local-member-compact-revision", &hash.compact_revision.get())
        .field("local-member-hash", &hash.hash)
        .text("remote-peer-id", &peer)
}

/// Logs all findings of one comparison. `hash` is this member's own hash.
pub(super) fn log_all(own: MemberId, hash: HashKv, findings: &[Finding]) {
    for finding in findings {
        line(own, hash, finding).emit();
    }
}

fn line(own: MemberId, hash: HashKv, finding: &Finding) -> Line {
    let (warn, info) = (logging::warn, logging::info);
    // Adds the hashes of this member and of a peer to a log line.
    let with_both = |line, peer, peer_hash: &PeerHash| {
        with_own_hash(line, own, hash, peer)
            .field("remote-peer-revision", &peer_hash.revision.get())
            .field("remote-peer-compact-revision", &peer_hash.compact_revision.get())
            .field("remote-peer-hash", &peer_hash.hash)
    };
    match finding {
        Finding::Different(peer, peer_hash) => {
            with_both(warn("found different hash values from remote peer"), *peer, peer_hash)
        }
        Finding::DifferentCompaction(peer, peer_hash) => {
            let msg = "found different compact revision values from remote peer";
            with_both(warn(msg), *peer, peer_hash)
        }
        Finding::Silent(peer, no_hash) => {
            with_own_hash(warn("cannot fetch hash from remote peer"), own, hash, *peer)
                .text("error", no_hash)
        }
        Finding::OwnChanged(after) => warn("found hash mismatch")
            .field("revision-1", &hash.hash_revision.get())
            .field("compact-revision-1", &hash.compact_revision.get())
            .field("hash-1", &hash.hash)
            .field("revision-2", &after.hash_revision.get())
            .field("compact-revision-2", &after.compact_revision.get())
            .field("hash-2", &after.hash),
        Finding::RevisionAhead(peer, peer_hash) => {
            let msg = "revision from follower must be less than or equal to leader's";
            with_both(warn(msg), *peer, peer_hash)
        }
        Finding::CompactionAhead(peer, peer_hash) => {
            let msg = "compact revision from follower must be less than or equal to leader's";
            with_both(warn(msg), *peer, peer_hash)
        }
        Finding::Mismatch(peer, peer_hash) => {
            with_both(warn("same compact revision then hashes must match"), *peer, peer_hash)
        }
        Finding::Skipped(peer, reason) => warn("Skipped peer's hash")
            .text("leader-id", &own)
            .text("peer-id", peer)
            .field("reason", reason),
        Finding::Minority(minority, members, has_majority) => {
            let members: Vec<_> = members.iter().map(MemberId::to_string).collect();
            leader(logging::error("Detected compaction hash mismatch"), own, hash)
                .field("peer-hash", minority)
                .field("peer-ids", &members.join(", "))
                .field("quorum-exist", has_majority)
        }
        Finding::NoMajority => {
            let msg = "Detected compaction hash mismatch but cannot identify the corrupted \
                       members, so intentionally set the memberID as 0";
            leader(logging::error(msg), own, hash)
        }
        Finding::Incomplete(checked, all) => {
            let msg = "skipped revision in compaction hash check; was not able to check all peers";
            counted(warn(msg), hash, *checked).field("number-of-peers", all)
        }
        Finding::Agreed(checked) => {
            counted(info("successfully checked hash on whole cluster"), hash, *checked)
        }
    }
}

fn leader(line: Line, own: MemberId, hash: HashKv) -> Line {
    line.text("leader-id", &own)
        .field("leader-revision", &hash.hash_revision.get())
        .field("leader-compact-revision", &hash.compact_revision.get())
        .field("leader-hash", &hash.hash)
}

fn counted(line: Line, hash: HashKv, checked: usize) -> Line {
    line.field("number-of-peers-checked", &checked)
        .field("revision", &hash.hash_revision.get())
        .field("compactRevision", &hash.compact_revision.get())
}
