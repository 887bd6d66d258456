//! A key or a directory with what is in it, written piece by piece: the text of a tree may be
//! larger than the memory.
//!
//! *Invariants.* The tree is that of one moment. Hidden keys are left out.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use grpc::{Body, Item};
use http::Response;
use store::v2::{Found, Node};
use tokio::sync::mpsc;

use super::response::{Fields, indexed};
use crate::api::Api;
use crate::limits::Meter;

/// Bytes that are written at once.
const PIECE_BYTES: usize = 64 << 10;

/// Pieces that may wait for the client.
const PIECES_AHEAD: usize = 2;

/// A directory that is being written.
struct Open {
    node: Arc<Node>,
    /// How long its name is.
    name_len: usize,
    /// The name of the child that was written last.
    last: Option<Bytes>,
}

/// The rest to write.
struct Listing {
    open: Vec<Open>,
    /// The name of the directory that is written.
    path: Vec<u8>,
    now: i64,
    is_recursive: bool,
}

fn is_visible(name: &Bytes) -> bool {
    !name.starts_with(b"_")
}

impl Listing {
    /// Writes a node up to its children.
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

    /// Writes up to a full piece; false when nothing is left.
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

/// The response with a node that was found. One that is streamed is charged to `meter`.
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
        // Fails when the client is gone.
        drop(pieces.send(Item::Message(text.into())).await);
    });
    indexed(api, Body::Stream(body), found.index)
}
