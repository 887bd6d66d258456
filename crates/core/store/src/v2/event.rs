//! The events of the v2 store, which are sent to watchers and stored in the history.

use bytes::Bytes;

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Action {
    /// The key was written, whether or not it existed.
    Set = 0,
    /// The key was created and did not exist before.
    Create = 1,
    /// An existing key was updated.
    Update = 2,
    /// The key was deleted.
    Delete = 3,
    /// The key was overwritten after its value or index matched.
    CompareAndSwap = 4,
    /// The key was deleted after its value or index matched.
    CompareAndDelete = 5,
    /// The key's TTL expired.
    Expire = 6,
}

impl Action {
    /// The name of the action in etcd's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::CompareAndSwap => "compareAndSwap",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }

    /// Whether the action removes the key.
    pub fn removes(self) -> bool {
        matches!(self, Self::Delete | Self::CompareAndDelete | Self::Expire)
    }
}

/// A node as it appears in an event, without its children.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Shown {
    /// The full path of the node.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The node's value. `None` for a directory and for a removed node.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
    /// Whether the node is a directory.
    #[prost(bool, tag = "3")]
    pub is_dir: bool,
    /// When the node expires, in nanoseconds since 1970.
    #[prost(sint64, optional, tag = "4")]
    pub expiration: Option<i64>,
    /// The node's remaining TTL at the time of the event, in seconds and rounded up.
    #[prost(sint64, tag = "5")]
    pub ttl: i64,
    /// The index of the node's last change.
    #[prost(uint64, tag = "6")]
    pub modified: u64,
    /// The index at which the node was created.
    #[prost(uint64, tag = "7")]
    pub created: u64,
}

/// One change to the v2 store.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Event {
    #[prost(enumeration = "Action", tag = "1")]
    action: i32,
    #[prost(message, optional, tag = "2")]
    node: Option<Shown>,
    /// The node before the change, or `None` if it did not exist.
    #[prost(message, optional, tag = "3")]
    pub before: Option<Shown>,
    /// Whether only the TTL was refreshed, in which case watchers are not notified.
    #[prost(bool, tag = "4")]
    pub is_refresh: bool,
}

impl Event {
    pub(super) fn new(action: Action, node: Shown, before: Option<Shown>) -> Self {
        Self { action: action as i32, node: Some(node), before, is_refresh: false }
    }

    /// The node after the change.
    pub fn node(&self) -> &Shown {
        static NOTHING: Shown = Shown {
            key: Bytes::new(),
            value: None,
            is_dir: false,
            expiration: None,
            ttl: 0,
            modified: 0,
            created: 0,
        };
        self.node.as_ref().unwrap_or(&NOTHING)
    }

    /// Whether the change created a key that did not exist before.
    pub fn creates(&self) -> bool {
        match self.action() {
            Action::Create => true,
            Action::Set => self.before.is_none(),
            _ => false,
        }
    }

    /// The v2 index of the change.
    pub fn index(&self) -> u64 {
        self.node().modified
    }
}
