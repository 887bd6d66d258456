//! Tests that the store knows who has raised a `NOSPACE` alarm.

use base::{MemberId, Revision};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest, RequestHeader};
use store::StoreOptions;
use store::schema::QUOTA_AUTHOR;

use crate::member::Member;

const FULL: MemberId = MemberId(7);

fn apply(member: &mut Member, action: AlarmAction, author: &str) -> Option<Revision> {
    let (action, alarm) = (action as i32, AlarmType::Nospace as i32);
    member.apply(InternalRaftRequest {
        header: Some(RequestHeader { id: 1, username: author.to_owned(), auth_revision: 0 }),
        alarm: Some(AlarmRequest { action, member_id: FULL.get(), alarm }),
        ..InternalRaftRequest::default()
    });
    member.shared().quota_alarm(FULL)
}

#[test]
fn the_author_of_an_alarm_survives_a_crash_and_a_snapshot() {
    let [mut member, mut lagging] = [(); 2].map(|()| Member::new(StoreOptions::default()));
    assert_eq!(apply(&mut member, AlarmAction::Activate, QUOTA_AUTHOR), Some(Revision(1)));
    member.flush();
    member.crash();
    lagging.replace(&member).unwrap();
    for store in [member.shared(), lagging.shared()] {
        assert_eq!(store.quota_alarm(FULL), Some(Revision(1)));
    }
    // It reads the other member's file, which must be opened again below.
    drop(lagging);

    assert_eq!(apply(&mut member, AlarmAction::Deactivate, "root"), None);
    assert_eq!(apply(&mut member, AlarmAction::Activate, "root"), None);
    assert_eq!(apply(&mut member, AlarmAction::Activate, QUOTA_AUTHOR), None);
    member.flush();
    member.crash();
    assert_eq!(member.shared().quota_alarm(FULL), None);
}
