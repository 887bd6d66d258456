//! The pump and the five threads of a member, and those that help them to read the database.
//!
//! ```text
//!  Links::inbox ─► pump ─┬─► Queues::log ────► log thread ─────┐
//!        ▲               ├─► Queues::apply ──► apply thread ───┤ receipts
//!        │               └─► Queues::commit ─► commit thread ──┤
//!        └─────────────────────────────────────────────────────┘
//! ```
//!
//! The pump is a task on the thread of the peer connections. The watch thread matches and encodes
//! the events of the revisions that the apply thread made. The purge thread removes the files that
//! the log thread has chosen.
//!
//! *Invariants.* If a thread fails, its error is published and the other threads exit.
//!
//! *Absent.* Decisions about order: see [`worker::pump`].

mod apply;
mod commit;
pub(super) mod index_build;
mod log;
pub(super) mod pause;
mod ports;
mod prefetch;
mod pump;
mod purge;
mod thread;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use base::{Clock, Moment, RequestIds};
use net::Wakes;
use node::{CommitEffect, LogEffect, Node, NodeConfig, Started};
use store::watch::Hub;
use worker::bootstrap::{Opened, StartError};
use worker::pump::Pump;
use worker::{
    ApplyJob, ApplyOptions, ApplyWorker, CommitWorker, DataFiles, Exchange, Fatal, LogWorker,
    contradiction,
};

use super::heartbeats::Heartbeats;
use super::inbox::Inbox;
use super::network::PeerSender;
use super::pre_vote_log::PreVoteLog;
use super::{Links, MemberConfig, Observer};
use apply::Responder;
use ports::Ports;
use prefetch::Prefetcher;
pub(super) use thread::Thread;

/// The parts that the threads need.
pub(super) struct Parts {
    pub(super) config: MemberConfig,
    pub(super) node: NodeConfig,
    pub(super) opened: Opened,
    pub(super) files: DataFiles,
    pub(super) peers: PeerSender,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) observer: Arc<dyn Observer>,
}

/// The queues of the workers.
#[derive(Default)]
struct Queues {
    log: Inbox<LogEffect>,
    /// Each effect comes with the time at which it was queued.
    apply: Inbox<(Moment, ApplyJob)>,
    commit: Inbox<CommitEffect>,
    /// Signals that the watch hub has a backlog.
    watch: Inbox<()>,
    /// Signals that files have been chosen for removal.
    purge: Inbox<()>,
    /// Signals to the log thread that a file has been removed.
    purged: Inbox<()>,
}

impl Queues {
    /// Closes all queues. Each worker exits once its queue is empty.
    fn close(&self) {
        self.log.close();
        self.apply.close();
        self.commit.close();
        self.watch.close();
        self.purge.close();
        self.purged.close();
    }
}

/// The state that all threads share.
#[derive(Clone)]
struct Context {
    links: Arc<Links>,
    queues: Arc<Queues>,
    clock: Arc<dyn Clock>,
    observer: Arc<dyn Observer>,
    files: Arc<DataFiles>,
}

impl Context {
    /// Publishes a fatal error, and makes the pump and the threads exit.
    fn fail(&self, error: &Fatal) {
        let text = match error {
            Fatal::Contradicted(at) => contradiction::mark(&*self.files.disk, &self.files.dir, *at),
            _ => error.to_string(),
        };
        // Keep only the first error, because later errors are its consequences.
        self.links.fatal.send_if_modified(|line| {
            let is_first = line.is_none();
            if is_first {
                *line = Some(text);
            }
            is_first
        });
        self.close();
    }

    fn close(&self) {
        self.links.is_alone.store(false, Ordering::Release);
        self.queues.close();
        self.links.inbox.close();
    }
}

