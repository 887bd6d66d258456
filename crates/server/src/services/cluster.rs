//! The service Cluster: members.

use base::MemberId;
use grpc::{EncodedResponse, Status};
use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};

use crate::api::Api;
use crate::auth::Caller;
use crate::cluster::members::{self, Admin};

/// etcd sends no revision here.
fn header(api: &Api) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision: 0, ..api.header() })
}

fn show(member: store::Member) -> Member {
    Member {
        id: member.id.get(),
        name: member.name,
        peer_ur_ls: member.peer_urls,
        client_ur_ls: member.client_urls,
        is_learner: member.is_learner,
    }
}

fn show_all(members: Vec<store::Member>) -> Vec<Member> {
    members.into_iter().map(show).collect()
}

pub(super) fn list(api: &Api, _: &MemberListRequest) -> EncodedResponse {
    let members = show_all(api.store.members());
    EncodedResponse::of(&MemberListResponse { header: header(api), members })
}

pub(super) async fn add(
    api: &Api,
    caller: &Caller,
    request: MemberAddRequest,
) -> Result<EncodedResponse, Status> {
    let admin = Admin::authorize(api, caller).await?;
    let (member, members) = members::add(&admin, &request.peer_ur_ls, request.is_learner).await?;
    Ok(EncodedResponse::of(&MemberAddResponse {
        header: header(api),
        member: Some(show(member)),
        members: show_all(members),
    }))
}

pub(super) async fn remove(
    api: &Api,
    caller: &Caller,
    request: MemberRemoveRequest,
) -> Result<EncodedResponse, Status> {
    let admin = Admin::authorize(api, caller).await?;
    let members = show_all(members::remove(&admin, MemberId(request.id)).await?);
    Ok(EncodedResponse::of(&MemberRemoveResponse { header: header(api), members }))
}

pub(super) async fn update(
    api: &Api,
    caller: &Caller,
    request: MemberUpdateRequest,
) -> Result<EncodedResponse, Status> {
    let admin = Admin::authorize(api, caller).await?;
    let members = members::update(&admin, MemberId(request.id), request.peer_ur_ls).await?;
    let members = show_all(members);
    Ok(EncodedResponse::of(&MemberUpdateResponse { header: header(api), members }))
}

pub(super) async fn promote(
    api: &Api,
    caller: &Caller,
    request: MemberPromoteRequest,
) -> Result<EncodedResponse, Status> {
    let admin = Admin::authorize(api, caller).await?;
    let members = show_all(members::promote(&admin, MemberId(request.id)).await?);
    Ok(EncodedResponse::of(&MemberPromoteResponse { header: header(api), members }))
}
