//! The Maintenance service.

use std::sync::Arc;
use std::time::Instant;

use base::{MemberId, Revision};
use grpc::{EncodedResponse, Status};
use node::requests::Rejected;
use proto::etcdserverpb::downgrade_request::DowngradeAction;
use proto::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, DowngradeRequest, DowngradeResponse, HashKvRequest,
    HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse,
    StatusRequest,
};

use super::Admitted;
use crate::api::Api;
use crate::cluster::downgrade;
use crate::corruption;
use crate::newest_view::with_newest_view;
use crate::status::own_status;

pub(super) fn status((api, _): Admitted<'_, StatusRequest>) -> EncodedResponse {
    EncodedResponse::of(&own_status(api))
}

/// Shrinks the database file by a small step with each commit, so that no request is blocked.
/// Defragmentation continues even if the caller disconnects.
pub(super) async fn defragment(
    (api, _): Admitted<'_, DefragmentRequest>,
) -> Result<EncodedResponse, Status> {
    let api = Arc::clone(api);
    let work = tokio::spawn(async move { api.metrics.defragment(shrink(&api)).await });
    work.await.unwrap_or(Err(Rejected::Stopped))?;
    Ok(EncodedResponse::of(&DefragmentResponse { header: None }))
}

async fn shrink(api: &Api) -> Result<(), Rejected> {
    let line = |msg: &str| {
        logging::info(msg)
            .field("current-db-size-bytes", &api.store.db_size())
            .field("current-db-size-in-use-bytes", &api.store.db_size_in_use())
    };
    line("starting defragment").emit();
    api.member.commit_now().await?.ask_to_shrink();
    // This loop terminates, because each commit makes progress.
    while api.member.commit_now().await?.is_shrinking() {}
    line("finished defragment").emit();
    Ok(())
}

pub(super) async fn hash(
    (api, request): Admitted<'_, HashRequest>,
) -> Result<EncodedResponse, Status> {
    api.member.commit_now().await?;
    let reading = Arc::clone(api);
    let (hash, revision) = api
        .hashes
        .run(move || {
            let began = Instant::now();
            let hashed =
                with_newest_view(&reading, |view| view.hash().map(|hash| (hash, view.revision())));
            reading.metrics.hash_seconds.observe(began.elapsed());
            hashed
        })
        .await??;
    api.recheck(&request).await?;
    let header = Some(api.member.header(revision));
    Ok(EncodedResponse::of(&HashResponse { header, hash }))
}

pub(super) async fn hash_kv(
    (api, request): Admitted<'_, HashKvRequest>,
) -> Result<EncodedResponse, Status> {
    let (hash, revision) = corruption::hash(&api.core, Revision(request.revision)).await?;
    api.recheck(&request).await?;
    Ok(EncodedResponse::of(&HashKvResponse {
        header: Some(api.member.header(revision)),
        hash: hash.hash,
        compact_revision: hash.compact_revision.get(),
        hash_revision: hash.hash_revision.get(),
    }))
}

pub(super) async fn move_leader(
    (api, request): Admitted<'_, MoveLeaderRequest>,
) -> Result<EncodedResponse, Status> {
    if !api.member.is_leader() {
        return Err(Rejected::NotLeader.into());
    }
    let target = MemberId(request.target_id);
    if api.store.member(target).is_none_or(|member| member.is_learner) {
        return Err(Rejected::BadLeaderTransferee.into());
    }
    let (own, began) = (api.member.id(), Instant::now());
    let line = |msg: &str| {
        logging::info(msg)
            .text("local-member-id", &own)
            .text("current-leader-member-id", &own)
            .text("transferee-member-id", &target)
    };
    line("leadership transfer starting").emit();
    api.member.transfer_leader(target).await?;
    line("leadership transfer finished").duration("took", began.elapsed()).emit();
    Ok(EncodedResponse::of(&MoveLeaderResponse { header: None }))
}

pub(super) async fn downgrade(
    (api, request): Admitted<'_, DowngradeRequest>,
) -> Result<EncodedResponse, Status> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => drop(downgrade::validate(api, &request.version)?),
        Ok(DowngradeAction::Enable) => downgrade::enable(api, &request.version).await?,
        Ok(DowngradeAction::Cancel) => downgrade::cancel(api).await,
        Err(_) => return Err(Rejected::UnknownMethod.into()),
    }
    let version = downgrade::response_version(api)?;
    Ok(EncodedResponse::of(&DowngradeResponse { header: Some(api.header()), version }))
}
