//! Requests that go into the log, and their responses.

use proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AuthDisableRequest, AuthDisableResponse, AuthEnableRequest,
    AuthEnableResponse, AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest,
    AuthRoleDeleteResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthUserAddRequest,
    AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
    AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse,
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    InternalRaftRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, PutRequest, PutResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use store::Response;
use store::auth::AuthAnswer;

use super::Request;

/// A request that goes into the log.
pub trait Entry: Request + Clone + Send + 'static {
    /// The response type of the request.
    type Response;

    /// Wraps the request in the message that is stored in the log.
    fn into_entry(self) -> InternalRaftRequest;

    /// Extracts the response from the result of applying the entry; `None` if its type differs.
    fn answer(response: Response) -> Option<Self::Response>;

    /// The header of the response.
    fn header(answer: &mut Self::Response) -> &mut Option<ResponseHeader>;
}

macro_rules! entries {
    ($($request:ident $field:ident $answer:ident: $pattern:pat => $value:expr;)*) => {
        $(impl Entry for $request {
            type Response = $answer;

            fn into_entry(self) -> InternalRaftRequest {
                InternalRaftRequest { $field: Some(self), ..InternalRaftRequest::default() }
            }

            fn answer(response: Response) -> Option<$answer> {
                match response {
                    $pattern => Some($value),
                    _ => None,
                }
            }

            fn header(answer: &mut $answer) -> &mut Option<ResponseHeader> {
                &mut answer.header
            }
        })*
    };
}

entries! {
    PutRequest put PutResponse: Response::Put(answer) => answer;
    DeleteRangeRequest delete_range DeleteRangeResponse: Response::DeleteRange(answer) => answer;
    TxnRequest txn TxnResponse: Response::Txn(answer) => answer;
    CompactionRequest compaction CompactionResponse: Response::Compaction(answer) => answer;
    LeaseGrantRequest lease_grant LeaseGrantResponse: Response::LeaseGrant(answer) => answer;
    LeaseRevokeRequest lease_revoke LeaseRevokeResponse: Response::LeaseRevoke(answer) => answer;
    AlarmRequest alarm AlarmResponse: Response::Alarm(answer) => answer;
}

macro_rules! changes {
    ($($request:ident $field:ident $answer:ident;)*) => {
        entries! {
            $($request $field $answer:
                Response::Auth(AuthAnswer::Done) => $answer { header: None };)*
        }
    };
}

changes! {
    AuthEnableRequest auth_enable AuthEnableResponse;
    AuthDisableRequest auth_disable AuthDisableResponse;
    AuthUserAddRequest auth_user_add AuthUserAddResponse;
    AuthUserDeleteRequest auth_user_delete AuthUserDeleteResponse;
    AuthUserChangePasswordRequest auth_user_change_password AuthUserChangePasswordResponse;
    AuthUserGrantRoleRequest auth_user_grant_role AuthUserGrantRoleResponse;
    AuthUserRevokeRoleRequest auth_user_revoke_role AuthUserRevokeRoleResponse;
    AuthRoleAddRequest auth_role_add AuthRoleAddResponse;
    AuthRoleDeleteRequest auth_role_delete AuthRoleDeleteResponse;
    AuthRoleGrantPermissionRequest auth_role_grant_permission AuthRoleGrantPermissionResponse;
    AuthRoleRevokePermissionRequest auth_role_revoke_permission AuthRoleRevokePermissionResponse;
}
