//! Fuzzes a running member through its sockets.
//!
//! ```text
//!  input ─► template ─► socket ─► member in this process ─► is an ordinary put still answered?
//! ```
//!
//! [`run`] is the body of libFuzzer's targets (`targets/`) and of the short run in CI
//! (`examples/replay.rs`). Both abort the process on a panic in any thread.
//!
//! *Invariants.* No member starts outside the network namespace that `isolated` creates, because an
//! input can add a member with any URL.

mod isolation;
mod member;
mod socket;
mod template;

use std::sync::Mutex;

use member::{Member, Verdict};

/// A member is replaced after this many inputs, which bounds its keys, leases and users.
const INPUTS_PER_MEMBER_MAX: usize = 1000;

/// The member is reused across inputs, because a start costs as much as many inputs.
static MEMBER: Mutex<Option<(Member, usize)>> = Mutex::new(None);

/// The interface to fuzz. The first three share the client port, but have different seeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// gRPC over HTTP/2.
    Grpc,
    /// The JSON gateway and its websockets.
    Gateway,
    /// The v2 API.
    V2,
    /// The peer port, with a learner as the sender of raft messages.
    Peer,
}

/// Sends one input on a new connection, and returns the start of the response.
///
/// # Panics
///
/// If the member stops with an error, or no longer answers an ordinary request.
pub fn run(target: Target, input: &[u8]) -> Vec<u8> {
    let mut slot = MEMBER.lock().expect("a panic aborts the process");
    let (member, inputs) = match slot.take() {
        Some((member, inputs)) if member.target() == target => (member, inputs),
        Some((member, _)) => (member.replace(target), 0),
        None => (Member::start(target), 0),
    };
    let segments = template::expand(input, member.ids());
    let mut response = Vec::new();
    let mut verdict = Verdict::Unchanged;
    if !segments.iter().any(|segment| isolation::names_unix_socket(segment)) {
        let mut connection = socket::Connection::open(member.address());
        for segment in &segments {
            connection.send(segment);
        }
        // The check also gives the handlers time: its put goes through the log after their writes.
        verdict = member.check();
        response = connection.close();
    }
    let is_reusable = verdict == Verdict::Unchanged && inputs < INPUTS_PER_MEMBER_MAX;
    *slot = Some(if is_reusable { (member, inputs + 1) } else { (member.replace(target), 0) });
    response
}
