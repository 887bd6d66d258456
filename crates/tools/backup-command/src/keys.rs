//! Reads the keys of one revision from a restored state.

use bytes::Bytes;
use cli::failure::{Outcome, fail};
use explore::Span;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use store::View;

/// The keys of one revision.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) view: &'a View,
    pub(crate) revision: i64,
}

impl Keys<'_> {
    /// Passes each key in `span` to `visit`, in order, and returns their number.
    pub(crate) fn each(
        self,
        span: &Span,
        keys_only: bool,
        visit: &mut dyn FnMut(KeyValue) -> Outcome,
    ) -> Outcome<i64> {
        let (key, range_end) = (span.start.clone(), span.range_end());
        self.read(RangeRequest { key, range_end, keys_only, ..RangeRequest::default() }, visit)
    }

    /// Reads one key.
    pub(crate) fn get(self, key: &Bytes) -> Outcome<Option<KeyValue>> {
        let mut found = None;
        self.read(RangeRequest { key: key.clone(), ..RangeRequest::default() }, &mut |row| {
            found = Some(row);
            Ok(())
        })?;
        Ok(found)
    }

    fn read(
        self,
        request: RangeRequest,
        visit: &mut dyn FnMut(KeyValue) -> Outcome,
    ) -> Outcome<i64> {
        let (request, mut outcome) = (RangeRequest { revision: self.revision, ..request }, Ok(()));
        let summary = self.view.range(&request, &mut |row| {
            if outcome.is_ok() {
                outcome = proto::decode(row).map_err(fail).and_then(&mut *visit);
            }
        });
        outcome.and(summary.map(|summary| summary.count).map_err(fail))
    }
}
