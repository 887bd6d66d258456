//! The responses of the keys API, and their output formats.
//!
//! *Contract.* `client/keys.go` and `etcdctl/ctlv2/command/format.go` of etcd v3.4.

use std::fmt::Write as _;

use cli::failure::Outcome;
use cli::output::print;
use serde::{Deserialize, Serialize};
use v2_client::keys::Node;

/// The values of `--output`.
pub(super) const FORMATS: [&str; 3] = ["simple", "extended", "json"];

/// A successful response of the keys API.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Response {
    #[serde(default)]
    pub(super) action: String,
    pub(super) node: Node,
    #[serde(default, rename = "prevNode")]
    pub(super) prev_node: Option<Node>,
    /// The store's index when the request arrived.
    #[serde(skip)]
    pub(super) index: u64,
}

impl Response {
    fn is_delete(&self) -> bool {
        self.action == "delete"
    }

    fn json(&self) -> String {
        let json = serde_json::to_string(self).expect("a response has no maps");
        // Go also escapes these characters. In JSON they occur only inside strings.
        let escape = |json: String, c: char| json.replace(c, &format!("\\u{:04x}", u32::from(c)));
        ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(json, escape) + "\n"
    }

    fn simple(&self) -> String {
        match &self.prev_node {
            Some(before) if self.is_delete() => format!("PrevNode.Value: {}\n", before.value),
            _ => format!("{}\n", self.node.value),
        }
    }

    fn extended(&self) -> String {
        let Node { key, created_index, modified_index, ttl, value, .. } = &self.node;
        let mut out = format!(
            "Key: {key}\nCreated-Index: {created_index}\nModified-Index: {modified_index}\n"
        );
        if let Some(before) = &self.prev_node {
            let _ = writeln!(out, "PrevNode.Value: {}", before.value);
        }
        let _ = write!(out, "TTL: {ttl}\nIndex: {}\n", self.index);
        if !self.is_delete() {
            let _ = write!(out, "\n{value}\n");
        }
        out
    }

    /// Renders the response in one of [`FORMATS`].
    fn render(&self, format: &str) -> String {
        match format {
            "extended" => self.extended(),
            "json" => self.json(),
            _ => self.simple(),
        }
    }

    /// Prints the response in one of [`FORMATS`].
    pub(super) fn print(&self, format: &str) -> Outcome {
        print(self.render(format).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(body: &str, expected: &[(&str, Expect)]) {
        let mut response: Response = serde_json::from_str(body).unwrap();
        response.index = 9;
        for (format, expected) in expected {
            expected.assert_eq(&response.render(format));
        }
    }

    #[test]
    fn a_key_that_was_set() {
        let body = r#"{"action":"set","node":{"key":"/a","value":"<x>\n","expiration":"2026-11-21T04:06:45.7Z","ttl":5,"modifiedIndex":9,"createdIndex":9},"prevNode":{"key":"/a","value":"old","modifiedIndex":8,"createdIndex":8}}"#;
        check(
            body,
            &[
                (
                    "simple",
                    expect![[r#"
                    <x>

                "#]],
                ),
                (
                    "extended",
                    expect![[r#"
                    Key: /a
                    Created-Index: 9
                    Modified-Index: 9
                    PrevNode.Value: old
                    TTL: 5
                    Index: 9

                    <x>

                "#]],
                ),
                (
                    "json",
                    expect![[r#"
                    {"action":"set","node":{"key":"/a","value":"\u003cx\u003e\n","nodes":null,"createdIndex":9,"modifiedIndex":9,"expiration":"2026-11-21T04:06:45.7Z","ttl":5},"prevNode":{"key":"/a","value":"old","nodes":null,"createdIndex":8,"modifiedIndex":8}}
                "#]],
                ),
            ],
        );
    }

    #[test]
    fn a_deleted_key_and_a_directory() {
        let body = r#"{"action":"delete","node":{"key":"/a","modifiedIndex":9,"createdIndex":8},"prevNode":{"key":"/a","value":"old","modifiedIndex":8,"createdIndex":8}}"#;
        check(
            body,
            &[
                (
                    "simple",
                    expect![[r#"
                    PrevNode.Value: old
                "#]],
                ),
                (
                    "extended",
                    expect![[r#"
                    Key: /a
                    Created-Index: 8
                    Modified-Index: 9
                    PrevNode.Value: old
                    TTL: 0
                    Index: 9
                "#]],
                ),
            ],
        );
        let body = r#"{"action":"get","node":{"dir":true,"nodes":[{"key":"/d","dir":true,"modifiedIndex":4,"createdIndex":4}]}}"#;
        check(
            body,
            &[(
                "json",
                expect![[r#"
                {"action":"get","node":{"key":"","dir":true,"value":"","nodes":[{"key":"/d","dir":true,"value":"","nodes":null,"createdIndex":4,"modifiedIndex":4}],"createdIndex":0,"modifiedIndex":0},"prevNode":null}
            "#]],
            )],
        );
    }
}
