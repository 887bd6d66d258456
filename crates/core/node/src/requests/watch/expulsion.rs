//! Chooses how a client is told that its watchers have lost their permission. Members and the gRPC
//! proxy make the same choice.

/// A way to end watchers that are no longer permitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expulsion {
    /// Cancel each watcher with the reason. etcd's Go client would report no error for this.
    Cancel,
    /// Cancel each watcher as a compaction does. The Go client reports an error for it, and the
    /// other watchers of the stream go on.
    CancelAsCompacted,
    /// Close the stream with `Unavailable`. The Go client logs in again, resumes its watchers, and
    /// reports those that are rejected.
    CloseStream,
}

impl Expulsion {
    /// Chooses the way for a stream on which at least one watcher was rejected.
    pub const fn choose(is_go_client: bool, needs_login: bool, are_all_rejected: bool) -> Self {
        match (is_go_client, needs_login || are_all_rejected) {
            (false, _) => Self::Cancel,
            (true, false) => Self::CancelAsCompacted,
            (true, true) => Self::CloseStream,
        }
    }
}
