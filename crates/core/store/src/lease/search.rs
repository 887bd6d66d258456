//! Lets an exhaustive search copy and compare lessors. No shipped binary has this module.

use std::hash::{Hash, Hasher};

use super::Lessor;

impl Lessor {
    /// Replaces the state of this lessor with that of `other`, which must be another lessor.
    pub fn copy_from(&self, other: &Self) {
        self.state.lock().clone_from(&other.state.lock());
    }
}

impl Clone for Lessor {
    fn clone(&self) -> Self {
        let copy = Self::default();
        copy.copy_from(self);
        copy
    }
}

impl Hash for Lessor {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.state.lock().hash(hasher);
    }
}
