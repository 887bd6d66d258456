//! Counts the user data in a v2 store, for messages to operators.

use std::fmt;
use std::sync::Arc;

use super::node::{Content, Node};
use super::tree::Tree;

/// The amount of user data in a v2 store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Census {
    /// The number of keys with a value.
    pub keys: usize,
    /// The number of directories, including empty ones.
    pub directories: usize,
    /// The number of v2 API users.
    pub users: usize,
    /// The number of v2 API roles.
    pub roles: usize,
}

impl Census {
    pub(super) fn of(tree: &Tree) -> Self {
        let mut census = Self::default();
        let mut left: Vec<Arc<Node>> = found(tree, b"/1");
        while let Some(node) = left.pop() {
            match &node.content {
                Content::Value(_) => census.keys += 1,
                Content::Children(children) => {
                    census.directories += 1;
                    left.extend(children.values().cloned());
                }
            }
        }
        census.users = found(tree, b"/2/users").len();
        census.roles = found(tree, b"/2/roles").len();
        census
    }

    /// Whether the v2 store has no user data.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The children of a directory, or none if the directory does not exist.
fn found(tree: &Tree, directory: &'static [u8]) -> Vec<Arc<Node>> {
    let found = tree.find(&directory.into()).ok().and_then(|node| node.children());
    found.map(|children| children.values().cloned().collect()).unwrap_or_default()
}

impl fmt::Display for Census {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.keys, "key", "keys"),
            (self.directories, "directory", "directories"),
            (self.users, "user", "users"),
            (self.roles, "role", "roles"),
        ];
        let parts = counts.into_iter().filter(|(count, ..)| *count > 0);
        let parts: Vec<String> = parts
            .map(|(count, one, more)| format!("{count} {}", if count == 1 { one } else { more }))
            .collect();
        match parts.is_empty() {
            true => f.write_str("nothing"),
            false => f.write_str(&parts.join(", ")),
        }
    }
}
