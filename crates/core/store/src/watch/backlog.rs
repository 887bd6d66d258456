//! The revisions that are applied, but not yet published to their watchers.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Revision;

use crate::mvcc::{Change, View};
use crate::sync::Mutex;

/// The arguments of a postponed [`super::Hub::publish`].
pub(super) struct Unpublished {
    pub(super) view: Arc<View>,
    pub(super) changes: Vec<Change>,
    pub(super) has_more: bool,
}

/// A queue in revision order. The apply worker bounds it to two batches of entries.
#[derive(Default)]
pub(super) struct Backlog(Mutex<VecDeque<Unpublished>>);

impl Backlog {
    pub(super) fn push(&self, next: Unpublished) {
        self.0.lock().push_back(next);
    }

    pub(super) fn oldest(&self) -> Option<Revision> {
        self.0.lock().front().map(|it| it.view.revision())
    }

    pub(super) fn newest(&self) -> Option<Revision> {
        self.0.lock().back().map(|it| it.view.revision())
    }

    pub(super) fn pop(&self) -> Option<Unpublished> {
        self.0.lock().pop_front()
    }
}
