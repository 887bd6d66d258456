//! Loads the v2 store from the database.

use prost::Message as _;

use super::event::Event;
use super::node::{Content, Node};
use super::tree::NodeRow;
use super::{State, V2};
use crate::backend::Tables;
use crate::error::Damage;
use crate::schema;
use crate::sync::Mutex;

impl V2 {
    /// Loads bucket `v2`. A missing bucket yields an empty store.
    pub(crate) fn load(tables: &Tables) -> Result<Self, Damage> {
        let mut state = State::default();
        let buckets = tables.database.buckets()?;
        if !buckets.iter().any(|bucket| bucket == schema::V2) {
            return Ok(Self::default());
        }
        for (key, row) in tables.bucket_rows(schema::V2)? {
            let damaged = |what: String| Damage::row(schema::V2, &key, what);
            if key.starts_with(b"/") {
                let row = NodeRow::decode(row).map_err(|error| damaged(error.to_string()))?;
                let content = match row.value {
                    Some(value) => Content::Value(value),
                    None => Content::Children(Default::default()),
                };
                let NodeRow { created, modified, expiration, .. } = row;
                state.tree.restore(&key, Node { created, modified, expiration, content });
            } else if key == schema::V2_INDEX {
                let index = schema::read_number(&row);
                state.tree.set_index(
                    index.ok_or_else(|| damaged("the value is not an 8-byte number".to_owned()))?,
                );
            } else {
                let event = Event::decode(row).map_err(|error| damaged(error.to_string()))?;
                state.history.restore(event);
            }
        }
        Ok(Self { state: Mutex::new(state) })
    }
}

impl std::fmt::Debug for V2 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("V2").field("index", &self.index()).finish()
    }
}