/// The pump and the threads of a member.
#[derive(Default)]
pub(super) struct Running {
    /// `None` if the pump has one of the threads for itself.
    pump: Option<tokio::task::JoinHandle<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl Running {
    /// Waits until all have exited, and so have released the member's files.
    pub(super) async fn join(self) {
        // A task or a thread that panicked has already logged its panic.
        if let Some(pump) = self.pump {
            let _panicked = pump.await;
        }
        let join = move || self.threads.into_iter().for_each(|thread| drop(thread.join()));
        // The task fails only if the process is exiting.
        let _ended = tokio::task::spawn_blocking(join).await;
    }
}

/// Starts the pump and the threads. They exit after [`node::Input::Stop`] or after a fatal error.
pub(super) fn spawn(
    parts: Parts,
    apply_thread: Thread,
    ids: Arc<RequestIds>,
    links: &Arc<Links>,
) -> Result<Running, StartError> {
    let Parts { config, node, opened, files, peers, clock, observer } = parts;
    let context = Context {
        links: Arc::clone(links),
        queues: Arc::default(),
        clock,
        observer,
        files: Arc::new(files.clone()),
    };
    let clock = &context.clock;
    let exchange = Arc::new(Exchange::default());
    let shared = opened.store.handle();
    let started = Started {
        restored: opened.restored,
        database: opened.store.applied().0,
        damage: opened.damage,
        now: clock.now(),
    };
    let log = LogWorker::new(
        opened.wal,
        opened.snapshots.clone(),
        Arc::clone(&files.disk),
        config.dir.wal().into(),
        (config.max_wals, config.max_snapshots),
        Arc::clone(clock),
    );
    let options = ApplyOptions {
        member: node.member,
        ids: Arc::clone(&ids),
        clock: Arc::clone(clock),
        compaction_sleep_interval: config.compaction_sleep_interval,
    };
    let apply = ApplyWorker::new(opened.store, Arc::clone(&exchange), files, options);
    let responder = Responder::new(
        context.clone(),
        peers.clone(),
        Arc::clone(&shared),
        node.member,
        node.attributes.clone(),
    );
    let commit = CommitWorker::new(
        opened.database,
        opened.snapshots,
        Arc::clone(&exchange),
        Arc::clone(clock),
    );
    let ports = Ports {
        context: context.clone(),
        member: node.member,
        heartbeats: Heartbeats::new(node.heartbeat),
        pre_votes: PreVoteLog::default(),
        prefetcher: Prefetcher::new(Arc::clone(&shared)),
        peers,
        wakes: Wakes::default(),
    };
    let (member, watched) = (node.member, Arc::clone(&shared));
    let node =
        Node::new(node, started, ids, Box::new(shared))?.with_priority(config.leader_priority);
    let core = Pump::new(node, member, exchange);

    let thread = |name| Thread::start(name, &config.dir);
    let start = |thread, run: Run| start(thread, run, context.clone());
    let purge = Arc::clone(log.purge());
    let mut threads = vec![
        start(thread("purge")?, Box::new(move |context| purge::run(&purge, context))),
        start(thread("log")?, Box::new(move |context| log::run(log, context))),
        start(apply_thread, Box::new(move |context| apply::run(apply, responder, context))),
        start(thread("watch")?, Box::new(move |context| watch(watched.hub(), context))),
        start(thread("commit")?, Box::new(move |context| commit::run(commit, context))),
    ];
    let pump = pump::run(core, ports);
    let Some(network) = &config.network else {
        threads.push(Thread::run_alone("pump", &config.dir, pump)?);
        return Ok(Running { pump: None, threads });
    };
    Ok(Running { pump: Some(network.runtime.spawn(pump)), threads })
}

/// The body of a thread.
type Run = Box<dyn FnOnce(&Context) -> Result<(), Fatal> + Send>;

/// Starts a thread's main loop, whose failure stops the whole member.
fn start(thread: Thread, run: Run, context: Context) -> JoinHandle<()> {
    thread.finish(move || run(&context).unwrap_or_else(|error| context.fail(&error)))
}

/// Publishes applied revisions to their watchers until the queue is closed.
fn watch(hub: &Hub, context: &Context) -> Result<(), Fatal> {
    while context.queues.watch.take(None).is_some() {
        hub.publish_backlog();
    }
    Ok(())
}
