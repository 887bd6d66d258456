//! Serves `List`, `Usage`, `Find` and `History` of `quorate.v1`.
//!
//! ```text
//!  request ─► reserve memory ─► revision, readable ranges ─► slice ─► slice ─► … ─► one page
//! ```
//!
//! *Invariants.*
//! 1. The work runs on its own pool, in short slices. So requests take turns, a cancelled request
//!    stops after its current slice, and no view stays pinned between slices.
//! 2. A page is computed again if the caller's permissions changed meanwhile.

mod find;
mod history;
mod list;
mod usage;
mod walk;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::Revision;
use grpc::wire::Encoding;
use grpc::{EncodedResponse, Status};
use node::requests::Rejected;
use node::requests::plan::Request;
use proto::etcdserverpb::ResponseHeader;
use store::auth::Readable;
use store::{ReadError, View};

use super::{Admitted, long_read};
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::resources::memory::{Purpose, Reserved};
use crate::state::newest_view::NEWER_VIEWS_MAX;

pub(super) use find::Find;
pub(super) use history::History;
pub(super) use list::List;
pub(super) use usage::Usage;

/// How long a job works before the next request gets the thread.
const SLICE_TIME: Duration = Duration::from_millis(2);

/// A job leaves its core idle for `PAUSE` after each `BURST` of work. On a machine with few cores,
/// the threads of a write would otherwise wait for the scheduler to interrupt the job.
const BURST: Duration = Duration::from_micros(150);
const PAUSE: Duration = Duration::from_micros(200);

/// The memory for a page, its encoding, and a batch of keys.
const PAGE_MEMORY_BYTES: usize = 4 << 20;

/// The computation of one page.
pub(super) trait Job: Sized + Send + 'static {
    type Request: Request + Send + 'static;
    type Response: prost::Message;

    /// The memory that the job needs in addition to its page.
    const EXTRA_MEMORY_BYTES: usize = 0;

    /// The revision that the page must be read at, or 0 for the latest.
    fn revision(request: &Self::Request) -> i64;

    /// Prepares to read revision `at`.
    fn start(request: &Self::Request, readable: &Readable, at: Revision) -> Result<Self, Status>;

    /// Does a small amount of work, and returns whether the page is complete.
    fn step(&mut self, view: &View) -> Result<bool, ReadError>;

    fn finish(self, header: ResponseHeader) -> Result<Self::Response, Status>;
}

/// Serves a request.
pub(super) async fn serve<J: Job>(
    (permit, request): Admitted<'_, J::Request>,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    let request = Arc::new(request);
    permit.read(&*request, |api| page::<J>(api, permit, Arc::clone(&request), encoding)).await
}

async fn page<J: Job>(
    api: &Arc<Api>,
    permit: &Permit,
    request: Arc<J::Request>,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    let bytes = PAGE_MEMORY_BYTES + J::EXTRA_MEMORY_BYTES;
    let reserved = Arc::new(api.memory.reserve(Purpose::Selection, bytes).await?);
    let asked = J::revision(&request);
    let mut obstacle = Rejected::Compacted;
    for _ in 0..NEWER_VIEWS_MAX {
        let (latest, at) = {
            let view = api.store.view();
            (view.revision(), view.read_at(asked).map_err(|error| api.damage.status(error))?)
        };
        let readable = Arc::new(permit.readable(&*request).await?);
        let (moved, allowed) = (Arc::clone(&request), Arc::clone(&readable));
        let job = api.explorers.run(move || J::start(&moved, &allowed, at)).await??;
        let job = match complete(api, job, &reserved).await? {
            Ok(job) => job,
            // The next attempt reads a newer revision, or rejects the one that was asked for.
            Err(ReadError::Compacted) => continue,
            Err(error) => return Err(api.damage.status(error)),
        };
        if permit.readable(&*request).await? != *readable {
            obstacle = Rejected::AuthOldRevision;
            continue;
        }
        let response = job.finish(api.member.header(latest))?;
        let reserved = Arc::into_inner(reserved).unwrap_or_default();
        return Ok(long_read::encode_in_memory(api, &response, reserved, encoding));
    }
    Err(obstacle.into())
}

/// Runs a job to its end.
async fn complete<J: Job>(
    api: &Api,
    mut job: J,
    reserved: &Arc<Reserved>,
) -> Result<Result<J, ReadError>, Status> {
    loop {
        // The slice shares the reservation, because it may outlive the request.
        let (store, reserved) = (Arc::clone(&api.store), Arc::clone(reserved));
        let slice = move || {
            let (_reserved, view, began) = (reserved, store.view(), Instant::now());
            let mut resumed = began;
            while !job.step(&view)? {
                if began.elapsed() >= SLICE_TIME {
                    return Ok((job, false));
                }
                if resumed.elapsed() >= BURST {
                    std::thread::sleep(PAUSE);
                    resumed = Instant::now();
                }
            }
            Ok((job, true))
        };
        match api.explorers.run(slice).await? {
            Ok((complete, true)) => return Ok(Ok(complete)),
            Ok((unfinished, false)) => job = unfinished,
            Err(error) => return Ok(Err(error)),
        }
    }
}
