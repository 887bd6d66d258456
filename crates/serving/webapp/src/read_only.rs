//! The allowlist of a read-only console.
//!
//! *Invariants.* A method without the mark `console` is refused, so a new method cannot write by
//! oversight.

use grpc::json::Failure;
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{AlarmRequest, TxnRequest};
use proto::method::{Info, Method};

const REFUSED: Failure = Failure::constant(7, "this console is read-only");

/// Whether [`check`] looks at the requests of this method.
pub fn depends_on_request(method: &Info) -> bool {
    matches!(method.method, Method::Txn | Method::Alarm)
}

/// Refuses an encoded request unless it is known to change nothing.
pub fn check(method: &Info, request: &[u8]) -> Result<(), Failure> {
    let is_read = match method.method {
        // The depth is checked first, because decoding recurses.
        Method::Txn => {
            proto::check_nesting(request, base::limits::TXN_DEPTH_MAX).is_ok()
                && TxnRequest::decode(request).is_ok_and(|txn| only_reads(&txn))
        }
        Method::Alarm => {
            AlarmRequest::decode(request).is_ok_and(|it| it.action == AlarmAction::Get as i32)
        }
        _ => method.is_console,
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
    use super::*;

    fn allows(method: Method, json: &str) -> bool {
        let method = method.info();
        check(method, &proto::json::decode(method.request, json.as_bytes()).unwrap()).is_ok()
    }

    #[test]
    fn reads_are_allowed_unless_they_reveal_the_entire_database() {
        assert!(allows(Method::Range, "{}") && allows(Method::Overview, "{}"));
        for method in [Method::Put, Method::LeaseKeepAlive, Method::Snapshot, Method::HashKv] {
            assert!(!allows(method, "{}"), "{method:?}");
        }
    }

    #[test]
    fn a_write_is_found_in_any_branch_at_any_depth() {
        for (operation, expected) in
            [("request_range", true), ("request_put", false), ("requestDeleteRange", false)]
        {
            let mut operation = format!(r#"{{"{operation}":{{"key":"YQ=="}}}}"#);
            for branch in ["success", "failure"].into_iter().cycle().take(6) {
                let txn = format!(r#"{{"{branch}":[{{"request_range":{{}}}},{operation}]}}"#);
                assert_eq!(allows(Method::Txn, &txn), expected, "{txn}");
                operation = format!(r#"{{"request_txn":{txn}}}"#);
            }
        }
    }

    #[test]
    fn alarms_may_only_be_listed() {
        assert!(allows(Method::Alarm, "{}"));
        for action in [r#""ACTIVATE""#, r#""DEACTIVATE""#, "9"] {
            assert!(!allows(Method::Alarm, &format!(r#"{{"action":{action}}}"#)), "{action}");
        }
    }
}
