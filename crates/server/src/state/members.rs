//! The member list in the forms that requests need.

use discovery::peers::Address;
use member::Member;
use proto::etcdserverpb;

/// The IDs and peer URLs of all other members.
pub(crate) fn other_members(member: &Member) -> Vec<Address> {
    let others = member.store().members().into_iter().filter(|other| other.id != member.id());
    others.map(|other| (other.id, other.peer_urls)).collect()
}

/// The IDs and peer URLs of all other voters.
pub(crate) fn other_voters(member: &Member) -> Vec<Address> {
    let mut others = other_members(member);
    others.retain(|(id, _)| member.store().member(*id).is_some_and(|it| !it.is_learner));
    others
}

/// A member as clients see it.
pub(crate) fn show_member(member: store::Member) -> etcdserverpb::Member {
    etcdserverpb::Member {
        id: member.id.get(),
        name: member.name,
        peer_ur_ls: member.peer_urls,
        client_ur_ls: member.client_urls,
        is_learner: member.is_learner,
    }
}
