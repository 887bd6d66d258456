//! Plans for membership, maintenance and health requests.

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, DefragmentRequest, DowngradeRequest, HashKvRequest, HashRequest,
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, MoveLeaderRequest, SnapshotRequest, StatusRequest,
};
use proto::health::{HealthCheckRequest, HealthListRequest};
use proto::raftpb::ConfChange;
use store::auth::Need;
use store::auth::need::Judge;
use store::{ApplyError, Shared};

use super::{RateClass, Request, Standing, Subject, Way, simple_plans};
use crate::requests::Rejected;
use crate::requests::membership;

/// The highest alarm action that etcd knows; it crashes on others.
const ALARM_ACTION_MAX: i32 = 2;

impl Request for MemberListRequest {
    fn way(&self) -> Way {
        if self.linearizable { Way::ConfirmedView } else { Way::View }
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)
    }

    fn accepts_proxy_certificate(&self) -> bool {
        true
    }

    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Status
    }
}

impl Request for MemberAddRequest {
    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        membership::addresses(&self.peer_ur_ls).map(drop)
    }

    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::Root)
    }
}

impl Request for AlarmRequest {
    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        let is_known = (0..=ALARM_ACTION_MAX).contains(&self.action);
        if is_known { Ok(()) } else { Err(Rejected::UnknownMethod) }
    }

    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(if self.action == AlarmAction::Get as i32 { Need::User } else { Need::Root })
    }

    fn accepts_proxy_certificate(&self) -> bool {
        self.action == AlarmAction::Get as i32
    }

    fn tolerates_lag(&self, _: bool) -> bool {
        self.action == AlarmAction::Get as i32
    }

    fn subject(&self) -> Subject<'_> {
        Subject::member(self.member_id)
    }
}

simple_plans! {
    ConfChange: Propose, |_| Need::Root;
    MemberRemoveRequest: Propose, |_| Need::Root, |it| Subject::member(it.id);
    MemberUpdateRequest: Propose, |_| Need::Root, |it| Subject::member(it.id);
    MemberPromoteRequest: AskLeader, |_| Need::Root, |it| Subject::member(it.id);
    DefragmentRequest: Here, |_| Need::Root;
    HashRequest: Here, |_| Need::Root;
    HashKvRequest: Here, |_| Need::Root;
    MoveLeaderRequest: Here, |_| Need::Root, |it| Subject::member(it.target_id);
    DowngradeRequest: ConfirmedView, |_| Need::Root;
    StatusRequest: Here [Status] + is_for_learners + accepts_proxy_certificate, |_| Need::User;
    SnapshotRequest: Here + is_for_learners, |_| Need::Root;
    HealthCheckRequest: Here [Exempt] + is_for_learners + ignores_credentials, |_| Need::Nothing;
    HealthListRequest: Here [Exempt] + is_for_learners + ignores_credentials, |_| Need::Nothing;
}
