//! Lets an exhaustive search compare raft messages. The generator derives no `Hash` for a message
//! that contains itself. No shipped binary has this module.

use std::hash::{Hash, Hasher};

use prost::Message as _;

use crate::raftpb::Message;

impl Hash for Message {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.encode_to_vec().hash(hasher);
    }
}
