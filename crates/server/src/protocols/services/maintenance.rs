//! The Maintenance service.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{MemberId, Revision};
use grpc::{EncodedResponse, Status};
use node::requests::when_full::is_nearly_full;
use node::requests::{Rejected, versions};
use proto::etcdserverpb::downgrade_request::DowngradeAction;
use proto::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, DowngradeRequest, DowngradeResponse, HashKvRequest,
    HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse,
};

use super::Admitted;
use crate::features::corruption;
use crate::requests::api::Api;
use crate::requests::cluster::downgrade;
use crate::state::newest_view::with_newest_view;

/// How long a defragmentation keeps its caller waiting for a reader, such as a snapshot download.
const READER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The pause between two attempts while a reader pins old pages.
const READER_POLL: Duration = Duration::from_millis(10);

/// Shrinks the database file by a small step with each commit, so that no request is blocked.
/// Defragmentation continues even if the caller disconnects.
pub(super) async fn defragment(
    (permit, request): Admitted<'_, DefragmentRequest>,
) -> Result<EncodedResponse, Status> {
    permit.act(&request, shrink_in_task).await
}

async fn shrink_in_task(api: &Arc<Api>) -> Result<EncodedResponse, Status> {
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
    let database = api.member.commit_now().await?;
    if is_nearly_full(&api.store) {
        // The quota also counts the gaps in pages, which is worth rewriting them now.
        database.ask_to_pack();
    } else {
        database.ask_to_shrink();
    }
    drop(database);
    let mut progressed = Instant::now();
    loop {
        let database = api.member.commit_now().await?;
        let (is_shrinking, waits) = (database.is_shrinking(), database.shrink_waits_for_reader());
        drop(database);
        if !is_shrinking {
            break;
        } else if !waits {
            progressed = Instant::now();
        } else if progressed.elapsed() < READER_WAIT_MAX {
            tokio::time::sleep(READER_POLL).await;
        } else {
            line("the defragmentation will continue when a long read has finished").emit();
            return Ok(());
        }
    }
    line("finished defragment").emit();
    Ok(())
}

pub(super) async fn hash(
    (permit, request): Admitted<'_, HashRequest>,
) -> Result<EncodedResponse, Status> {
    permit.read(&request, hash_database).await
}

async fn hash_database(api: &Arc<Api>) -> Result<EncodedResponse, Status> {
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
    let header = Some(api.member.header(revision));
    Ok(EncodedResponse::of(&HashResponse { header, hash }))
}

pub(super) async fn hash_kv(
    (permit, request): Admitted<'_, HashKvRequest>,
) -> Result<EncodedResponse, Status> {
    permit.read(&request, |api| hash_keys(api, Revision(request.revision))).await
}

async fn hash_keys(api: &Arc<Api>, at: Revision) -> Result<EncodedResponse, Status> {
    let (hash, revision) = corruption::hash(&api.core, at).await?;
    Ok(EncodedResponse::of(&HashKvResponse {
        header: Some(api.member.header(revision)),
        hash: hash.hash,
        compact_revision: hash.compact_revision.get(),
        hash_revision: hash.hash_revision.get(),
    }))
}

pub(super) async fn move_leader(
    (permit, request): Admitted<'_, MoveLeaderRequest>,
) -> Result<EncodedResponse, Status> {
    permit.act(&request, |api| transfer(api, MemberId(request.target_id))).await
}

async fn transfer(api: &Arc<Api>, target: MemberId) -> Result<EncodedResponse, Status> {
    if !api.member.is_leader() {
        return Err(Rejected::NotLeader.into());
    }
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
    (permit, request): Admitted<'_, DowngradeRequest>,
) -> Result<EncodedResponse, Status> {
    // As in etcd, a malformed request fails without a quorum too.
    let action = DowngradeAction::try_from(request.action).map_err(|_| Rejected::UnknownMethod)?;
    if action != DowngradeAction::Cancel {
        versions::parse_target(&request.version)?;
    }
    let change = permit.act(&request, |api| async {
        match action {
            DowngradeAction::Validate => drop(downgrade::validate(api, &request.version)?),
            DowngradeAction::Enable => downgrade::enable(api, &request.version).await?,
            DowngradeAction::Cancel => downgrade::cancel(api).await,
        }
        let version = downgrade::response_version(api)?;
        Ok(EncodedResponse::of(&DowngradeResponse { header: Some(api.header()), version }))
    });
    change.await
}
