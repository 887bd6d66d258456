//! The keys of a prefix or of several ranges that the caller may read, at one revision.

use proto::etcdserverpb::{
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, ResponseHeader,
};
use tonic::{Code, Status};

use super::scan::Scan;
use super::sorted;
use super::span::{self, Span};
use crate::{Cluster, Sorted, code_of};

/// The order in which a [`Subtree`] yields its keys.
enum Order {
    /// The server's order, whatever that is.
    Any,
    /// The server sorts by bytes, which each response must confirm.
    Checked,
    Copied(Sorted),
}

/// The keys with one prefix that the caller may read, at one revision.
pub struct Subtree<'a> {
    cluster: &'a dyn Cluster,
    /// The readable ranges, in order.
    pub(crate) spans: Vec<Span>,
    is_serializable: bool,
    order: Order,
    /// The header of the first response.
    pub header: ResponseHeader,
    /// The revision of all reads.
    pub revision: i64,
    /// The number of keys.
    pub keys: i64,
    /// Whether the caller may read only a part of the prefix.
    pub is_restricted: bool,
}

impl<'a> Subtree<'a> {
    pub(crate) async fn open(
        cluster: &'a dyn Cluster,
        spans: Vec<Span>,
        revision: i64,
        is_serializable: bool,
    ) -> Result<Subtree<'a>, Status> {
        let mut subtree = Subtree {
            cluster,
            spans: Vec::new(),
            is_serializable,
            order: Order::Any,
            header: ResponseHeader::default(),
            revision: revision.max(0),
            keys: 0,
            is_restricted: false,
        };
        for wanted in spans {
            match subtree.add(wanted.clone()).await {
                Err(denied) if code_of(&denied) == Code::PermissionDenied => {
                    subtree.is_restricted = true;
                    for span in span::readable(cluster, &wanted, denied).await? {
                        subtree.add(span).await?;
                    }
                }
                result => result?,
            }
        }
        Ok(subtree)
    }

    /// Makes the keys come in the order of their bytes. For kine, this reads all of them.
    pub async fn sorted(mut self) -> Result<Subtree<'a>, Status> {
        self.order = if self.is_collated() {
            let copy = sorted::copy(&self).await?;
            self.keys = copy.entries.len() as i64;
            Order::Copied(copy)
        } else {
            Order::Checked
        };
        Ok(self)
    }

    /// Whether ranges may follow the collation of an SQL database. Only kine has no cluster ID.
    pub(super) fn is_collated(&self) -> bool {
        self.header.cluster_id == 0 && matches!(self.order, Order::Any)
    }

    /// Adds a range and counts its keys. The first range fixes the revision.
    async fn add(&mut self, span: Span) -> Result<(), Status> {
        let response = self.read(&span, count_only()).await?;
        if self.spans.is_empty() {
            self.header = response.header.unwrap_or_default();
        }
        if self.revision == 0 {
            self.revision = self.header.revision;
        }
        self.keys += response.count;
        self.spans.push(span);
        Ok(())
    }

    /// Whether `key` has the prefix and the caller may read it, whether or not it exists.
    pub fn includes(&self, key: &[u8]) -> bool {
        let index = self.spans.partition_point(|span| !span.ends_after(key));
        self.spans.get(index).is_some_and(|span| &span.start[..] <= key)
    }

    /// Reads all keys with their values, in the server's order unless the subtree is sorted.
    pub fn rows(&self) -> Scan<'_> {
        Scan::new(self, &Span::before(None), false)
    }

    /// Reads the current state of a lease.
    pub async fn lease(&self, id: i64) -> Result<LeaseTimeToLiveResponse, Status> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = self.cluster.call(&rpc::lease::LEASE_TIME_TO_LIVE, &request).await?;
        self.check_cluster(response.header).map(|_| response)
    }

    /// Reads the cluster's current revision.
    pub async fn latest_revision(&self) -> Result<i64, Status> {
        let Some(span) = self.spans.first() else { return Ok(self.revision) };
        let (key, range_end) = (span.start.clone(), span.range_end());
        let request = RangeRequest { key, range_end, ..count_only() };
        let response = self.cluster.call(&rpc::kv::RANGE, &request).await?;
        Ok(self.check_cluster(response.header)?.revision)
    }

    /// Returns `header`, unless it is from another cluster than the first response.
    fn check_cluster(&self, header: Option<ResponseHeader>) -> Result<ResponseHeader, Status> {
        let header = header.unwrap_or_default();
        if self.spans.is_empty() || header.cluster_id == self.header.cluster_id {
            return Ok(header);
        }
        Err(Status::failed_precondition("two clusters have answered; name the members of only one"))
    }

    /// Counts the readable keys in `range`.
    pub(crate) async fn count(&self, range: &Span) -> Result<i64, Status> {
        let mut count = 0;
        for span in self.clip(range) {
            count += self.read(&span, count_only()).await?.count;
        }
        Ok(count)
    }

    /// The readable parts of `range`.
    pub(crate) fn clip(&self, range: &Span) -> Vec<Span> {
        self.spans.iter().filter_map(|span| span.intersect(range)).collect()
    }

    /// Reads `span` with the options in `request`.
    pub(crate) async fn read(
        &self,
        span: &Span,
        request: RangeRequest,
    ) -> Result<RangeResponse, Status> {
        if let Order::Copied(copy) = &self.order {
            return sorted::read(copy, span, &request);
        }
        let request = RangeRequest {
            key: span.start.clone(),
            range_end: span.range_end(),
            revision: self.revision,
            serializable: self.is_serializable,
            ..request
        };
        let response = self.cluster.call(&rpc::kv::RANGE, &request).await?;
        let keys = std::iter::once(&span.start).chain(response.kvs.iter().map(|row| &row.key));
        if matches!(self.order, Order::Checked) && !keys.is_sorted() {
            return Err(Status::failed_precondition(
                "the server does not sort keys by bytes; copy them with `snapshot save --prefix`",
            ));
        }
        self.check_cluster(response.header).map(|_| response)
    }
}

fn count_only() -> RangeRequest {
    RangeRequest { count_only: true, ..RangeRequest::default() }
}
