//! The backup of a simulated member: the server's workers, and the source that they read from.

use std::sync::Arc;
use std::time::Duration;

use backup::{Backup, Bucket, Destination, Event, Report, Source, Upkeep, Uploader};
use base::{ClusterId, LogIndex, MemberId};
use parking_lot::Mutex;
use store::Shared;

/// What the workers see of their member during one turn.
#[derive(Default)]
pub(crate) struct Sight {
    pub(crate) leader: MemberId,
    /// The cluster's commit index, if a leader would confirm it to this member.
    pub(crate) committed: Option<LogIndex>,
    pub(crate) shared: Option<Arc<Shared>>,
}

struct Window {
    identity: (MemberId, ClusterId),
    sight: Mutex<Sight>,
    events: Mutex<Vec<Event>>,
}

impl Source for Window {
    fn identity(&self) -> (MemberId, ClusterId) {
        self.identity
    }

    fn leader(&self) -> MemberId {
        self.sight.lock().leader
    }

    fn committed(&self) -> Option<LogIndex> {
        self.sight.lock().committed
    }

    fn view(&self) -> Option<Arc<store::View>> {
        self.sight.lock().shared.as_ref().map(|shared| shared.view())
    }

    fn inode(&self) -> Option<u64> {
        None
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn event(&self, event: Event) {
        self.events.lock().push(event);
    }
}

/// One of the backup's workers. In a server, these run on separate threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Worker {
    Uploader,
    Upkeep,
}

/// The backup of one process.
pub(crate) struct Workers {
    pub(crate) backup: Arc<Backup>,
    window: Arc<Window>,
    uploader: Uploader,
    upkeep: Upkeep,
}

impl Workers {
    pub(crate) fn new(
        setup: backup::Setup,
        identity: (MemberId, ClusterId),
        bucket: Arc<dyn Bucket>,
    ) -> Self {
        let backup = Arc::new(Backup::new(setup));
        let window =
            Arc::new(Window { identity, sight: Mutex::default(), events: Mutex::default() });
        let source = Arc::clone(&window) as Arc<dyn Source>;
        let destination = Destination { bucket, recipients: Vec::new() };
        let uploader = Uploader::new(Arc::clone(&backup), Arc::clone(&source), destination.clone());
        let upkeep = Upkeep::new(Arc::clone(&backup), source, destination);
        Self { backup, window, uploader, upkeep }
    }

    /// Runs one turn, and returns the time until the next one and the events for the log.
    pub(crate) fn turn(&mut self, worker: Worker, sight: Sight) -> (Duration, Vec<Event>) {
        *self.window.sight.lock() = sight;
        let pause = match worker {
            Worker::Uploader => self.uploader.turn(),
            Worker::Upkeep => self.upkeep.turn(),
        };
        *self.window.sight.lock() = Sight::default();
        (pause, std::mem::take(&mut self.window.events.lock()))
    }

    /// What this member tells the others.
    pub(crate) fn report(&self) -> Report {
        self.backup.report(&*self.window)
    }
}
