//! Serves `Overview`.

use grpc::{EncodedResponse, Status};
use proto::quorate::v1::{OverviewRequest, OverviewResponse};

use super::Admitted;
use crate::requests::overview;

pub(super) async fn overview(
    (permit, request): Admitted<'_, OverviewRequest>,
) -> Result<EncodedResponse, Status> {
    let read = permit.read(&request, |api| async {
        let OverviewResponse { members, diagnosis, .. } = match permit.caller.origin().is_local() {
            true => overview::alone(api).await,
            false => {
                let is_root = permit.readable(&request).await.is_ok_and(|it| it.is_all());
                overview::members(api, is_root).await?
            }
        };
        Ok(EncodedResponse::of(&OverviewResponse {
            header: Some(api.header()),
            members,
            diagnosis,
            alarms: api.store.alarms(),
            is_auth_enabled: api.store.auth().is_enabled(),
            user: permit.user_name().to_owned(),
        }))
    });
    read.await
}
