//! Sums the sizes of keys and of their history. It reads the index only, never the database.

use base::Revision;
use grpc::Status;
use keyspace::{KeySize, Tally};
use proto::etcdserverpb::ResponseHeader;
use proto::quorate::v1::{UsageRequest, UsageResponse};
use store::auth::Readable;
use store::{KeySpace, ReadError, View};

use super::Job;
use super::walk::{self, Walk};

pub(in crate::protocols::services) struct Usage {
    walk: Walk<KeySpace>,
    at: Revision,
    tally: Tally,
}

impl Job for Usage {
    type Request = UsageRequest;
    type Response = UsageResponse;

    fn revision(_: &UsageRequest) -> i64 {
        0
    }

    fn start(request: &UsageRequest, readable: &Readable, at: Revision) -> Result<Self, Status> {
        walk::check_access(readable, &request.prefix)?;
        let walk = Walk::new(walk::ranges(readable, &request.prefix, &request.start));
        Ok(Self { walk, at, tally: Tally::new(request) })
    }

    fn step(&mut self, view: &View) -> Result<bool, ReadError> {
        let Some(scan) = self.walk.unfinished() else { return Ok(true) };
        scan.advance(view, self.at)?;
        let mut batch = (0..).map_while(|position| scan.get(position));
        Ok(!batch.all(|(key, space)| self.tally.add(key, size(space))))
    }

    fn finish(self, header: ResponseHeader) -> Result<UsageResponse, Status> {
        Ok(UsageResponse { header: Some(header), ..self.tally.finish() })
    }
}

fn size(space: KeySpace) -> KeySize {
    KeySize {
        keys: space.live_bytes.is_some().into(),
        live_bytes: space.live_bytes.unwrap_or(0) as i64,
        history_revisions: space.history_rows as i64,
        history_bytes: space.history_bytes as i64,
    }
}
