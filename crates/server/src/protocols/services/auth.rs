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
use crate::access::auth::Caller;
use crate::requests::api::Api;
use crate::requests::pipeline::{Authority, Permit, Verdict};

/// A login request is authorized by its own password.
impl Authority for AuthenticateRequest {
    fn authorize<'a>(&'a self, api: &'a Api, caller: &'a Caller) -> BoxFuture<'a, Verdict> {
        let checked = api.auth.check_login(api, self, *caller.address());
        Box::pin(async { (<_>::default(), checked.await.map(|()| None)) })
    }
}

/// Serves a unary call of the Auth service.
pub(super) async fn unary(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    match call.method() {
        Method::AuthEnable => {
            let (permit, request) = call.open::<AuthEnableRequest>(message).await?;
            permit.act(&request, |api| api.auth.check_enable(api)).await?;
            Ok(EncodedResponse::of(&permit.write(request).await?))
        }
        Method::AuthDisable => call.write::<AuthDisableRequest>(message).await,
        Method::Authenticate => {
            let request: AuthenticateRequest = call.decode(&message)?;
            let permit = call.operation.admit_by(Some(&request), &request, &message).await?;
            let log_in = permit.act(&request, |api| async {
                let client = *permit.caller.address();
                let mut response = api.auth.log_in(api, request.clone(), client).await?;
                api.fill(&mut response.header);
                Ok(EncodedResponse::of(&response))
            });
            log_in.await
        }
        Method::UserAdd => {
            let (permit, mut request) = call.open::<AuthUserAddRequest>(message).await?;
            permit.pipeline.authenticator().hash_new(&mut request).await?;
            Ok(EncodedResponse::of(&permit.write(request).await?))
        }
        Method::UserChangePassword => {
            let (permit, mut request) = call.open::<AuthUserChangePasswordRequest>(message).await?;
            permit.pipeline.authenticator().hash_changed(&mut request).await?;
            Ok(EncodedResponse::of(&permit.write(request).await?))
        }
        Method::UserDelete => call.write::<AuthUserDeleteRequest>(message).await,
        Method::UserGrantRole => call.write::<AuthUserGrantRoleRequest>(message).await,
        Method::UserRevokeRole => call.write::<AuthUserRevokeRoleRequest>(message).await,
        Method::RoleAdd => call.write::<AuthRoleAddRequest>(message).await,
        Method::RoleDelete => call.write::<AuthRoleDeleteRequest>(message).await,
        Method::RoleGrantPermission => {
            let (permit, request) = call.open::<AuthRoleGrantPermissionRequest>(message).await?;
            grant(permit, request).await
        }
        Method::RoleRevokePermission => {
            call.write::<AuthRoleRevokePermissionRequest>(message).await
        }
        Method::AuthStatus => call.view(message, status).await,
        Method::UserGet => call.view(message, user).await,
        Method::UserList => call.view(message, users).await,
        Method::RoleGet => call.view(message, role).await,
        Method::RoleList => call.view(message, roles).await,
        other => Err(super::unimplemented(other)),
    }
}

/// Grants a permission. It is first revoked if old rights could remain on some member.
async fn grant(
    permit: &Permit,
    request: AuthRoleGrantPermissionRequest,
) -> Result<EncodedResponse, Status> {
    let revocation = permit.act(&request, |api| {
        std::future::ready(Ok::<_, Rejected>(api.store.auth().revocation_before(&request)))
    });
    let Some(revocation) = revocation.await? else {
        return Ok(EncodedResponse::of(&permit.write(request).await?));
    };
    // A task of its own, so that a client that disconnects does not leave the permission revoked.
    let permit = permit.clone();
    let both = tokio::spawn(async move {
        match permit.write(revocation).await {
            // The permission is not granted if a concurrent request has just revoked it.
            Err(status) if status != Rejected::PermissionNotGranted.into() => Err(status),
            _ => permit.write(request).await,
        }
    });
    Ok(EncodedResponse::of(&both.await.map_err(|_| Rejected::Stopped)??))
}

fn status(api: &Api, _: &AuthStatusRequest) -> Result<AuthStatusResponse, Rejected> {
    let (enabled, auth_revision) = api.store.auth().read(|it| (it.is_enabled(), it.revision()));
    Ok(AuthStatusResponse { header: Some(api.header()), enabled, auth_revision })
}

fn user(api: &Api, request: &AuthUserGetRequest) -> Result<AuthUserGetResponse, Rejected> {
    let roles = api.store.auth().read(|auth| auth.roles_of(&request.name))?;
    Ok(AuthUserGetResponse { header: Some(api.header()), roles })
}

fn users(api: &Api, _: &AuthUserListRequest) -> Result<AuthUserListResponse, Rejected> {
    let users = api.store.auth().read(store::auth::Auth::users);
    Ok(AuthUserListResponse { header: Some(api.header()), users })
}

fn role(api: &Api, request: &AuthRoleGetRequest) -> Result<AuthRoleGetResponse, Rejected> {
    let perm = api.store.auth().read(|auth| auth.permissions_of(&request.role))?;
    Ok(AuthRoleGetResponse { header: Some(api.header()), perm })
}

fn roles(api: &Api, _: &AuthRoleListRequest) -> Result<AuthRoleListResponse, Rejected> {
    let roles = api.store.auth().read(store::auth::Auth::roles);
    Ok(AuthRoleListResponse { header: Some(api.header()), roles })
}
