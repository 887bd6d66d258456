//! The table of all gRPC methods that are served, generated from the `.proto` files.
//!
//! A comment in front of a method gives its JSON paths, and its marks:
//!
//! ```text
//! // @ /v3/watch read console endless
//! rpc Watch(stream WatchRequest) returns (stream WatchResponse);
//! ```
//!
//! *Invariants.* The mark `x` sets the field `is_x` of [`Info`]. A mark only ever allows something,
//! so a new method without marks is treated in the most cautious way.
//!
//! *Absent.* The permissions of a request, and how it is answered: see `node::requests::plan`.

use crate::json::Message;

#[rustfmt::skip]
mod table {
    use super::{Info, Kind};
    use crate::json;

    include!("generated/methods.rs");
}

pub use table::{METHODS, Method};

/// Whether a method is unary or streaming.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// One request and one response.
    Unary,
    /// One request, any number of responses.
    ServerStream,
    /// Any number of requests and responses.
    BidiStream,
}

impl Kind {
    /// The name of this kind in metric labels.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

/// The description of a gRPC method.
#[derive(Debug)]
pub struct Info {
    /// The method that is described.
    pub method: Method,
    /// The name of the service, including its package.
    pub service: &'static str,
    /// The name of the method within its service.
    pub name: &'static str,
    /// The path of the HTTP/2 request.
    pub path: &'static str,
    /// Whether the method is unary or streaming.
    pub kind: Kind,
    /// The type of the request.
    pub request: &'static Message,
    /// The type of the response.
    pub response: &'static Message,
    /// The paths at which the JSON gateway serves the method.
    pub routes: &'static [&'static str],
    /// Whether the audit log counts every call as a read.
    pub is_read: bool,
    /// Whether a read-only console may call the method. Snapshots and hashes lack this mark: they
    /// read the whole database, and a snapshot also reveals the hashes of all passwords.
    pub is_console: bool,
    /// Whether the method reveals no key, so that a proxy with a namespace may pass it on as it is.
    /// Snapshots and hashes lack this mark, and so do the changes of a peer URL, because the leader
    /// sends a snapshot there. Two hashes confirm a guess at the value written between them.
    pub is_keyless: bool,
    /// Whether a learner serves this stream. For a unary call, the plan of its request decides.
    pub is_learner: bool,
    /// Whether this stream lasts until its client ends it, so that a stop does not wait for it.
    pub is_endless: bool,
}

impl Info {
    /// Looks up the method that the JSON gateway serves at `path`.
    pub fn of_route(path: &str) -> Option<&'static Self> {
        METHODS.iter().find(|info| info.routes.contains(&path))
    }
}

impl Method {
    /// The description of this method.
    pub const fn info(self) -> &'static Info {
        &METHODS[self as usize]
    }
}

/// The error text that etcd returns for a path without a handler.
pub fn unknown(path: &str) -> String {
    let Some((service, name)) = path.strip_prefix('/').and_then(|rest| rest.rsplit_once('/'))
    else {
        return format!("malformed method name: {path:?}");
    };
    if METHODS.iter().any(|method| method.service == service) {
        format!("unknown method {name} for service {service}")
    } else {
        format!("unknown service {service}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_to_methods_and_back() {
        for (number, info) in METHODS.iter().enumerate() {
            assert_eq!(info.method as usize, number);
            assert_eq!(Method::find(info.path), Some(info.method));
        }
        assert_eq!(Method::find("/etcdserverpb.KV/range"), None);
    }

    #[test]
    fn every_method_has_its_own_json_path_except_range_stream_and_health() {
        for info in METHODS {
            let is_grpc_only =
                info.method == Method::RangeStream || info.service.ends_with("Health");
            assert_eq!(info.routes.is_empty(), is_grpc_only, "{}", info.path);
            for route in info.routes {
                assert_eq!(Info::of_route(route).map(|it| it.method), Some(info.method));
            }
        }
        for path in ["/v3/kv/range/", "/v3/", "/v3/kv", "/v3beta/kv/range", "/v3/KV/range"] {
            assert!(Info::of_route(path).is_none(), "{path}");
        }
    }

    #[test]
    fn marks_fit_their_methods() {
        for info in METHODS {
            assert!(info.is_read || !info.is_console, "{}", info.path);
            let is_for_streams = info.is_learner || info.is_endless;
            assert!(info.kind != Kind::Unary || !is_for_streams, "{}", info.path);
        }
    }

    #[test]
    fn unknown_paths_are_refused_in_grpcs_words() {
        for (path, expected) in [
            ("/etcdserverpb.KV/Nonsense", "unknown method Nonsense for service etcdserverpb.KV"),
            ("/etcdserverpb.KV/", "unknown method  for service etcdserverpb.KV"),
            ("/nonsense.Service/Range", "unknown service nonsense.Service"),
            ("/a/b/c", "unknown service a/b"),
            ("//", "unknown service "),
            ("/etcdserverpb.KV", "malformed method name: \"/etcdserverpb.KV\""),
            ("/", "malformed method name: \"/\""),
        ] {
            assert_eq!(unknown(path), expected);
        }
    }
}
