//! The allowlist of a read-only console.
//!
//! *Invariants.* A method that is not listed is refused, so a new method cannot write by oversight.
//! Snapshots and hashes change nothing, but are not listed: they read the whole database, and a
//! snapshot also reveals the hashes of all passwords.

use grpc::json::Failure;
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{AlarmRequest, TxnRequest};
use proto::json::Method;

/// The methods that only read, whatever their request is.
const READS: [&str; 20] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/UserGet",
    "/etcdserverpb.Auth/UserList",
    "/etcdserverpb.Auth/RoleGet",
    "/etcdserverpb.Auth/RoleList",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
    "/quorate.v1.Explorer/List",
    "/quorate.v1.Explorer/Usage",
    "/quorate.v1.Explorer/Find",
    "/quorate.v1.Explorer/History",
    "/quorate.v1.Explorer/Top",
    "/quorate.v1.Explorer/Overview",
];

const TXN: &str = "/etcdserverpb.KV/Txn";
const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";

const REFUSED: Failure = Failure::constant(7, "this console is read-only");

/// Whether [`check`] looks at the requests of this method.
pub fn depends_on_request(method: &Method) -> bool {
    matches!(method.path, TXN | ALARM)
}

/// Refuses an encoded request unless it is known to change nothing.
pub fn check(method: &Method, request: &[u8]) -> Result<(), Failure> {
    let is_read = match method.path {
        // The depth is checked first, because decoding recurses.
        TXN => {
            proto::check_nesting(request, base::limits::TXN_DEPTH_MAX).is_ok()
                && TxnRequest::decode(request).is_ok_and(|txn| only_reads(&txn))
        }
        ALARM => AlarmRequest::decode(request).is_ok_and(|it| it.action == AlarmAction::Get as i32),
        path => READS.contains(&path),
    };
    if is_read { Ok(()) } else { Err(REFUSED) }
}

fn only_reads(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match &operation.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => only_reads(nested),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => false,
    })
}

#[cfg(test)]
mod tests {
    use proto::json::METHODS;

    use super::*;

    fn allows(path: &str, json: &str) -> bool {
        let method = METHODS.iter().find(|method| method.path == path).expect(path);
        check(method, &proto::json::decode(method.request, json.as_bytes()).unwrap()).is_ok()
    }

    #[test]
    fn every_listed_method_exists() {
        assert!(READS.iter().all(|path| allows(path, "{}")));
    }

    #[test]
    fn a_write_is_found_in_any_branch_at_any_depth() {
        for (operation, expected) in
            [("request_range", true), ("request_put", false), ("requestDeleteRange", false)]
        {
            let mut operation = format!(r#"{{"{operation}":{{"key":"YQ=="}}}}"#);
            for branch in ["success", "failure"].into_iter().cycle().take(6) {
                let txn = format!(r#"{{"{branch}":[{{"request_range":{{}}}},{operation}]}}"#);
                assert_eq!(allows(TXN, &txn), expected, "{txn}");
                operation = format!(r#"{{"request_txn":{txn}}}"#);
            }
        }
    }

    #[test]
    fn alarms_may_only_be_listed() {
        assert!(allows(ALARM, "{}"));
        for action in [r#""ACTIVATE""#, r#""DEACTIVATE""#, "9"] {
            assert!(!allows(ALARM, &format!(r#"{{"action":{action}}}"#)), "{action}");
        }
    }
}
