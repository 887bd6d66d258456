//! Parses the v2 store that etcd before 3.6 wrote into its snapshots as one JSON document.
//!
//! ```text
//!  {"Root": {.., "Children": {"0": etcd's, "1": keys, "2": users}}, "WatcherHub": history,
//!   "CurrentIndex": ..}
//! ```
//!
//! *Invariants.* A document is either read completely or rejected with a one-line error.
//! Directories are processed from a work list, so a deep tree cannot overflow the stack.
//!
//! *Contract.* `server/etcdserver/api/v2store` of etcd v3.4: the fields of its Go types.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::MemberId;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::ImportError;
use crate::backend::Memtable;
use crate::membership::{Member, Membership};
use crate::v2::State;
use crate::v2::event::{Action, Event, Shown};
use crate::v2::history::EVENTS_MAX;
use crate::v2::node::{Content, Node};
use crate::v2::path::{self, check_bounds};
use crate::version::Version;

/// Go's zero time, which means that a key never expires.
const NEVER: &str = "0001-01-01T00:00:00Z";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document<'a> {
    #[serde(borrow)]
    root: &'a RawValue,
    watcher_hub: Option<WatcherHub>,
    current_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredNode<'a> {
    created_index: u64,
    modified_index: u64,
    expire_time: String,
    #[serde(default)]
    value: String,
    /// The children of a directory. `None` for a key with a value.
    #[serde(borrow, default)]
    children: Option<BTreeMap<String, &'a RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WatcherHub {
    event_history: Option<EventHistory>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EventHistory {
    queue: Queue,
}

