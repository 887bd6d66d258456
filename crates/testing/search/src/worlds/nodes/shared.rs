//! Values that many states share, and that are hashed only once.

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use crate::fingerprint;

/// An immutable value with its fingerprint.
pub(super) struct Shared<T>(Rc<(u128, T)>);

impl<T: Hash> Shared<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Rc::new((fingerprint(&value), value)))
    }

    pub(super) fn fingerprint(&self) -> u128 {
        self.0.0
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.1
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.0.hash(hasher);
    }
}
