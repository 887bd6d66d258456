//! The Auth service: manages users and roles, and enables or disables authentication.

use bytes::Bytes;
use grpc::method::Method;
use grpc::{EncodedResponse, Status};
use peer::BoxFuture;
use proto::Rejected;
use proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleListResponse, AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthStatusResponse,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, AuthenticateRequest,
};

use super::call::Call;
use crate::api::Api;
use crate::auth::Caller;
use crate::pipeline::{Authority, Verdict};

/// A login request is authorized by its own password.
impl Authority for AuthenticateRequest {
    fn authorize<'a>(&'a self, api: &'a Api, _: &'a Caller) -> BoxFuture<'a, Verdict> {
        Box::pin(async {
            Verdict { user: Default::default(), result: api.auth.check_login(api, self).await }
        })
    }
}

/// Serves a unary call of the Auth service.
pub(super) async fn unary(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    match call.method() {
        Method::AuthEnable => {
            let (permit, request) = call.open::<AuthEnableRequest>(message).await?;
            permit.auth.check_enable(permit)?;
            Ok(EncodedResponse::of(&permit.write(request).await?))
        }
        Method::AuthDisable => call.write::<AuthDisableRequest>(message).await,
        Method::Authenticate => {
            let request: AuthenticateRequest = call.decode(&message)?;
            let permit = call.operation.admit_by(Some(&request), &request, &message).await?;
            let mut response = permit.auth.log_in(permit, request).await?;
            permit.fill(&mut response.header);
            Ok(EncodedResponse::of(&response))
        }
        Method::UserAdd => {
            let (permit, mut request) = call.open::<AuthUserAddRequest>(message).await?;
            permit.auth.hash_new(&mut request).await?;
            Ok(EncodedResponse::of(&permit.write(request).await?))
        }
        Method::UserChangePassword => {
            let (permit, mut request) = call.open::<AuthUserChangePasswordRequest>(message).await?;
            permit.auth.hash_changed(&mut request).await?;
            Ok(EncodedResponse::of(&permit.write(request).await?))
        }
        Method::UserDelete => call.write::<AuthUserDeleteRequest>(message).await,
        Method::UserGrantRole => call.write::<AuthUserGrantRoleRequest>(message).await,
        Method::UserRevokeRole => call.write::<AuthUserRevokeRoleRequest>(message).await,
        Method::RoleAdd => call.write::<AuthRoleAddRequest>(message).await,
        Method::RoleDelete => call.write::<AuthRoleDeleteRequest>(message).await,
        Method::RoleGrantPermission => call.write::<AuthRoleGrantPermissionRequest>(message).await,
        Method::RoleRevokePermission => {
            call.write::<AuthRoleRevokePermissionRequest>(message).await
        }
        _ => read(call, message).await,
    }
}

/// Serves the read-only calls of the Auth service.
async fn read(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    Ok(match call.method() {
        Method::AuthStatus => {
            let (permit, AuthStatusRequest {}) = call.ready(message).await?;
            let (enabled, auth_revision) =
                permit.store.auth().read(|auth| (auth.is_enabled(), auth.revision()));
            EncodedResponse::of(&AuthStatusResponse {
                header: Some(permit.header()),
                enabled,
                auth_revision,
            })
        }
        Method::UserGet => {
            let (permit, AuthUserGetRequest { name }) = call.ready(message).await?;
            let roles =
                permit.store.auth().read(|auth| auth.roles_of(&name)).map_err(Rejected::from)?;
            EncodedResponse::of(&AuthUserGetResponse { header: Some(permit.header()), roles })
        }
        Method::UserList => {
            let (permit, AuthUserListRequest {}) = call.ready(message).await?;
            let users = permit.store.auth().read(store::auth::Auth::users);
            EncodedResponse::of(&AuthUserListResponse { header: Some(permit.header()), users })
        }
        Method::RoleGet => {
            let (permit, AuthRoleGetRequest { role }) = call.ready(message).await?;
            let perm = permit
                .store
                .auth()
                .read(|auth| auth.permissions_of(&role))
                .map_err(Rejected::from)?;
            EncodedResponse::of(&AuthRoleGetResponse { header: Some(permit.header()), perm })
        }
        Method::RoleList => {
            let (permit, AuthRoleListRequest {}) = call.ready(message).await?;
            let roles = permit.store.auth().read(store::auth::Auth::roles);
            EncodedResponse::of(&AuthRoleListResponse { header: Some(permit.header()), roles })
        }
        other => return Err(super::unimplemented(other)),
    })
}
