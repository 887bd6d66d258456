//! Searches keys in the index, and values in the database.

use std::time::{Duration, Instant};

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use keyspace::{
    PAGE_BYTES_MAX, PAGE_ITEMS, PATTERN_MEMORY_BYTES_MAX, Pattern, PatternError, page_items,
};
use node::requests::Code;
use proto::etcdserverpb::ResponseHeader;
use proto::quorate::v1::{FindMatch, FindRequest, FindResponse};
use store::auth::Readable;
use store::mvcc::Parts;
use store::{Damage, LiveKey, ReadError, View};

use super::Job;
use super::walk::{self, Ranges, Walk};

/// A page ends after this time, so that a client can show progress and never meets its deadline.
const PAGE_TIME_MAX: Duration = Duration::from_millis(500);

/// A step ends after this many bytes of rows. Looking up a row counts as `LOOKUP_BYTES` more.
const STEP_BYTES_MAX: usize = 128 * 1024;
const LOOKUP_BYTES: usize = 2 * 1024;

/// A step also ends when its searches may have taken this many steps of the automaton.
const SEARCH_STEPS_MAX: usize = 4_000_000;

pub(in crate::protocols::services) struct Find {
    pattern: Pattern,
    at: Revision,
    limit: usize,
    began: Instant,
    /// The readable ranges of all pages.
    all_ranges: Ranges,
    walk: Walk<LiveKey>,
    /// The position of the next key in the walk's current batch.
    position: usize,
    page_bytes: usize,
    page: FindResponse,
    failure: Option<PatternError>,
}

fn invalid(error: PatternError) -> Status {
    Status::new(Code::InvalidArgument, error.to_string())
}

impl Job for Find {
    type Request = FindRequest;
    type Response = FindResponse;

    const EXTRA_MEMORY_BYTES: usize = PATTERN_MEMORY_BYTES_MAX;

    fn revision(request: &FindRequest) -> i64 {
        request.revision
    }

    fn start(request: &FindRequest, readable: &Readable, at: Revision) -> Result<Self, Status> {
        walk::check_access(readable, &request.prefix)?;
        let pattern = Pattern::new(request).map_err(invalid)?;
        Ok(Self {
            pattern,
            at,
            limit: page_items(request.limit, PAGE_ITEMS),
            began: Instant::now(),
            all_ranges: walk::ranges(readable, &request.prefix, &[]),
            walk: Walk::new(walk::ranges(readable, &request.prefix, &request.start)),
            position: 0,
            page_bytes: 0,
            page: FindResponse::default(),
            failure: None,
        })
    }

    fn step(&mut self, view: &View) -> Result<bool, ReadError> {
        let is_complete = !self.fill_batch(view)? || self.search_batch(view)?;
        if is_complete {
            self.page.keys = walk::count(view, &self.all_ranges, self.at)?;
        }
        Ok(is_complete)
    }

    fn finish(self, header: ResponseHeader) -> Result<FindResponse, Status> {
        match self.failure {
            Some(error) => Err(invalid(error)),
            None => Ok(FindResponse { header: Some(header), ..self.page }),
        }
    }
}

impl Find {
    /// Reads the next batch if the current one is used up. Returns false at the end of the keys.
    fn fill_batch(&mut self, view: &View) -> Result<bool, ReadError> {
        // The rest of a batch is useless if a compaction has removed its rows.
        view.read_at(self.at.get())?;
        if self.walk.current().is_some_and(|scan| scan.get(self.position).is_some()) {
            return Ok(true);
        }
        let Some(scan) = self.walk.unfinished() else { return Ok(false) };
        self.position = 0;
        scan.advance(view, self.at).map(|()| true)
    }

    /// Searches a part of the current batch. Returns whether the page is full or has failed.
    fn search_batch(&mut self, view: &View) -> Result<bool, ReadError> {
        let Some(scan) = self.walk.current() else { return Ok(false) };
        let is_late = self.page.searched > 0 && self.began.elapsed() >= PAGE_TIME_MAX;
        let (mut read_bytes, mut searched_bytes) = (0, 0);
        while read_bytes < STEP_BYTES_MAX
            && self.pattern.steps(searched_bytes) < SEARCH_STEPS_MAX
            && let Some((key, live)) = scan.get(self.position)
        {
            let is_full = self.page.matches.len() >= self.limit;
            if is_late || is_full || self.page_bytes >= PAGE_BYTES_MAX {
                self.page.next = Bytes::copy_from_slice(key);
                return Ok(true);
            }
            self.position += 1;
            self.page.searched += 1;
            let row;
            let mut value: &[u8] = &[];
            if self.pattern.reads_values() {
                row = view.existing_row(live.modified)?;
                value = Parts::read(&row).ok_or(Damage::RowMalformed(live.modified))?.value;
                read_bytes += LOOKUP_BYTES + row.len();
            }
            searched_bytes += key.len() + value.len();
            let found = match self.pattern.find(key, value) {
                Ok(found) => found,
                Err(error) => {
                    self.failure = Some(error);
                    return Ok(true);
                }
            };
            if let Some(excerpt) = found {
                self.page_bytes += key.len() + excerpt.len();
                self.page.matches.push(FindMatch {
                    key: Bytes::copy_from_slice(key),
                    bytes: live.bytes as i64,
                    mod_revision: live.modified.main.get(),
                    excerpt: Bytes::copy_from_slice(excerpt),
                });
            }
        }
        Ok(false)
    }
}
