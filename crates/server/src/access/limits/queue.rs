//! A fair queue: many requests for one key or one directory do not delay requests for other keys.
//!
//! A request first waits behind requests for the same key, then behind requests for the same
//! directory, and only then enters the common queue. So each directory has one place in the common
//! queue, and each key has one place in its directory's queue. All requests take the locks in this
//! order, which rules out deadlocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A set of requests that wait behind each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Key(Vec<u8>),
    /// A key up to its last slash.
    Directory(Vec<u8>),
    All,
}

/// The lock that the members of a group hold one after the other.
type Turn = Arc<tokio::sync::Mutex<()>>;

/// Lets one request at a time do its work.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    /// The number of members and the lock of each group that has a waiting request.
    groups: Mutex<BTreeMap<Group, (usize, Turn)>>,
}

impl FairQueue {
    /// Runs `work` when it is this request's turn. Dropping the future leaves the queue.
    pub(super) async fn in_turn<T>(&self, key: &[u8], work: impl Future<Output = T>) -> T {
        let directory = &key[..key.iter().rposition(|byte| *byte == b'/').unwrap_or(0)];
        let of_key = self.join(Group::Key(key.to_vec()));
        let _first_of_key = of_key.turn.lock().await;
        let of_directory = self.join(Group::Directory(directory.to_vec()));
        let _first_of_directory = of_directory.turn.lock().await;
        let of_all = self.join(Group::All);
        let _first = of_all.turn.lock().await;
        work.await
    }

    fn join(&self, group: Group) -> Membership<'_> {
        let mut groups = self.groups.lock();
        let (members, turn) = groups.entry(group.clone()).or_default();
        *members += 1;
        Membership { queue: self, group, turn: Arc::clone(turn) }
    }
}

/// A request's membership in a group. The last request to leave removes the group.
struct Membership<'a> {
    queue: &'a FairQueue,
    group: Group,
    turn: Turn,
}

impl Drop for Membership<'_> {
    fn drop(&mut self) {
        let mut groups = self.queue.groups.lock();
        match groups.get_mut(&self.group) {
            Some((members @ 2.., _)) => *members -= 1,
            _ => drop(groups.remove(&self.group)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    /// Queues one request per key, and returns the position at which the last request runs.
    async fn position_of_last(keys: Vec<String>) -> usize {
        let (queue, order) = (Arc::new(FairQueue::default()), Arc::new(Mutex::new(Vec::new())));
        let (last, mut requests) = (keys.len() - 1, JoinSet::new());
        // The requests arrive in order while the queue is busy.
        let arrivals = async {
            for (number, key) in keys.into_iter().enumerate() {
                let (queue, order) = (Arc::clone(&queue), Arc::clone(&order));
                requests.spawn(async move {
                    queue.in_turn(key.as_bytes(), async { order.lock().push(number) }).await;
                });
                yield_now().await;
            }
        };
        queue.in_turn(b"busy", arrivals).await;
        requests.join_all().await;
        assert!(queue.groups.lock().is_empty());
        order.lock().iter().position(|number| *number == last).unwrap()
    }

    #[tokio::test]
    async fn a_request_overtakes_many_requests_for_another_key_or_directory() {
        let crowd_and_lock = |key: fn(usize) -> String| {
            (0..100).map(key).chain(["/lock/1".to_owned()]).collect::<Vec<_>>()
        };
        assert_eq!(position_of_last(crowd_and_lock(|n| format!("/services/{n}"))).await, 1);
        assert_eq!(position_of_last(crowd_and_lock(|_| "/lock/2".to_owned())).await, 1);
        assert_eq!(position_of_last(crowd_and_lock(|_| "/lock/1".to_owned())).await, 100);
    }
}
