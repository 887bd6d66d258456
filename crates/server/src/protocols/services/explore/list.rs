//! Lists one level of the key tree. A directory is counted from the index's totals and then
//! skipped, so the cost depends on the entries in the page, not on the keys below them.

use base::Revision;
use base::key::prefix_end;
use bytes::Bytes;
use grpc::Status;
use keyspace::{Level, PAGE_BYTES_MAX, PAGE_ITEMS, page_items};
use proto::etcdserverpb::ResponseHeader;
use proto::quorate::v1::{ListEntry, ListRequest, ListResponse};
use store::auth::Readable;
use store::{ReadError, View};

use super::Job;
use super::walk::{self, Ranges};

/// The entries that one step lists. A job can pause for writes only between steps, so they are few.
const STEP_ENTRIES: usize = 8;

/// The `range_end` of a range without an upper bound.
const UNBOUNDED: &[u8] = &[0];

pub(in crate::protocols::services) struct List {
    level: Level,
    readable: Readable,
    at: Revision,
    limit: usize,
    /// The readable ranges after the last entry.
    rest: Ranges,
    key_bytes: usize,
    page: ListResponse,
}

impl Job for List {
    type Request = ListRequest;
    type Response = ListResponse;

    fn revision(request: &ListRequest) -> i64 {
        request.revision
    }

    fn start(request: &ListRequest, readable: &Readable, at: Revision) -> Result<Self, Status> {
        walk::check_access(readable, &request.prefix)?;
        Ok(Self {
            level: Level::new(&request.prefix, &request.separator),
            readable: readable.clone(),
            at,
            limit: page_items(request.limit, PAGE_ITEMS),
            rest: walk::ranges(readable, &request.prefix, &request.start),
            key_bytes: 0,
            page: ListResponse::default(),
        })
    }

    fn step(&mut self, view: &View) -> Result<bool, ReadError> {
        for _ in 0..STEP_ENTRIES {
            if !self.add_entry(view)? {
                self.page.keys = self.count(view, self.level.prefix())?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn finish(self, header: ResponseHeader) -> Result<ListResponse, Status> {
        Ok(ListResponse { header: Some(header), ..self.page })
    }
}

impl List {
    /// Adds the next entry, or drops an exhausted range. Returns false if the page is complete.
    fn add_entry(&mut self, view: &View) -> Result<bool, ReadError> {
        let Some((from, range_end)) = self.rest.front() else { return Ok(false) };
        let Some((key, live)) = view.first_key((from, range_end), self.at)? else {
            self.rest.pop_front();
            return Ok(true);
        };
        let directory = self.level.directory_of(&key).map(Bytes::copy_from_slice);
        if self.page.entries.len() >= self.limit || self.key_bytes >= PAGE_BYTES_MAX {
            self.page.next = directory.unwrap_or(key);
            return Ok(false);
        }
        let entry = match directory {
            Some(key) => {
                self.skip_to(prefix_end(&key));
                let keys = self.count(view, &key)?;
                ListEntry { key, is_directory: true, keys, ..ListEntry::default() }
            }
            None => {
                self.skip_to([&key[..], &[0]].concat());
                let (bytes, mod_revision) = (live.bytes as i64, live.modified.main.get());
                let version = live.version;
                ListEntry { key, is_directory: false, keys: 1, bytes, mod_revision, version }
            }
        };
        self.key_bytes += entry.key.len();
        self.page.entries.push(entry);
        Ok(true)
    }

    /// Removes all keys before the `range_end` `next` from the remaining ranges.
    fn skip_to(&mut self, next: Vec<u8>) {
        if next == UNBOUNDED {
            return self.rest.clear();
        }
        while self.rest.pop_front_if(|(_, end)| **end != *UNBOUNDED && **end <= *next).is_some() {}
        if let Some((from, _)) = self.rest.front_mut().filter(|(from, _)| **from < *next) {
            *from = next.into();
        }
    }

    fn count(&self, view: &View, prefix: &[u8]) -> Result<i64, ReadError> {
        walk::count(view, &walk::ranges(&self.readable, prefix, &[]), self.at)
    }
}
