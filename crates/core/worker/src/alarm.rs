//! Proposes the `NOSPACE` alarm when a write exceeds the space quota.
//!
//! *Invariants.* Only one request is in flight at a time, unless an earlier request seems lost.
//! A learner makes none, because the voters' writes must not depend on it.

use std::sync::Arc;
use std::time::Duration;

use base::{MemberId, Moment, RequestIds};
use node::Input;
use node::requests::reclaim::alarm_request;
use prost::Message;
use proto::etcdserverpb::AlarmType;
use proto::etcdserverpb::alarm_request::AlarmAction;
use store::Shared;

/// The time after which a request for the alarm is considered lost and may be repeated.
const RETRY: Duration = Duration::from_secs(5);

/// Rate-limits one member's requests for its `NOSPACE` alarm.
pub(crate) struct SpaceAlarm {
    member: MemberId,
    ids: Arc<RequestIds>,
    /// When the alarm was last requested.
    requested_at: Option<Moment>,
}

impl SpaceAlarm {
    pub(crate) const fn new(member: MemberId, ids: Arc<RequestIds>) -> Self {
        Self { member, ids, requested_at: None }
    }

    /// Whether this member is a voter, and the alarm is not raised yet.
    pub(crate) fn is_needed(&self, store: &Shared) -> bool {
        !store.is_raised(AlarmType::Nospace)
            && store.member(self.member).is_some_and(|it| !it.is_learner)
    }

    /// Returns the proposal that raises the alarm, unless an earlier proposal is still in flight.
    pub(crate) fn ask(&mut self, now: Moment) -> Option<Input> {
        if self.requested_at.is_some_and(|at| now.since(at) < RETRY) {
            return None;
        }
        self.requested_at = Some(now);
        let id = self.ids.next();
        let mut request = alarm_request(AlarmAction::Activate, self.member);
        request.header.get_or_insert_default().id = id.get();
        Some(Input::Propose { id, data: request.encode_to_vec().into() })
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::InternalRaftRequest;

    use super::*;

    #[test]
    fn a_request_for_the_alarm_is_repeated_when_it_seems_lost() {
        let member = MemberId(7);
        let mut alarm = SpaceAlarm::new(member, Arc::new(RequestIds::new(member, 0)));
        let mut ask_at = |seconds: u64| alarm.ask(Moment::from_nanos(seconds * 1_000_000_000));
        let Some(Input::Propose { id, data }) = ask_at(10) else { panic!("nothing is proposed") };
        let request = InternalRaftRequest::decode(data).unwrap();
        assert_eq!(request.header.unwrap().id, id.get());
        let wanted = request.alarm.unwrap();
        assert_eq!((wanted.member_id, wanted.alarm()), (7, AlarmType::Nospace));
        assert!(ask_at(14).is_none());
        assert!(ask_at(15).is_some());
        assert!(ask_at(16).is_none());
    }
}
