//! Diagnoses the overviews that a console polls.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::etcdserverpb::{AlarmMember, AlarmType};
use proto::quorate::v1::{MemberState, OverviewResponse};

use crate::{Inspection, Observed, Summary, diagnose};

/// The least age of the readings with which the latest ones are compared. A healthy member applies
/// an entry within this time, which is etcdctl's default timeout.
const AGE_MIN: Duration = Duration::from_secs(5);
const AGE_MAX: Duration = Duration::from_secs(30);
/// The least time between two kept rounds. With [`AGE_MAX`], it bounds their number.
const INTERVAL: Duration = Duration::from_secs(1);

/// Remembers recent metrics, because some rules need two readings.
#[derive(Default)]
pub struct Observer {
    /// The time and the members' metrics, oldest first.
    rounds: VecDeque<(Duration, BTreeMap<u64, String>)>,
}

impl Observer {
    /// Adds the diagnosis, the alarms and the members' conditions to an overview. `now` is the
    /// time since the Unix epoch at which the members were asked.
    pub fn complete(&mut self, overview: &mut OverviewResponse, now: Duration) {
        self.rounds.retain(|(time, _)| time.abs_diff(now) <= AGE_MAX);
        let earlier = self.rounds.iter().rfind(|(time, _)| *time + AGE_MIN <= now);
        let earlier = earlier.map(|(_, pages)| pages);
        let asked = overview.header.unwrap_or_default().member_id;
        let members = overview.members.iter().map(|it| observed(it, asked, earlier)).collect();
        let summary = Summary::of(members, Inspection::default(), now);
        if self.rounds.back().is_none_or(|(time, _)| *time + INTERVAL <= now) {
            let pages = summary.members.iter().map(|it| (it.id(), it.metrics().0.to_owned()));
            self.rounds.push_back((now, pages.collect()));
        }
        for state in &mut overview.members {
            let is_same = |it: &&Observed| it.member == state.member;
            let Some(member) = summary.members.iter().find(is_same) else { continue };
            state.condition = summary.condition(member).name().into();
            state.role = summary.role(member).into();
            state.lag = summary.lag(member).unwrap_or(0).cast_signed();
            state.quota_used = member.quota_used();
            if let (Some(status), Some(quota)) = (&mut state.status, member.quota()) {
                status.db_size_quota = quota;
            }
        }
        if overview.alarms.is_empty() {
            overview.alarms.extend(summary.alarms.iter().filter_map(|(id, name)| {
                Some(AlarmMember { member_id: *id, alarm: AlarmType::from_str_name(name)? as i32 })
            }));
        }
        overview.diagnosis = Some(diagnose(&summary));
    }
}

/// `asked` is the ID of the member that has made the overview.
fn observed(state: &MemberState, asked: u64, earlier: Option<&BTreeMap<u64, String>>) -> Observed {
    let id = state.member.as_ref().map_or(0, |it| it.id);
    Observed {
        state: state.clone(),
        endpoint: state.readings.as_ref().map(|it| it.endpoint.clone()).filter(|it| !it.is_empty()),
        earlier: earlier.and_then(|pages| pages.get(&id)).cloned().unwrap_or_default(),
        new_connections: state.new_connection.iter().map(|it| (asked, it.clone())).collect(),
        ..Observed::default()
    }
}
