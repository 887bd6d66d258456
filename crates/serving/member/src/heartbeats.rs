//! Detects when the leader sends its heartbeats late.
//!
//! *Contract.* `contention.TimeoutDetector` of etcd v3.7, as its `raftNode` uses it.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MemberId, Moment};
use proto::raftpb::{Message, MessageType};

/// The time of the last heartbeat sent to each member.
#[derive(Debug)]
pub(super) struct Heartbeats {
    /// A heartbeat is late if more than this time has passed since the previous one.
    pause_max: Duration,
    last_sent: BTreeMap<MemberId, Moment>,
}

impl Heartbeats {
    pub(super) fn new(heartbeat: Duration) -> Self {
        Self { pause_max: 2 * heartbeat, last_sent: BTreeMap::new() }
    }

    /// Forgets earlier heartbeats, after the leader has changed.
    pub(super) fn forget(&mut self) {
        self.last_sent.clear();
    }

    /// Records the heartbeats in `messages`. Returns how many are late, and the largest delay.
    pub(super) fn record_sent(&mut self, messages: &[Message], now: Moment) -> (u64, Duration) {
        let (mut late, mut exceeded) = (0, Duration::ZERO);
        let heartbeat = Some(MessageType::MsgHeartbeat.into());
        for message in messages.iter().filter(|message| message.r#type == heartbeat) {
            let to = MemberId(message.to());
            let Some(before) = self.last_sent.insert(to, now) else { continue };
            let pause = now.since(before);
            if pause > self.pause_max {
                late += 1;
                exceeded = exceeded.max(pause - self.pause_max);
            }
        }
        (late, exceeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_late_after_two_intervals() {
        let to = |to, kind: MessageType| Message {
            to: Some(to),
            r#type: Some(kind.into()),
            ..Message::default()
        };
        let at = |millis: u64| Moment::from_nanos(millis * 1_000_000);
        let mut heartbeats = Heartbeats::new(Duration::from_millis(100));
        let both = [to(1, MessageType::MsgHeartbeat), to(2, MessageType::MsgHeartbeat)];
        assert_eq!(heartbeats.record_sent(&both, at(0)).0, 0);
        assert_eq!(heartbeats.record_sent(&both[..1], at(200)).0, 0);
        // An append message does not count as a heartbeat.
        assert_eq!(heartbeats.record_sent(&[to(2, MessageType::MsgApp)], at(201)).0, 0);
        assert_eq!(heartbeats.record_sent(&both, at(250)), (1, Duration::from_millis(50)));
        heartbeats.forget();
        assert_eq!(heartbeats.record_sent(&both, at(9_000)).0, 0);
    }
}
