//! Limits the nesting depth of an encoded transaction before the recursive decoder runs.
//!
//! etcd accepts nested transactions until the operation budget runs out, at 127 transactions or
//! about 256 message levels. That exceeds prost's recursion limit, so the limit is disabled.
//! Instead, an iterative scan checks all untrusted input before it is decoded.

use thiserror::Error;

use crate::next_field;

/// The error for an encoded message that is nested too deeply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("message nests deeper than {max} levels")]
pub struct DepthError {
    /// The depth limit that the message exceeded.
    pub max: usize,
}

/// The field numbers on the path from a transaction to a nested transaction: `TxnRequest.success`
/// or `TxnRequest.failure`, then `RequestOp.request_txn`.
const BRANCHES: [u64; 2] = [2, 3];
const REQUEST_TXN: u64 = 4;

/// Checks that the encoded `TxnRequest` nests transactions at most `max` levels deep.
///
/// A transaction without nested ones has depth 1. Malformed input ends the scan without an error,
/// because the decoder reports it afterwards. Each byte is examined at most once per level.
pub fn check_nesting(encoded: &[u8], max: usize) -> Result<(), DepthError> {
    // Each further level takes two tags and two lengths.
    if encoded.len() / 4 < max {
        return Ok(());
    }
    // The stack holds the unread bytes of each enclosing message. Transactions are at even
    // positions and operations at odd positions.
    let mut open: Vec<&[u8]> = vec![encoded];
    while let Some(at) = open.len().checked_sub(1) {
        let is_transaction = at % 2 == 0;
        let Some((number, body)) = next_field(&mut open[at]) else {
            open.pop();
            continue;
        };
        let entered = match (is_transaction, body) {
            (true, Some(body)) if BRANCHES.contains(&number) => body,
            (false, Some(body)) if number == REQUEST_TXN => body,
            _ => continue,
        };
        if !is_transaction && at / 2 + 2 > max {
            return Err(DepthError { max });
        }
        open.push(entered);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};

    fn nested(levels: usize) -> Vec<u8> {
        let mut txn = TxnRequest::default();
        for level in 1..levels {
            let op = RequestOp { request: Some(Request::RequestTxn(txn)) };
            txn = TxnRequest::default();
            if level % 2 == 0 { txn.success.push(op) } else { txn.failure.push(op) }
        }
        txn.encode_to_vec()
    }

    #[test]
    fn the_bound_is_exact() {
        for levels in 1..20 {
            assert_eq!(check_nesting(&nested(levels), levels), Ok(()));
            assert_eq!(check_nesting(&nested(levels + 1), levels), Err(DepthError { max: levels }));
        }
    }

    #[test]
    fn hostile_bytes_end_the_scan() {
        assert_eq!(check_nesting(&nested(200), 128), Err(DepthError { max: 128 }));
        assert_eq!(check_nesting(&[0x12, 0xff, 0xff, 0xff], 1), Ok(()));
        assert_eq!(check_nesting(&[0xff; 30], 1), Ok(()));
    }
}
