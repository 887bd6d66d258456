//! Writes the JSON for a key or a directory piece by piece, because the text of a whole tree may
//! not fit in memory.
//!
//! *Invariants.* The listing shows a consistent snapshot of the tree. Hidden keys are omitted.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use grpc::{Body, Item};
use http::Response;
use store::v2::{Found, Node};
use tokio::sync::mpsc;

use super::response::{Fields, indexed};
use crate::access::limits::Meter;
use crate::requests::api::Api;

/// The number of bytes that are collected before they are sent.
const PIECE_BYTES: usize = 64 << 10;

/// The number of pieces that may be queued for the client.
const PIECES_AHEAD: usize = 2;

/// A directory whose children are being written.
struct Open {
    node: Arc<Node>,
    /// The length of the directory's path.
    name_len: usize,
    /// The name of the child that was written last.
    last: Option<Bytes>,
}

/// The state of a listing in progress.
struct Listing {
    open: Vec<Open>,
    /// The path of the node that is being written.
    path: Vec<u8>,
    now: i64,
    is_recursive: bool,
}

fn is_visible(name: &Bytes) -> bool {
    !name.starts_with(b"_")
}

impl Listing {
    /// Writes a node's fields. If its children must be listed, opens the list; otherwise closes the
    /// node.
    fn begin(&mut self, node: &Arc<Node>, out: &mut String) {
        let mut fields = Fields::begin(out);
        let value = node.value().map(|value| &value[..]);
        let (expiration, ttl) = (node.expiration, node.ttl(self.now));
        fields.node(&self.path, value, node.is_dir(), expiration, ttl);
        let is_listed = self.open.is_empty() || self.is_recursive;
        let mut names = node.children().into_iter().flat_map(|children| children.keys());
        if is_listed && names.any(is_visible) {
            fields.nodes();
            let name_len = self.path.len();
            self.open.push(Open { node: Arc::clone(node), name_len, last: None });
        } else {
            fields.end(node.modified, node.created);
        }
    }

    /// Writes until `out` holds a full piece. Returns false when the listing is complete.
    fn write(&mut self, out: &mut String) -> bool {
        while out.len() < PIECE_BYTES {
            let Some(open) = self.open.last_mut() else { return false };
            let from = open.last.clone().map_or(Bound::Unbounded, Bound::Excluded);
            let children = open.node.children();
            let mut left =
                children.into_iter().flat_map(|all| all.range((from.clone(), Bound::Unbounded)));
            self.path.truncate(open.name_len);
            let Some((name, child)) = left.find(|(name, _)| is_visible(name)) else {
                let node = Arc::clone(&open.node);
                self.open.pop();
                out.push(']');
                Fields::resume(out).end(node.modified, node.created);
                continue;
            };
            let (name, child) = (name.clone(), Arc::clone(child));
            if open.last.is_some() {
                out.push(',');
            }
            self.path.push(b'/');
            self.path.extend_from_slice(&name);
            open.last = Some(name);
            self.begin(&child, out);
        }
        true
    }
}

/// Builds the response for a node that was found. A streamed response is charged to `meter`.
pub(super) fn respond(
    api: &Api,
    path: &[u8],
    found: &Found,
    is_recursive: bool,
    meter: Option<Meter>,
) -> Response<Body> {
    let now = api.unix_ns();
    let mut listing = Listing { open: Vec::new(), path: path.to_vec(), now, is_recursive };
    let mut text = "{\"action\":\"get\",\"node\":".to_owned();
    listing.begin(&found.node, &mut text);
    if !listing.write(&mut text) {
        text.push_str("}\n");
        return indexed(api, Body::Plain(text.into()), found.index);
    }
    let (pieces, body) = mpsc::channel(PIECES_AHEAD);
    net::contain::spawn(async move {
        let mut is_more = true;
        while is_more {
            if let Some(meter) = &meter {
                meter.charge(text.len());
            }
            if pieces.send(Item::Message(std::mem::take(&mut text).into())).await.is_err() {
                return;
            }
            is_more = listing.write(&mut text);
        }
        text.push_str("}\n");
        // Sending fails only if the client has disconnected.
        drop(pieces.send(Item::Message(text.into())).await);
    });
    indexed(api, Body::Stream(body), found.index)
}
