//! The client of the service `quorate.v1.Explorer`, which `ctl` and the console share.
//!
//! ```text
//!  request ─► Explorer ─► quorate.v1 ─► response
//!                             │ Unimplemented
//!                             └─► etcd/: ranges at one revision, and watches ─► the same response
//! ```
//!
//! *Invariants.* Each request decides anew whether to fall back, and both ways use the same page
//! cursors. The pages of one listing may therefore come from different members of a mixed cluster.
//!
//! *Absent.* Connections, logins, timeouts and retries, which the caller provides as a [`Cluster`].
//! Only a request that exceeds a rate limit is retried here.

mod backoff;
mod etcd;
mod spool;
mod top;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::quorate::v1::{
    FindRequest, FindResponse, HistoryRequest, HistoryResponse, ListRequest, ListResponse,
    TopRequest, UsageRequest, UsageResponse,
};
use rpc::{EncodedRequest, Method, Unary};
use tonic::{Code, Status};

pub use backoff::Backoff;
pub use etcd::scan::{Scan, is_too_large};
pub use etcd::span::Span;
pub use etcd::subtree::Subtree;
pub use rpc::Pending;
pub use rpc::status::{code_of, is_refusal};
pub use spool::{Entry, Sorted, Spool};
pub use top::Top;

/// The size of the responses that a [`Cluster`] should accept. A page of keys that exceeds the
/// actual limit is requested again with fewer keys.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The least time that a member gets for a request that walks all keys.
pub const LONG_READ_TIMEOUT: Duration = Duration::from_secs(600);

/// The connections of one caller to a cluster.
pub trait Cluster: Send + Sync {
    /// Sends a request that changes nothing, with the caller's retries and login. The caller's
    /// timeout is raised to `timeout_min`.
    fn read(&self, request: EncodedRequest, timeout_min: Duration) -> Pending<'_, Bytes>;

    /// Returns a client with a valid login, for opening a stream.
    fn client(&self) -> Pending<'_, rpc::Client>;

    /// The caller's name. etcd shows a user's permissions only to a request that names the user.
    fn user(&self) -> Option<String>;

    /// Connects in the background to a single member, with the same credentials.
    fn member(&self, client_urls: &[String]) -> Result<Arc<dyn Cluster>, Status>;
}

impl dyn Cluster + '_ {
    async fn call<Q, A>(&self, method: &Method<Unary, Q, A>, request: &Q) -> Result<A, Status> {
        method.decode(paced(|| self.read(method.encode(request), Duration::ZERO)).await?)
    }
}

/// Sends a request, and sends it again while it exceeds a rate limit.
async fn paced<'a>(send: impl Fn() -> Pending<'a, Bytes>) -> Result<Bytes, Status> {
    let mut backoff = Backoff::default();
    loop {
        let result = send().await;
        let Err(status) = &result else { return result };
        if !backoff.should_retry(status.message()).await {
            return result;
        }
    }
}

/// Explores a Quorate or etcd cluster. Dropping the future of a call cancels it.
#[derive(Clone)]
pub struct Explorer {
    cluster: Arc<dyn Cluster>,
    progress: Arc<dyn Fn(u64, u64) + Send + Sync>,
}

impl Explorer {
    /// Creates an explorer that reports no progress.
    pub fn new(cluster: Arc<dyn Cluster>) -> Explorer {
        Explorer { cluster, progress: Arc::new(|_, _| ()) }
    }

    /// While a call pages through etcd's API, passes to `progress` how many keys with the prefix
    /// lie behind it, and how many there are.
    #[must_use]
    pub fn with_progress(self, progress: impl Fn(u64, u64) + Send + Sync + 'static) -> Explorer {
        Explorer { progress: Arc::new(progress), ..self }
    }

    /// Returns a page of one level of the key tree.
    pub async fn list(&self, request: &ListRequest) -> Result<ListResponse, Status> {
        match self.cluster.call(&rpc::explorer::LIST, request).await {
            Err(status) if is_unimplemented(&status) => etcd::list(self, request).await,
            result => result,
        }
    }

    /// Returns the sizes of the entries of one level. etcd does not reveal the size of the history.
    pub async fn usage(&self, request: &UsageRequest) -> Result<UsageResponse, Status> {
        let method = &rpc::explorer::USAGE;
        match paced(|| self.cluster.read(method.encode(request), LONG_READ_TIMEOUT)).await {
            Err(status) if is_unimplemented(&status) => etcd::usage(self, request).await,
            result => method.decode(result?),
        }
    }

    /// Returns a page of the keys that match a pattern.
    pub async fn find(&self, request: &FindRequest) -> Result<FindResponse, Status> {
        match self.cluster.call(&rpc::explorer::FIND, request).await {
            Err(status) if is_unimplemented(&status) => etcd::find(self, request).await,
            result => result,
        }
    }

    /// Returns a page of the changes of one key.
    pub async fn history(&self, request: &HistoryRequest) -> Result<HistoryResponse, Status> {
        match self.cluster.call(&rpc::explorer::HISTORY, request).await {
            Err(status) if is_unimplemented(&status) => etcd::history(self, request).await,
            result => result,
        }
    }

    /// Starts observing the traffic of all members.
    pub async fn top(&self, request: &TopRequest) -> Result<Top, Status> {
        Top::start(Arc::clone(&self.cluster), request).await
    }

    /// Opens the keys with `prefix` at `revision`, or at the latest revision if that is 0.
    pub async fn subtree(
        &self,
        prefix: &[u8],
        revision: i64,
        is_serializable: bool,
    ) -> Result<Subtree<'_>, Status> {
        self.spans(vec![Span::prefix(prefix)], revision, is_serializable).await
    }

    /// Like [`Explorer::subtree`], for ranges that are in order and do not overlap.
    pub async fn spans(
        &self,
        spans: Vec<Span>,
        revision: i64,
        is_serializable: bool,
    ) -> Result<Subtree<'_>, Status> {
        Subtree::open(&*self.cluster, spans, revision, is_serializable).await
    }
}

fn is_unimplemented(status: &Status) -> bool {
    status.code() == Code::Unimplemented
}
