//! Kubernetes' events: small objects that nobody watches, and that expire with a shared lease.
//!
//! *Contract.* `k8s.io/apiserver` v0.37: `pkg/storage/etcd3/lease_manager.go`.

use std::convert::Infallible;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::CompareResult;
use proto::etcdserverpb::request_op::Request;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::objects::{PODS_PER_NAMESPACE, PREFIX};
use crate::commands::{compare_mod, rng};

static VALUE: [u8; 600] = [b'x'; 600];
/// An API server's default `--event-ttl`.
const TTL: Duration = Duration::from_secs(3600);
/// A lease takes new events for this time, or until it has [`EVENTS_PER_LEASE`].
const LEASE_REUSE: Duration = Duration::from_secs(60);
const EVENTS_PER_LEASE: u64 = 1000;

/// The lease that new events get.
#[derive(Default)]
pub(super) struct Events {
    lease: AtomicI64,
    count: AtomicU64,
    lease_is_full: Notify,
}

impl Events {
    /// Builds the transaction that creates an event about a pod.
    pub(super) fn transaction(&self, pod: usize, turn: u64) -> pb::TxnRequest {
        if (self.count.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(EVENTS_PER_LEASE) {
            self.lease_is_full.notify_one();
        }
        let namespace = pod / PODS_PER_NAMESPACE;
        let key = format!("{PREFIX}events/namespace-{namespace:06}/pod-{pod:08}.{turn:016x}");
        let (key, value) = (Bytes::from(key), Bytes::from_static(&VALUE));
        let compare = vec![compare_mod(&key, CompareResult::Equal, 0)];
        let lease = self.lease.load(Ordering::Relaxed);
        let put = Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() });
        let success = vec![pb::RequestOp { request: Some(put) }];
        pb::TxnRequest { compare, success, failure: Vec::new() }
    }

    /// Grants the lease for the next events. Its ID is first added to `leases`, so that it is also
    /// revoked if the answer never arrives.
    pub(super) async fn grant(
        &self,
        client: &rpc::Client,
        leases: &mut Vec<i64>,
    ) -> Result<(), Status> {
        let (id, ttl) = ((rng().next_u64() >> 1) as i64, (TTL + LEASE_REUSE).as_secs() as i64);
        leases.push(id);
        client.unary(&rpc::lease::LEASE_GRANT, &pb::LeaseGrantRequest { id, ttl }).await?;
        self.lease.store(id, Ordering::Relaxed);
        Ok(())
    }

    /// Replaces the lease whenever an API server would.
    pub(super) async fn replace_leases(
        &self,
        client: &rpc::Client,
        leases: &mut Vec<i64>,
    ) -> Infallible {
        loop {
            let _ = timeout(LEASE_REUSE, self.lease_is_full.notified()).await;
            // After a failure, the events go on with the last lease.
            let _ = self.grant(client, leases).await;
        }
    }
}

/// Revokes those leases that exist.
pub(super) async fn revoke(client: &rpc::Client, leases: &[i64]) -> Result<(), Status> {
    for &id in leases {
        match client.unary(&rpc::lease::LEASE_REVOKE, &pb::LeaseRevokeRequest { id }).await {
            Err(status) if status.code() != Code::NotFound => return Err(status),
            _ => {}
        }
    }
    Ok(())
}
