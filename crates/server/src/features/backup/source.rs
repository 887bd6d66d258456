//! Gives the backup's workers access to the running member, and logs their events.

use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use backup::{Event, Source};
use base::{ClusterId, LogIndex, MemberId};
use member::Member;
use parking_lot::Mutex;
use storage::datadir::DataDir;
use tokio::runtime::Handle;

/// How long a worker waits for the leader to confirm the commit index.
const READ_INDEX_WAIT_MAX: Duration = Duration::from_secs(2);

/// The member as a [`Source`].
pub(super) struct MemberSource {
    identity: (MemberId, ClusterId),
    /// `None` after the member has stopped, so that a worker which still waits for the store does
    /// not keep the database open.
    member: Mutex<Option<Member>>,
    runtime: Handle,
    dir: DataDir,
}

impl MemberSource {
    pub(super) fn new(member: &Member, dir: DataDir) -> Self {
        let identity = (member.id(), member.cluster_id());
        Self { identity, member: Mutex::new(Some(member.clone())), runtime: Handle::current(), dir }
    }

    pub(super) fn release(&self) {
        self.member.lock().take();
    }
}

impl Source for MemberSource {
    fn identity(&self) -> (MemberId, ClusterId) {
        self.identity
    }

    fn leader(&self) -> MemberId {
        self.member.lock().as_ref().map_or(MemberId::NONE, |member| member.status().leader)
    }

    fn committed(&self) -> Option<LogIndex> {
        let (member, (sender, receiver)) = (self.member.lock().clone()?, mpsc::sync_channel(1));
        self.runtime.spawn(async move {
            let confirmed = member.with_request_timeout(member.read_index()).await.ok();
            // Sending fails only if the worker has stopped waiting.
            let _late = sender.send(confirmed.map(|()| member.status().committed));
        });
        receiver.recv_timeout(READ_INDEX_WAIT_MAX).ok()?
    }

    fn view(&self) -> Option<Arc<store::View>> {
        self.member.lock().as_ref().map(|member| member.store().view())
    }

    fn inode(&self) -> Option<u64> {
        self.dir.member().metadata().ok().map(|metadata| metadata.ino())
    }

    fn free_bytes(&self) -> Option<u64> {
        platform::free_bytes(&self.dir.snap()).ok()
    }

    fn event(&self, event: Event) {
        let line = match event {
            Event::Connected => logging::info("backup: connected to the store"),
            Event::Began { timeline, parent } => {
                let message = "backup: started a timeline";
                // The old timeline has another log or other data, which an operator must know.
                let has_diverged = parent.as_ref().is_some_and(|it| it.reason == "diverged");
                let line =
                    if has_diverged { logging::warn(message) } else { logging::info(message) };
                line.text("timeline", &timeline).field("parent", &parent)
            }
            Event::Resumed(timeline, index) => logging::info("backup: continuing the upload")
                .text("timeline", &timeline)
                .field("after-index", &index.get()),
            Event::StandingBy(uploader) => {
                logging::info("backup: another member uploads now").text("member-id", &uploader)
            }
            Event::Gap(first, last) => {
                logging::warn("backup: the log has a gap; taking a new base")
                    .field("first-index", &first.get())
                    .field("last-index", &last.get())
            }
            Event::ObjectsLost(timeline) => {
                logging::warn("backup: objects are missing from the store; taking a new base")
                    .text("timeline", &timeline)
            }
            Event::BaseUploaded(base, size) => logging::info("backup: uploaded a base")
                .field("index", &base.at.index.get())
                .field("revision", &base.revision.get())
                .field("bytes", &size)
                .field("encrypted", &base.is_encrypted),
            Event::Pruned(count) => {
                logging::debug("backup: deleted objects").field("count", &count)
            }
            Event::Verified(verified) => logging::info("backup: verified")
                .field("revision", &verified.revision.get())
                .field("hash-revision", &verified.hash.map(|hash| hash.revision.get())),
            Event::Failed(activity, error) => logging::error("backup: failed")
                .field("activity", activity.name())
                .field("error", &error),
            Event::Recovered(activity) => {
                logging::info("backup: works again").field("activity", activity.name())
            }
        };
        line.emit();
    }
}
