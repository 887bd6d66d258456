//! The active alarms, by member and type.
//!
//! *Contract.* `server/etcdserver/api/v3alarm/alarms.go` of etcd v3.7.

use std::collections::{BTreeMap, BTreeSet};

use base::{MemberId, Revision};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{AlarmMember, AlarmType};

use crate::backend::{Memtable, Tables};
use crate::error::Damage;
use crate::schema;

/// The active alarms. Alarm types are plain numbers, because etcd also stores unknown types.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    raised: BTreeSet<(MemberId, i32)>,
    /// The members whose `NOSPACE` alarm their quota has raised, with the revision at that time.
    by_quota: BTreeMap<u64, i64>,
}

fn message((member, alarm): (MemberId, i32)) -> AlarmMember {
    AlarmMember { member_id: member.0, alarm }
}

impl Alarms {
    /// Loads the alarms from the `alarm` bucket.
    pub(crate) fn load(tables: &Tables) -> Result<Self, Damage> {
        let mut raised = BTreeSet::new();
        for (key, _) in tables.bucket_rows(schema::ALARM)? {
            let alarm: AlarmMember = proto::decode(key.clone())
                .map_err(|error| Damage::row(schema::ALARM, &key, error.to_string()))?;
            raised.insert((MemberId(alarm.member_id), alarm.alarm));
        }
        let row = tables.get(schema::META, schema::QUOTA_ALARMS)?;
        let by_quota = row.and_then(|row| serde_json::from_slice(&row).ok()).unwrap_or_default();
        Ok(Self { raised, by_quota })
    }

    /// The revision at which the quota of `member` has raised its alarm, if that is active. etcd
    /// may have cleared the alarm and left the row.
    pub(crate) fn raised_by_quota(&self, member: MemberId) -> Option<Revision> {
        let at = self.by_quota.get(&member.0).filter(|_| self.has(member, AlarmType::Nospace));
        at.copied().map(Revision)
    }

    /// Notes that the `NOSPACE` alarm of `member` has changed. `at` is set if its quota raised it.
    pub(crate) fn attribute(&mut self, member: MemberId, at: Option<Revision>, table: &Memtable) {
        let before = match at {
            Some(at) => self.by_quota.insert(member.0, at.0),
            None => self.by_quota.remove(&member.0),
        };
        if before.is_none() && at.is_none() {
            return;
        }
        let name = schema::name(schema::QUOTA_ALARMS);
        match serde_json::to_vec(&self.by_quota).ok().filter(|_| !self.by_quota.is_empty()) {
            Some(row) => table.put(schema::META, name, row.into()),
            None => table.delete(schema::META, name),
        }
    }

    /// Whether any member has raised `alarm`.
    pub fn is_raised(&self, alarm: AlarmType) -> bool {
        self.raised.iter().any(|&(_, raised)| raised == alarm as i32)
    }

    /// Whether `member` has raised `alarm`.
    pub(crate) fn has(&self, member: MemberId, alarm: AlarmType) -> bool {
        self.raised.contains(&(member, alarm as i32))
    }

    /// Lists the alarms of one type, or all alarms if `alarm` is `NONE` (0).
    pub fn list(&self, alarm: i32) -> Vec<AlarmMember> {
        let all = alarm == AlarmType::None as i32;
        self.raised.iter().filter(|raised| all || raised.1 == alarm).map(|&a| message(a)).collect()
    }

    /// Raises an alarm; the response is the same if it was active already.
    pub(crate) fn activate(
        &mut self,
        member: MemberId,
        alarm: i32,
        table: &Memtable,
    ) -> AlarmMember {
        let raised = message((member, alarm));
        if self.raised.insert((member, alarm)) {
            table.put(schema::ALARM, Bytes::from(raised.encode_to_vec()), Bytes::new());
        }
        raised
    }

    /// Clears an alarm, if it is raised.
    pub(crate) fn deactivate(
        &mut self,
        member: MemberId,
        alarm: i32,
        table: &Memtable,
    ) -> Option<AlarmMember> {
        let cleared = message((member, alarm));
        self.raised.remove(&(member, alarm)).then(|| {
            table.delete(schema::ALARM, Bytes::from(cleared.encode_to_vec()));
            cleared
        })
    }
}
