//! The status of this member.

use base::MemberId;
use base::etcd::VERSION;
use node::requests::Rejected;
use proto::etcdserverpb::{AlarmMember, AlarmType, DowngradeInfo, StatusResponse};

use crate::state::core::Core;

pub(crate) fn own_status(core: &Core) -> StatusResponse {
    let status = core.member.status();
    let downgrade = core.store.downgrade();
    let mut errors = Vec::new();
    if status.leader == MemberId::NONE {
        errors.push(Rejected::NoLeader.to_string());
    }
    errors.extend(core.store.alarms().iter().map(alarm_text));
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let quota = match core.options.live.quota_backend_bytes() {
        0 => core.store.quota().map_or(0, signed),
        given => given,
    };
    StatusResponse {
        header: Some(core.header()),
        version: VERSION.to_owned(),
        db_size: signed(core.store.db_size()),
        leader: status.leader.get(),
        raft_index: status.committed.get(),
        raft_term: status.term.get(),
        raft_applied_index: status.applied.get(),
        errors,
        db_size_in_use: signed(core.store.db_size_in_use()),
        is_learner: status.is_learner,
        storage_version: core.store.storage_version().unwrap_or_default(),
        db_size_quota: quota,
        downgrade_info: Some(DowngradeInfo {
            enabled: downgrade.enabled,
            target_version: downgrade.target_version,
        }),
    }
}

/// Formats an alarm in the protobuf text format, as Go prints it.
fn alarm_text(alarm: &AlarmMember) -> String {
    let kind = AlarmType::try_from(alarm.alarm).unwrap_or_default();
    match (alarm.member_id, kind) {
        (0, AlarmType::None) => String::new(),
        (0, kind) => format!("alarm:{}", kind.as_str_name()),
        (id, AlarmType::None) => format!("memberID:{id}"),
        (id, kind) => format!("memberID:{id} alarm:{}", kind.as_str_name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_have_gos_text() {
        let text = |member_id, alarm: AlarmType| {
            alarm_text(&AlarmMember { member_id, alarm: alarm as i32 })
        };
        assert_eq!(text(5, AlarmType::Nospace), "memberID:5 alarm:NOSPACE");
        assert_eq!(text(0, AlarmType::Corrupt), "alarm:CORRUPT");
    }
}
