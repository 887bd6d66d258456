//! The Cluster service: lists and changes members. As in etcd, its headers have revision 0.

use base::MemberId;
use bytes::Bytes;
use grpc::{EncodedResponse, Status};
use proto::Rejected;
use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};

use super::Admitted;
use super::call::Call;
use crate::requests::api::Api;
use crate::requests::cluster::members;
use crate::state::members::show_member;

fn show_all(members: Vec<store::Member>) -> Vec<Member> {
    members.into_iter().map(show_member).collect()
}

pub(super) fn list(api: &Api, _: &MemberListRequest) -> Result<MemberListResponse, Rejected> {
    let header = Some(ResponseHeader { revision: 0, ..api.header() });
    Ok(MemberListResponse { header, members: show_all(api.store.members()) })
}

pub(super) async fn add(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    let (permit, request) = call.open::<MemberAddRequest>(message).await?;
    let (member, members) = members::add(permit, &request.peer_ur_ls, request.is_learner).await?;
    let header = Some(permit.pipeline.header());
    if let Some(record) = call.operation.record() {
        record.about_member = member.id.get();
    }
    let (member, members) = (Some(show_member(member)), show_all(members));
    Ok(EncodedResponse::of(&MemberAddResponse { header, member, members }))
}

pub(super) async fn remove(
    (permit, request): Admitted<'_, MemberRemoveRequest>,
) -> Result<EncodedResponse, Status> {
    let members = show_all(members::remove(permit, MemberId(request.id)).await?);
    let header = Some(permit.pipeline.header());
    Ok(EncodedResponse::of(&MemberRemoveResponse { header, members }))
}

pub(super) async fn update(
    (permit, request): Admitted<'_, MemberUpdateRequest>,
) -> Result<EncodedResponse, Status> {
    let members = members::update(permit, MemberId(request.id), request.peer_ur_ls).await?;
    let members = show_all(members);
    let header = Some(permit.pipeline.header());
    Ok(EncodedResponse::of(&MemberUpdateResponse { header, members }))
}

pub(super) async fn promote(
    (permit, request): Admitted<'_, MemberPromoteRequest>,
) -> Result<EncodedResponse, Status> {
    let members = show_all(members::promote(permit, MemberId(request.id)).await?);
    let header = Some(permit.pipeline.header());
    Ok(EncodedResponse::of(&MemberPromoteResponse { header, members }))
}
