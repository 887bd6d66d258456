//! Keeps the rows of unsent events readable across a compaction, for a limited time.
//!
//! ```text
//!  lagging watcher ─► hold ───────────► hold ───────────► the current hold
//!                      │ compaction 1    │ compaction 2
//!       references ─► pin ─► view       pin ─► view
//! ```
//!
//! *Invariants.*
//! 1. All references that are made between two compactions share one pin. They read the newest
//!    view, and hold no pages, until the second compaction gives the pin the view before it.
//! 2. A hold links only to a pin that has a view, so a chain has at most [`VIEWS_MAX`] links.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Moment, Revision};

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
    /// The hold that links to the pin.
    hold: Weak<Hold>,
}

impl Retained {
    fn unlink(&self) {
        drop(self.hold.upgrade().and_then(|hold| hold.link.lock().take()));
    }
}

impl Drop for Retained {
    fn drop(&mut self) {
        self.unlink();
    }
}

/// Keeps the history for a lagging watcher across all compactions after the hold was taken.
#[derive(Debug, Default)]
pub struct Hold {
    /// The pin of the next compaction, and the hold for those after it.
    link: Mutex<Option<(Arc<Pin>, Arc<Self>)>>,
}

impl Hold {
    /// The newest retained view that has `revision`, with its pin and the hold that links to it.
    /// This counts as a read of every view in the chain, because the watcher will need them too.
    pub fn find(self: &Arc<Self>, revision: Revision) -> Option<(Arc<View>, Arc<Pin>, Arc<Self>)> {
        let (mut hold, mut found) = (Arc::clone(self), None);
        loop {
            let Some((pin, next)) = hold.link.lock().clone() else { return found };
            let has_revision =
                |view: &Arc<View>| (view.compact_revision()..=view.revision()).contains(&revision);
            if let Some(view) = pin.view().ok().filter(has_revision) {
                found = Some((view, pin, hold));
            }
            hold = next;
        }
    }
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
    pub(super) hold: Arc<Hold>,
    /// The pins that have a view, oldest first.
    pub(super) earlier: Vec<Weak<Pin>>,
}

impl Pins {
    pub(super) fn new(store: Weak<Shared>) -> Self {
        let current = Arc::new(Pin { store, retained: Mutex::new(None) });
        Self { current, hold: Arc::default(), earlier: Vec::new() }
    }

    /// Gives `view` to the existing references and holds, and starts a new pin and hold.
    pub(super) fn keep(&mut self, view: Charged<Arc<View>>) {
        let hold = Arc::downgrade(&self.hold);
        *self.current.retained.lock() = Some(Retained { view, unread_since: None, hold });
        self.earlier.push(Arc::downgrade(&self.current));
        let Self { current, hold, .. } = Self::new(self.current.store.clone());
        let pin = std::mem::replace(&mut self.current, current);
        *self.hold.link.lock() = Some((pin, Arc::clone(&hold)));
        self.hold = hold;
        self.earlier.retain(|pin| pin.strong_count() > 0);
        if self.earlier.len() > VIEWS_MAX
            && let Some(oldest) = self.earlier.remove(0).upgrade()
        {
            *oldest.retained.lock() = None;
        }
    }

    /// Takes all views from the holds, and leaves them to the references.
    pub(super) fn unlink(&self) {
        for pin in self.earlier.iter().filter_map(Weak::upgrade) {
            pin.retained.lock().iter().for_each(Retained::unlink);
        }
    }

    pub(super) fn release(&mut self, now: Moment, is_due: impl Fn(&View, Duration) -> bool) {
        let is_due =
            |it: &mut Retained| is_due(&it.view.value, now - *it.unread_since.get_or_insert(now));
        let stays = |pin: Arc<Pin>| pin.retained.lock().take_if(is_due).is_none();
        self.earlier.retain(|pin| pin.upgrade().is_some_and(stays));
    }
}
