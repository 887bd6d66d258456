//! Keeps the rows of unsent events readable across a compaction, for a limited time.
//!
//! *Invariants.* All references that are made between two compactions share one pin. They read the
//! newest view, and hold no pages, until the second compaction gives the pin the view before it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::Moment;

use super::memory::Charged;
use crate::sync::Mutex;
use crate::{ReadError, Shared, View};

/// The most views that are retained for unsent events. One more releases the oldest.
pub(super) const VIEWS_MAX: usize = 8;

/// Provides the view from which a reference is read.
#[derive(Debug)]
pub struct Pin {
    store: Weak<Shared>,
    pub(super) retained: Mutex<Option<Retained>>,
}

#[derive(Debug)]
pub(super) struct Retained {
    view: Charged<Arc<View>>,
    unread_since: Option<Moment>,
}

impl Pin {
    pub(super) fn view(&self) -> Result<Arc<View>, ReadError> {
        // In this order, because a compaction fills the pin before its own view becomes visible.
        let newest = self.store.upgrade().map(|store| store.view());
        let Some(retained) = &mut *self.retained.lock() else {
            return newest.ok_or(ReadError::Compacted);
        };
        retained.unread_since = None;
        Ok(Arc::clone(&retained.view.value))
    }
}

/// The pins of a store.
pub(super) struct Pins {
    pub(super) current: Arc<Pin>,
    /// The pins that have a view, oldest first.
    pub(super) earlier: Vec<Weak<Pin>>,
}

impl Pins {
    pub(super) fn new(store: Weak<Shared>) -> Self {
        Self { current: Arc::new(Pin { store, retained: Mutex::new(None) }), earlier: Vec::new() }
    }

    /// Gives `view` to the existing references, and starts a new pin.
    pub(super) fn keep(&mut self, view: Charged<Arc<View>>) {
        *self.current.retained.lock() = Some(Retained { view, unread_since: None });
        self.earlier.push(Arc::downgrade(&self.current));
        self.current = Self::new(self.current.store.clone()).current;
        self.earlier.retain(|pin| pin.strong_count() > 0);
        if self.earlier.len() > VIEWS_MAX
            && let Some(oldest) = self.earlier.remove(0).upgrade()
        {
            *oldest.retained.lock() = None;
        }
    }

    pub(super) fn release(&mut self, now: Moment, is_due: impl Fn(&View, Duration) -> bool) {
        let is_due =
            |it: &mut Retained| is_due(&it.view.value, now - *it.unread_since.get_or_insert(now));
        let stays = |pin: Arc<Pin>| pin.retained.lock().take_if(is_due).is_none();
        self.earlier.retain(|pin| pin.upgrade().is_some_and(stays));
    }
}
