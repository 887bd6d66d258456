//! A member of the cluster, and its JSON form.

use base::MemberId;
use base::go::json_string;
use serde::{Deserialize, Deserializer};

/// A member, in the form used by the database, by `GET /members` and by conf changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Member {
    /// The member's ID, which never changes.
    #[serde(deserialize_with = "read_id")]
    pub id: MemberId,
    /// The URLs at which other members reach this member.
    #[serde(rename = "peerURLs", default, deserialize_with = "or_default")]
    pub peer_urls: Vec<String>,
    /// Whether the member is a non-voting learner.
    #[serde(rename = "isLearner", default, deserialize_with = "or_default")]
    pub is_learner: bool,
    /// The member's name. Empty until the member has started.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The URLs at which clients reach the member. Empty until the member has published them.
    #[serde(rename = "clientURLs", default, deserialize_with = "or_default")]
    pub client_urls: Vec<String>,
}

fn read_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<MemberId, D::Error> {
    u64::deserialize(deserializer).map(MemberId)
}

/// Deserializes `null` as the default value, because Go writes `null` for a nil slice.
pub fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl Member {
    /// Encodes the member as JSON, byte for byte as etcd does.
    pub fn to_json(&self) -> String {
        let mut json = format!(r#"{{"id":{},"peerURLs":"#, self.id.0);
        write_list(&mut json, &self.peer_urls);
        if self.is_learner {
            json.push_str(r#","isLearner":true"#);
        }
        if !self.name.is_empty() {
            json.push_str(r#","name":"#);
            json_string(&mut json, &self.name);
        }
        if !self.client_urls.is_empty() {
            json.push_str(r#","clientURLs":"#);
            write_list(&mut json, &self.client_urls);
        }
        json.push('}');
        json
    }

    /// Decodes a member from etcd's JSON.
    pub fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Whether the member has ever started.
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }
}

fn write_list(json: &mut String, list: &[String]) {
    if list.is_empty() {
        json.push_str("null");
        return;
    }
    for (at, text) in list.iter().enumerate() {
        json.push(if at == 0 { '[' } else { ',' });
        json_string(json, text);
    }
    json.push(']');
}
