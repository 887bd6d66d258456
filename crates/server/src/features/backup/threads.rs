//! The threads that call the backup's workers.
//!
//! *Invariants.* The threads are never joined, because a request to a silent store takes seconds to
//! time out. After a stop they hold none of the member's files, and end with their current turn.

use std::sync::Arc;
use std::time::Duration;

use backup::{
    Activity, Archive, Backup, Bucket, Destination, Surveyor, Upkeep, Uploader, Verifier,
};
use base::Clock;
use bucket::{Access, Location};
use encryption::Recipient;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use super::keys;
use super::source::MemberSource;

/// Why uploads cannot begin.
#[derive(Debug, thiserror::Error)]
enum DestinationError {
    #[error("--backup-to: {0}")]
    Location(#[from] bucket::LocationError),
    #[error("{0}; nothing is uploaded")]
    Key(#[from] keys::KeyError),
    #[error(transparent)]
    Store(#[from] backup::BucketError),
}

/// How often the flags' files are read again while they are unusable. They may be mounted late.
const SETUP_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the threads share.
pub(super) struct Threads {
    backup: Arc<Backup>,
    source: Arc<MemberSource>,
    flags: config::Backup,
    clock: Arc<dyn Clock>,
    /// The public keys in use, once they have been read.
    pub(super) recipients: Mutex<Option<Vec<Recipient>>>,
    is_stopped: Mutex<bool>,
    stopped: Condvar,
    /// Notified when the uploader has ended.
    finished: Notify,
}

impl Threads {
    pub(super) fn start(
        backup: &Arc<Backup>,
        source: &Arc<MemberSource>,
        flags: config::Backup,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let (backup, source) = (Arc::clone(backup), Arc::clone(source));
        let (recipients, is_stopped, stopped, finished) = Default::default();
        let threads = Arc::new(Self {
            backup,
            source,
            flags,
            clock,
            recipients,
            is_stopped,
            stopped,
            finished,
        });
        threads.spawn("backup-log", Activity::Upload, |threads| {
            threads.upload();
            threads.finished.notify_one();
        });
        threads
    }

    pub(super) fn stop(&self) {
        *self.is_stopped.lock() = true;
        self.stopped.notify_all();
    }

    /// Stops the threads, and waits for the upload of the last entries unless the store is failing.
    pub(super) async fn finish(&self) {
        self.stop();
        let status = self.backup.status();
        if status.is_uploading && !status.failing.contains(&Activity::Upload) {
            self.finished.notified().await;
        }
    }

    fn spawn(
        self: &Arc<Self>,
        name: &str,
        activity: Activity,
        run: impl FnOnce(&Arc<Self>) + Send + 'static,
    ) {
        let (threads, builder) = (Arc::clone(self), std::thread::Builder::new().name(name.into()));
        if let Err(error) = builder.spawn(move || run(&threads)) {
            let message = format!("cannot start the thread {name}: {error}; restart the member");
            self.backup.note(&*self.source, activity, Err(message));
        }
    }

    /// Waits for `pause`. Returns false if the threads must end.
    fn sleep(&self, pause: Duration) -> bool {
        let mut is_stopped = self.is_stopped.lock();
        self.stopped.wait_while_for(&mut is_stopped, |is_stopped| !*is_stopped, pause);
        !*is_stopped
    }

    /// Repeats `attempt` until it succeeds. Returns `None` if the threads must end first.
    fn set_up<T, E: std::error::Error>(
        &self,
        activity: Activity,
        attempt: impl Fn() -> Result<T, E>,
    ) -> Option<T> {
        loop {
            match attempt() {
                Ok(result) => return Some(result),
                Err(error) => self.backup.note(&*self.source, activity, Err(error.to_string())),
            }
            self.sleep(SETUP_RETRY_PAUSE).then_some(())?;
        }
    }

    fn destination(&self) -> Result<Destination, DestinationError> {
        let location = Location::parse(&self.flags.to)?;
        let recipients = keys::recipients(self.flags.encrypt_to.as_deref())?;
        let bucket = bucket::open(&location, Access::Member)?;
        Ok(Destination { bucket, recipients })
    }

    fn reader(&self, bucket: Arc<dyn Bucket>, identities: Vec<encryption::Identity>) -> Archive {
        Archive { bucket, identities, excluded: Vec::new(), clock: self.clock.clone() }
    }

    fn upload(self: &Arc<Self>) {
        let Some(destination) = self.set_up(Activity::Upload, || self.destination()) else {
            return;
        };
        *self.recipients.lock() = Some(destination.recipients.clone());
        let mut upkeep = Upkeep::new(self.backup.clone(), self.source.clone(), destination.clone());
        self.spawn("backup-upkeep", Activity::Base, move |it| while it.sleep(upkeep.turn()) {});
        let archive = self.reader(Arc::clone(&destination.bucket), Vec::new());
        let mut surveyor = Surveyor::new(self.backup.clone(), self.source.clone(), archive);
        self.spawn("backup-survey", Activity::Base, move |it| while it.sleep(surveyor.turn()) {});
        if !self.flags.verify_interval.is_zero() {
            let destination = destination.clone();
            self.spawn("backup-verify", Activity::Verify, |it| it.verify(destination));
        }
        let mut uploader = Uploader::new(self.backup.clone(), self.source.clone(), destination);
        let flag = self.flags.encrypt_to.as_deref();
        let mut reloader = keys::Reloader::new(flag.unwrap_or_default());
        while self.sleep(uploader.turn()) {
            if let Some(recipients) = reloader.poll(|| keys::recipients(flag)) {
                *self.recipients.lock() = Some(recipients.clone());
                uploader.set_recipients(recipients);
            }
        }
        uploader.finish();
    }

    fn verify(&self, Destination { bucket, recipients }: Destination) {
        let read = || keys::identities(&self.flags.identity_file, &recipients);
        let Some(identities) = self.set_up(Activity::Verify, read) else { return };
        let archive = self.reader(bucket, identities);
        let mut verifier = Verifier::new(self.backup.clone(), self.source.clone(), archive);
        let mut reloader = keys::Reloader::new(&self.flags.identity_file);
        while self.sleep(verifier.turn()) {
            if let Some(identities) = reloader.poll(read) {
                verifier.set_identities(identities);
            }
        }
    }
}