/// etcd's ring buffer of events. The oldest event is at position `front`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Queue {
    events: Vec<Option<StoredEvent>>,
    size: usize,
    front: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredEvent {
    action: String,
    node: ShownNode,
    prev_node: Option<ShownNode>,
    #[serde(default)]
    refresh: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ShownNode {
    key: String,
    value: Option<String>,
    #[serde(default)]
    dir: bool,
    expiration: Option<String>,
    #[serde(default)]
    ttl: i64,
    #[serde(default)]
    modified_index: u64,
    #[serde(default)]
    created_index: u64,
}

/// Reads a document into an empty state, and returns the members.
pub(super) fn read(
    document: &[u8],
    state: &mut State,
    table: &Memtable,
) -> Result<Membership, ImportError> {
    let document: Document<'_> = parse(document)?;
    let mut members = Members::default();
    let mut left = vec![(Bytes::from_static(b"/"), document.root)];
    while let Some((path, raw)) = left.pop() {
        let stored: StoredNode<'_> = parse(raw.get().as_bytes())?;
        check_bounds(&path)?;
        for (name, child) in stored.children.iter().flatten() {
            if matches!(name.as_str(), "" | "." | "..") || name.contains('/') {
                return Err(ImportError::Name(name.clone(), path));
            }
            left.push((path::join(&path, name.as_bytes()), child));
        }
        if path == "/0" || path::is_below(&path, b"/0") {
            members.take(&path, &stored)?;
        } else if path != "/" && path != "/1" {
            state.tree.put(&path, node(&path, &stored)?, table);
        }
    }
    state.tree.begin(document.current_index, table);
    let history = document.watcher_hub.and_then(|hub| hub.event_history);
    for event in history.map_or(Ok(Vec::new()), |history| events(history.queue))? {
        state.history.add(&Arc::new(event), table);
    }
    Ok(Membership::from_parts(members.members, members.removed, members.version))
}

fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, ImportError> {
    serde_json::from_slice(json).map_err(ImportError::Json)
}

fn expiration(path: &dyn std::fmt::Debug, text: &str) -> Result<Option<i64>, ImportError> {
    if text == NEVER {
        return Ok(None);
    }
    let read = base::time::parse(text).and_then(|time| i64::try_from(time.as_nanosecond()).ok());
    read.map(Some)
        .ok_or_else(|| ImportError::Expiration { path: format!("{path:?}"), text: text.to_owned() })
}

fn node(path: &Bytes, stored: &StoredNode<'_>) -> Result<Node, ImportError> {
    let content = match &stored.children {
        Some(_) => Content::Children(BTreeMap::new()),
        None => Content::Value(Bytes::copy_from_slice(stored.value.as_bytes())),
    };
    Ok(Node {
        created: stored.created_index,
        modified: stored.modified_index,
        expiration: expiration(path, &stored.expire_time)?,
        content,
    })
}

/// Extracts the events from etcd's ring buffer, oldest first.
fn events(queue: Queue) -> Result<Vec<Event>, ImportError> {
    let Queue { mut events, size, front } = queue;
    if size > events.len() || size > EVENTS_MAX || front > events.len() {
        return Err(ImportError::HistorySize { size, slots: events.len() });
    }
    events.rotate_left(front);
    let mut read: Vec<Event> = Vec::with_capacity(size);
    for event in events.into_iter().take(size) {
        let event = event.ok_or(ImportError::HistoryGap)?.into_event()?;
        if read.last().is_some_and(|last| last.index() >= event.index()) {
            return Err(ImportError::HistoryOrder(event.index()));
        }
        read.push(event);
    }
    Ok(read)
}

impl StoredEvent {
    fn into_event(self) -> Result<Event, ImportError> {
        let action = (0..).map_while(|number| Action::try_from(number).ok());
        let action = { action }.find(|action| action.name() == self.action);
        let action = action.ok_or(ImportError::Action(self.action))?;
        let before = self.prev_node.map(ShownNode::into_shown).transpose()?;
        let mut event = Event::new(action, self.node.into_shown()?, before);
        event.is_refresh = self.refresh;
        Ok(event)
    }
}

impl ShownNode {
    fn into_shown(self) -> Result<Shown, ImportError> {
        let expiration = self.expiration.map(|text| expiration(&self.key, &text)).transpose()?;
        Ok(Shown {
            key: self.key.into(),
            value: self.value.map(Bytes::from),
            is_dir: self.dir,
            expiration: expiration.flatten(),
            ttl: self.ttl,
            modified: self.modified_index,
            created: self.created_index,
        })
    }
}

/// The members and the cluster version, collected from etcd's internal keys under `/0`.
#[derive(Default)]
struct Members {
    members: BTreeMap<MemberId, Member>,
    removed: Vec<MemberId>,
    version: Option<Version>,
}

impl Members {
    fn take(&mut self, path: &Bytes, stored: &StoredNode<'_>) -> Result<(), ImportError> {
        let parts: Vec<&[u8]> = path::parts(path).skip(1).collect();
        let id = parts.get(1).map_or(Ok(MemberId::NONE), |id| member(id))?;
        match parts[..] {
            [b"version"] => self.version = Version::parse(&stored.value),
            [b"removed_members", _] => self.removed.push(id),
            [b"members", _, _] => {
                // `attributes` and `raftAttributes` each hold some fields of the same member.
                let part: Attributes = parse(stored.value.as_bytes())?;
                let member = self.members.entry(id).or_default();
                member.id = id;
                member.name = part.name.unwrap_or(std::mem::take(&mut member.name));
                member.is_learner |= part.is_learner;
                if let Some(urls) = part.peer_urls {
                    member.peer_urls = urls;
                }
                if let Some(urls) = part.client_urls {
                    member.client_urls = urls;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct Attributes {
    name: Option<String>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
    #[serde(rename = "peerURLs", default)]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "clientURLs", default)]
    client_urls: Option<Vec<String>>,
}

/// Parses the hexadecimal member ID in a path component.
fn member(id: &[u8]) -> Result<MemberId, ImportError> {
    crate::schema::read_member(id).ok_or_else(|| ImportError::MemberId(id.to_vec()))
}

#[cfg(test)]
mod tests {
    use base::LogIndex;
    use fuzz_decoders::{Verdict, fuzz, mutate};
    use serde_json::{Value, json};

    use crate::v2::{DEPTH_MAX, Old};

    const NEVER: &str = super::NEVER;

    fn leaf(value: &str, expires: &str) -> Value {
        json!({"Path": "", "CreatedIndex": 4, "ModifiedIndex": 5, "ExpireTime": expires,
               "Value": value, "Children": null})
    }

    fn directory(children: &Value) -> Value {
        json!({"Path": "", "CreatedIndex": 3, "ModifiedIndex": 3, "ExpireTime": NEVER,
               "Value": "", "Children": children})
    }

    fn document(children: &Value) -> Value {
        let raft = r#"{"peerURLs":["http://a:1"]}"#;
        let attributes = r#"{"name":"a","clientURLs":["http://a:2"]}"#;
        let member = directory(&json!({
            "raftAttributes": leaf(raft, NEVER), "attributes": leaf(attributes, NEVER),
        }));
        let own = json!({
            "members": directory(&json!({ "8e9e05c52164694d": member })),
            "removed_members": directory(&json!({ "1f": leaf("", NEVER) })),
            "version": leaf("2.3.0", NEVER),
        });
        let event = |index: u64| {
            json!({"action": "set", "node":
                {"key": "/1/a", "value": "v", "modifiedIndex": index, "createdIndex": index}})
        };
        // The ring has wrapped around: the newest event is stored before the oldest.
        json!({
            "Root": directory(&json!({ "0": directory(&own), "1": directory(children) })),
            "WatcherHub": {"EventHistory": {"Queue": {
                "Events": [event(9), null, event(7), event(8)],
                "Size": 2, "Front": 2, "Back": 0, "Capacity": 4,
            }, "StartIndex": 7, "LastIndex": 8}},
            "CurrentIndex": 9, "Stats": {}, "CurrentVersion": 2,
        })
    }

    fn read(document: &Value) -> Result<Old, crate::v2::ImportError> {
        Old::read(document.to_string().as_bytes(), LogIndex(11))
    }

    #[test]
    fn keys_members_and_events_are_those_of_etcd() {
        let expires = "2026-12-23T23:37:16.250442694+01:00";
        let keys = json!({ "a": leaf("v", expires), "_d": directory(&json!({})) });
        let old = read(&document(&keys)).unwrap();
        assert_eq!((old.census().keys, old.census().directories), (1, 1));
        let found = old.state.tree.find(&"/1/a".into()).unwrap();
        assert_eq!((found.created, found.modified), (4, 5));
        assert_eq!(found.expiration, Some(1_798_065_436_250_442_694));
        assert_eq!(old.state.tree.index(), 9);
        let events: Vec<u64> = old.state.history.events().map(|event| event.index()).collect();
        assert_eq!(events, [7, 8]);
        let members: Vec<_> = old.members().collect();
        assert_eq!((members.len(), members[0].id.0), (1, 0x8e9e_05c5_2164_694d));
        assert_eq!((&*members[0].name, &*members[0].client_urls[0]), ("a", "http://a:2"));
        assert_eq!(old.membership().version().unwrap().pair(), (2, 3));
        assert!(old.membership().is_removed(base::MemberId(0x1f)));
    }

    #[test]
    fn invalid_documents_are_rejected_with_a_reason() {
        let refused = |keys: &Value| read(&document(keys)).map(|_| ()).unwrap_err().to_string();
        assert!(refused(&json!({ "a/b": leaf("v", NEVER) })).contains("not a valid key name"));
        assert!(refused(&json!({ "a": leaf("v", "soon") })).contains("invalid expiration time"));
        let mut deep = leaf("v", NEVER);
        for _ in 0..DEPTH_MAX {
            deep = directory(&json!({ "d": deep }));
        }
        assert!(refused(&json!({ "d": deep })).contains("path components"));
        assert!(Old::read(b"{}", LogIndex(1)).is_err());
    }

    #[test]
    fn documents_that_are_almost_right_are_read_or_refused() {
        let keys =
            json!({ "a": leaf("v", NEVER), "d": directory(&json!({ "b": leaf("w", NEVER) })) });
        let valid = document(&keys).to_string().into_bytes();
        fuzz("a v2 store", |u| {
            let mut bytes = valid.clone();
            if u.ratio(3, 4)? {
                mutate(u, &mut bytes)?;
            }
            let old = Old::read(&bytes, LogIndex(1));
            match &old {
                Ok(old) => assert!(old.census().keys <= valid.len()),
                Err(why) => assert_eq!(why.to_string().lines().count(), 1, "{why}"),
            }
            Ok(Verdict::of(&old))
        });
    }
}
