//! Turns a time into a log index, by passing the times of a whole timeline to a [`Search`].
//!
//! *Invariants.* A name has only an upper bound for the times in its object. A segment is read
//! where more is needed: around the requested time, and where one clock follows another.

use base::LogIndex;
use proto::etcdserverpb::InternalRaftRequest;
use proto::raftpb::{Entry, EntryType};

use super::Archive;
use super::candidates::{Found, Search, Span};
use super::error::RestoreError;
use crate::TOLERANCE_MS;
use crate::name::{Base, Segment};
use crate::timeline::{Listed, Timeline};

/// Object stores round their times down to seconds.
const STORE_ROUNDING_MS: u64 = 1000;

/// One of the objects that together cover a timeline.
#[derive(Clone, Copy)]
struct Link {
    /// The index after which the object begins, or that of a base.
    from: LogIndex,
    /// What the name says.
    span: Span,
    /// `None` for a base.
    writer: Option<u32>,
}

/// The longest segments from the start to the end, and the bases that the log does not reach.
fn chain(timeline: &Timeline) -> Vec<Link> {
    let span = |index, revision, latest_ms| Span { index, revision, latest_ms, ..Span::default() };
    let bases = timeline.bases.iter().map(|base| {
        let Base { at, revision, time_ms, .. } = base.parts;
        Link { from: at.index, span: span(at.index, revision, time_ms), writer: None }
    });
    let segments = timeline.segments.iter().map(|segment| {
        let Segment { from, to, revision, time_ms, writer, .. } = segment.parts;
        Link { from: from.index, span: span(to.index, revision, time_ms), writer: Some(writer) }
    });
    let mut links: Vec<Link> = bases.chain(segments).collect();
    links.sort_by_key(|it| (it.from, it.writer.is_some(), std::cmp::Reverse(it.span.index)));
    links.dedup_by(|next, previous| next.span.index <= previous.span.index);
    links
}

impl Archive {
    /// Finds the state that `search` asks for, or fails with the candidates.
    pub(super) fn find(&self, timeline: &Timeline, search: Search) -> Result<Found, RestoreError> {
        match self.search(timeline, search.clone()) {
            // Merging has replaced a segment since the listing.
            Err(RestoreError::Ambiguous(it))
                if matches!(it.cause, Some(RestoreError::Vanished(_))) =>
            {
                self.search(&self.timeline(timeline.id)?, search)
            }
            result => result,
        }
    }

    fn search(&self, timeline: &Timeline, mut search: Search) -> Result<Found, RestoreError> {
        let (links, wanted_ms) = (chain(timeline), search.wanted_ms);
        let is_smooth = |one: &Link, next: &Link| {
            let (one_ms, next_ms) = (one.span.latest_ms, next.span.latest_ms);
            one.writer == next.writer
                && one_ms <= next_ms
                && !(one_ms..next_ms).contains(&wanted_ms)
        };
        for (at, link) in links.iter().enumerate() {
            if link.from > search.index() {
                if let Some(gap) = timeline.gap_after(search.index()).filter(|_| at > 0) {
                    search.lacks(RestoreError::Missing { timeline: timeline.id, gap });
                }
                search.push(Span { index: link.from, ..link.span });
            }
            let is_name_enough = links[..at].last().is_some_and(|it| is_smooth(it, link))
                && links.get(at + 1).is_some_and(|it| is_smooth(link, it))
                && (link.span.latest_ms <= wanted_ms || !search.is_open());
            if !is_name_enough {
                self.read_until(timeline, link.span.index, &mut search)?;
            }
            if search.index() < link.span.index {
                search.push(link.span);
            }
        }
        search.finish(timeline)
    }

    /// Passes on the entries up to `last`, as far as any segment with them can be read.
    fn read_until(
        &self,
        timeline: &Timeline,
        last: LogIndex,
        search: &mut Search,
    ) -> Result<(), RestoreError> {
        let (mut tried, mut cause) = (Vec::new(), None);
        while search.index() < last {
            let usable = timeline
                .segments
                .iter()
                .filter(|it| it.parts.continues(search.index()) && !tried.contains(&it.parts));
            // The link itself is preferred, so that its times are compared with its neighbours'.
            let Some(segment) =
                usable.min_by_key(|it| it.parts.to.index.get().abs_diff(last.get()))
            else {
                cause.into_iter().for_each(|cause| search.lacks(cause));
                break;
            };
            tried.push(segment.parts);
            match self.read_spans(timeline, segment, last, search) {
                Err(error) if error.is_about_one_object() => cause = Some(error),
                result => result?,
            }
        }
        Ok(())
    }

    fn read_spans(
        &self,
        timeline: &Timeline,
        segment: &Listed<Segment>,
        last: LogIndex,
        search: &mut Search,
    ) -> Result<(), RestoreError> {
        let (_, mut decoder, mut batch) = self.seek(timeline.id, segment, search.index())?;
        // The entries existed when the store received them, and they exist now.
        let stored_ms = Some(segment.object.modified_ms).filter(|it| *it != 0).unwrap_or(u64::MAX);
        let existed_ms = stored_ms.saturating_add(STORE_ROUNDING_MS).min(self.clock.unix_ms());
        let damaged = |what| RestoreError::damaged(&segment.object.name, what);
        while search.index() < last
            && let Some(record) = decoder.next().map_err(damaged)?
        {
            let Some(entry) = batch.take(record) else { continue };
            let index = LogIndex(entry.index());
            let setbacks = timeline.setbacks.iter().rev().take_while(|it| it.index >= index);
            let existed_ms = setbacks.map(|it| it.time_ms).fold(existed_ms, u64::min);
            let earliest_ms = batch.earliest_ms.unwrap_or(batch.time_ms);
            search.push(Span {
                index,
                revision: batch.revision,
                earliest_ms,
                latest_ms: batch.time_ms,
                is_refuted: earliest_ms.saturating_sub(existed_ms) > TOLERANCE_MS,
                is_inert: is_inert(&entry),
            });
        }
        Ok(())
    }
}

/// Whether an entry leaves keys, leases, users and roles alone. Each start of a cluster writes such
/// entries at unknown times.
fn is_inert(entry: &Entry) -> bool {
    entry.r#type() != EntryType::EntryNormal
        || entry.data().is_empty()
        || proto::decode::<InternalRaftRequest>(entry.data()).is_ok_and(|request| {
            request.cluster_member_attr_set.is_some()
                || request.cluster_version_set.is_some()
                || request.lease_checkpoint.is_some()
                || request.authenticate.is_some()
        })
}
