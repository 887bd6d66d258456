//! Serves `Overview`.

use grpc::{EncodedResponse, Status};
use proto::quorate::v1::{OverviewRequest, OverviewResponse};

use super::Admitted;
use crate::overview;

pub(super) async fn overview(
    (permit, _): Admitted<'_, OverviewRequest>,
) -> Result<EncodedResponse, Status> {
    let OverviewResponse { members, diagnosis, .. } = overview::members(permit).await?;
    Ok(EncodedResponse::of(&OverviewResponse {
        header: Some(permit.header()),
        members,
        diagnosis,
        alarms: permit.store.alarms(),
        is_auth_enabled: permit.store.auth().is_enabled(),
        user: permit.user_name().to_owned(),
    }))
}
