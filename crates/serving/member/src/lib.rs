//! A running member: the node and its workers on threads, and the interface for requests.
//!
//! ```text
//!  handlers ─► Inbox ─► pump: Node ─┬─► Inbox ─► log thread ────┐
//!      ▲        ▲        ▲          ├─► Inbox ─► apply thread ──┤ receipts
//!      │        │        │          ├─► Inbox ─► commit thread ─┤
//!      │        │        └──────────┼───────────────────────────┘
//!      │        └─ other members ◄──┴─► transport
//!      └── Waiters ◄── answers (apply thread: entries; pump: the rest)
//! ```
//!
//! *Invariants.*
//! 1. A thread takes all items in its inbox at once, so one sync covers all requests that arrived
//!    during the previous sync.
//! 2. Request handlers never block: a full inbox rejects the request.
//! 3. After a fatal error no request is answered; the process logs the error and exits.
//!
//! *Absent.* Decisions, which `node` makes, and protocols, which the request handlers implement.

mod activity_timeline;
mod burst;
mod busy;
mod callers;
mod config;
mod heartbeats;
mod history;
mod inbox;
mod network;
mod pre_vote_log;
mod threads;
mod waiters;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::{
    Clock, ClusterId, Generation, LeaseId, LogIndex, MemberId, Moment, RequestId, RequestIds,
    Revision,
};
use bytes::Bytes;
use node::confirmation::Confirmation;
use node::requests::Rejected;
use node::start::{Caller, History, Stamp};
use node::{Finder, HealthReport, Input, LeaseRequest, Priority, Progress, Status, Ticket};
use parking_lot::Mutex;
use peer::{Transport, TransportConfig};
use prost::Message;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader, ResponseHeader};
use proto::raftpb::ConfChange;
use storage::bolt;
use storage::disk::Disk;
use store::lease::TimeToLive;
use store::{Response, Shared};
use tokio::sync::watch;
use worker::DataFiles;
use worker::bootstrap::{self, Identity, StartError};

use activity_timeline::ActivityTimeline;
pub use activity_timeline::{Spent, Steps};
use busy::Busy;
pub use config::{Beginning, MemberConfig, Observer};
use history::OwnHistory;
use inbox::Inbox;
pub use network::Network;
use network::{Mailbox, PeerSender, Received};
pub use threads::pause::pause;
use waiters::{Gone, Waiters, Waiting};

/// How long to wait for a membership change or a leadership transfer if the client sets no earlier
/// deadline. etcd does not apply the request timeout to either.
pub const CHANGE_WAIT_MAX: Duration = Duration::from_secs(600);

/// How long after the request timeout a caller still waits for the node to reject a proposal that
/// has found no leader. The node's timer starts a little later than the caller's.
const HELD_EXPIRY_WAIT: Duration = Duration::from_millis(200);

/// The response to a proposal that a change of leader has lost. Its caller gets this error if it
/// cannot show that it still waits.
const LOST: Rejected = Rejected::TimeoutLeaderFail;

/// Withdraws a proposal when its caller gives up. Otherwise the proposal would take effect once the
/// cluster has a leader again.
struct WithdrawOnDrop<'a>(&'a Links, RequestId);

impl WithdrawOnDrop<'_> {
    fn answered<T>(self, result: Result<T, Rejected>) -> Result<T, Rejected> {
        // The node keeps a lost proposal until it is withdrawn.
        if result.as_ref().err() != Some(&LOST) {
            std::mem::forget(self);
        }
        result
    }
}

impl Drop for WithdrawOnDrop<'_> {
    fn drop(&mut self) {
        self.0.inbox.push(Input::Withdraw { id: self.1 });
    }
}

/// The number of requests that may wait for the pump; more are rejected with "too many requests".
const INBOX_MAX: usize = 65_536;

/// A request that has been applied.
#[derive(Debug)]
pub struct AppliedRequest {
    /// The response. Only the revision in its header is filled in.
    pub response: Response,
    /// When the request was committed and applied.
    pub steps: Steps,
}

/// A handle to a running member. Cloning it is cheap.
#[derive(Clone)]
pub struct Member(Arc<Inner>);

struct Inner {
    id: MemberId,
    cluster: ClusterId,
    history: Arc<OwnHistory>,
    store: Arc<Shared>,
    transport: Option<Transport>,
    ids: Arc<RequestIds>,
    max_request_bytes: usize,
    request_timeout: Duration,
    election: Duration,
    priority: Priority,
    tickets: AtomicU64,
    links: Arc<Links>,
    threads: Mutex<threads::Running>,
}

/// The state that the member's threads share with its handles.
struct Links {
    inbox: Inbox<Input>,
    proposals: Waiters<Result<AppliedRequest, Rejected>>,
    conf_changes: Waiters<Result<Confirmation, Rejected>>,
    tickets: Waiters<Result<(), Rejected>>,
    leases: Waiters<Result<Option<TimeToLive>, Rejected>>,
    progress: Waiters<Option<Progress>>,
    /// The requests for physical compactions that have been applied but are still removing rows.
    /// The number of requests bounds this set.
    removing: Mutex<BTreeSet<RequestId>>,
    status: Mutex<Status>,
    /// Copies of two status fields, so that each request can read them without the lock.
    is_learner: AtomicBool,
    term: AtomicU64,
    /// Whether linearizable reads can skip the read index; see [`Status::is_alone`].
    is_alone: AtomicBool,
    /// The database as of its last commit.
    committed: Mutex<bolt::View>,
    /// Track the log write and the database commit that are in progress.
    logging: Busy,
    committing: Busy,
    /// See [`Member::needed_segments`].
    needed_segments: Mutex<Option<std::ops::Range<u64>>>,
    /// Counters for the messages from other members.
    received: Received,
    /// The number of append messages sent to other members.
    appends_sent: AtomicU64,
    timeline: ActivityTimeline,
    /// When this member last became the leader.
    elected: Mutex<Option<Instant>>,
    /// Signals that `status` has another leader.
    leader_changed: watch::Sender<()>,
    published: watch::Sender<bool>,
    /// Whether this process has applied its own publication. Unlike `published`, this cannot come
    /// from a snapshot that lists an earlier one.
    has_caught_up: AtomicBool,
    /// Whether this member has been removed from the cluster.
    removed: watch::Sender<bool>,
    stopped: watch::Sender<bool>,
    fatal: watch::Sender<Option<String>>,
}

impl Links {
    /// Reports database corruption that a reader has found. The node then requests another member's
    /// database, or fails with this error.
    fn damaged(&self, file: Generation, damage: impl fmt::Display) {
        let what = format!("database: {damage}");
        self.inbox.push(Input::Damaged { by: Finder::Reader(file), what });
    }

    fn new(opened: &bootstrap::Opened) -> Self {
        Self {
            inbox: Inbox::default(),
            proposals: Waiters::default(),
            conf_changes: Waiters::default(),
            progress: Waiters::default(),
            leases: Waiters::default(),
            tickets: Waiters::default(),
            removing: Mutex::default(),
            status: Mutex::new(Status {
                leader: MemberId::NONE,
                term: opened.restored.term(),
                vote: MemberId::NONE,
                role: raft::Role::Follower,
                transferee: MemberId::NONE,
                committed: LogIndex(opened.restored.hard_state.commit()),
                applied: opened.restored.applied(),
                database: opened.store.applied().0,
                is_learner: false,
                is_damaged: opened.damage.is_some(),
                is_alone: false,
                is_electing: false,
                is_about_to_stop: false,
            }),
            is_learner: AtomicBool::new(false),
            is_alone: AtomicBool::new(false),
            term: AtomicU64::new(opened.restored.term().get()),
            committed: Mutex::new(opened.database.view()),
            logging: Busy::default(),
            committing: Busy::default(),
            needed_segments: Mutex::default(),
            received: Received::default(),
            appends_sent: AtomicU64::default(),
            timeline: ActivityTimeline::default(),
            elected: Mutex::default(),
            leader_changed: watch::Sender::new(()),
            published: watch::Sender::new(false),
            has_caught_up: AtomicBool::new(false),
            removed: watch::Sender::new(false),
            stopped: watch::Sender::new(false),
            fatal: watch::Sender::new(None),
        }
    }

    /// Makes the node's status visible to request handlers.
    fn publish_status(&self, status: Status) {
        self.term.store(status.term.get(), Ordering::Relaxed);
        self.is_alone.store(status.is_alone, Ordering::Release);
        self.is_learner.store(status.is_learner, Ordering::Relaxed);
        let before = std::mem::replace(&mut *self.status.lock(), status);
        if before.leader != status.leader {
            self.leader_changed.send_replace(());
        }
    }
}

impl Member {
    /// Opens or creates the data directory, and starts the member's threads.
    pub fn start(
        config: MemberConfig,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, StartError> {
        // The thread that changes and replaces the key index also loads it, because allocators
        // reuse freed memory only for the threads of the same arena.
        let apply = threads::Thread::start("apply", &config.dir)?;
        let opened = apply.call({
            let (config, disk) = (config.clone(), Arc::clone(&disk));
            let (clock, observer) = (Arc::clone(&clock), Arc::clone(&observer));
            move || config.open(&disk, &*clock, &*observer)
        })?;
        let Identity { member: id, cluster } = opened.identity;
        let ids = Arc::new(RequestIds::new(id, config.first_request_id));
        let store = opened.store.handle();
        let node = node::NodeConfig { member: id, ..config.node.clone() };
        let links = Arc::new(Links::new(&opened));
        let files = DataFiles {
            disk: Arc::clone(&disk),
            dir: config.dir.clone(),
            database: config.files.database,
        };
        let (is_forced, fresh) = (config.force_new_cluster, Stamp(config.first_request_id));
        let stamps = worker::stamps::establish(&*disk, &config.dir, &opened, is_forced, fresh)?;
        let history = Arc::new(OwnHistory::new(
            cluster,
            config.election(),
            (opened.origin.clone(), stamps),
            Arc::clone(&store),
            files.clone(),
            Arc::clone(&observer),
        ));
        let transport = config.network.clone().map(|network| {
            let mailbox = Mailbox {
                links: Arc::clone(&links),
                store: Arc::clone(&store),
                history: Arc::clone(&history),
                files: files.clone(),
                observer: Arc::clone(&observer),
                receiving: Arc::default(),
                reported_at: Mutex::default(),
            };
            let transport = TransportConfig {
                id,
                cluster,
                urls: network.urls,
                version: peer::Version::ETCD,
                min_cluster_version: peer::Version::OLDEST_PEER,
                dial: network.dial,
                dial_timeout: config.election() + base::limits::PEER_DIAL_TIMEOUT_EXTRA,
                timeouts: network.timeouts,
                runtime: network.runtime,
            };
            Transport::new(transport, Arc::new(mailbox))
        });
        let known = config.network.as_ref().map_or_else(Vec::new, |network| network.known.clone());
        let peers =
            PeerSender { transport: transport.clone(), history: Arc::clone(&history), known };
        peers.set_members(&store);
        let election = config.election();
        let request_timeout = node::node::request_timeout(election);
        let (max_request_bytes, priority) = (config.max_request_bytes, config.leader_priority);
        let parts = threads::Parts { config, node, opened, files, peers, clock, observer };
        let threads = threads::spawn(parts, apply, Arc::clone(&ids), &links)?;
        Ok(Self(Arc::new(Inner {
            id,
            cluster,
            history,
            store,
            transport,
            ids,
            max_request_bytes,
            request_timeout,
            election,
            priority,
            tickets: AtomicU64::new(0),
            links,
            threads: Mutex::new(threads),
        })))
    }

    /// The ID of this member.
    pub fn id(&self) -> MemberId {
        self.0.id
    }

    /// The ID of this member's cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.0.cluster
    }

    /// The record of the restore that this member's cluster began with.
    pub fn origin(&self) -> Option<node::origin::Record> {
        self.0.history.restore()
    }

    /// The history of this member's data.
    pub fn history(&self) -> History {
        self.0.history.shown_to(None)
    }

    /// Whether this member has last stopped because a cluster knows it from another directory.
    pub fn was_superseded(&self) -> bool {
        self.0.history.was_superseded()
    }

    /// Records that this cluster has gone.
    pub fn end_supersession(&self) {
        self.0.history.set_superseded(false);
    }

    /// The members of other histories that have recently sent raft requests.
    pub fn callers(&self) -> Vec<Caller> {
        self.0.history.callers()
    }

    /// The replicated state, for readers.
    pub fn store(&self) -> &Shared {
        &self.0.store
    }

    /// A shared reference to the replicated state, for callers that need to keep it.
    pub fn store_arc(&self) -> Arc<Shared> {
        Arc::clone(&self.0.store)
    }

    /// The member's current raft status.
    pub fn status(&self) -> Status {
        *self.0.links.status.lock()
    }

    /// How much this member is preferred as the leader.
    pub fn priority(&self) -> Priority {
        self.0.priority
    }

    /// Whether this member is a learner, which does not vote.
    pub fn is_learner(&self) -> bool {
        self.0.links.is_learner.load(Ordering::Relaxed)
    }

    /// Builds a response header with this revision.
    pub fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.0.cluster.get(),
            member_id: self.0.id.get(),
            revision: revision.get(),
            raft_term: self.0.links.term.load(Ordering::Relaxed),
        }
    }

    /// The connections to other members; `None` for a member without a network.
    pub fn transport(&self) -> Option<&Transport> {
        self.0.transport.as_ref()
    }

    /// When the current connection to a member was established.
    pub fn connected_since(&self, id: MemberId) -> Option<Instant> {
        self.transport()?.active_since(id)
    }

    /// A client for requests to other members outside of raft; `None` without a network.
    pub fn peers(&self) -> Option<peer::Client> {
        self.0.transport.as_ref().map(Transport::client)
    }

    /// Passes the versions of other members to the node.
    pub fn report_versions(&self, versions: Vec<(MemberId, Option<String>)>) {
        self.0.links.inbox.push(Input::MemberVersions { versions });
    }

    /// What this member reports about itself as a possible leader.
    pub fn health(&self) -> HealthReport {
        let round_trips = self.transport().map(Transport::round_trips).unwrap_or_default();
        let can_lead = self.status().can_lead();
        HealthReport { from: self.id(), priority: self.priority(), can_lead, round_trips }
    }

    /// Passes a member's report to the node.
    pub fn report_health(&self, report: HealthReport) {
        self.0.links.inbox.push(Input::Health(report));
    }

    /// Reports database corruption that a request has found. The member repairs itself or fails.
    pub fn report_damage(&self, file: Generation, damage: &str) {
        self.0.links.damaged(file, damage);
    }

    /// Notifies the node that enough members are connected for an election.
    pub fn report_connected(&self) {
        self.0.links.inbox.push(Input::Connected);
    }

    /// The number of messages from other members that were dropped because the inbox was full.
    pub fn messages_dropped(&self) -> u64 {
        self.0.links.received.dropped()
    }

    /// The numbers of append messages received and sent.
    pub fn appends(&self) -> (u64, u64) {
        let counters = [&self.0.links.received.appends, &self.0.links.appends_sent];
        let [received, sent] = counters.map(|counter| counter.load(Ordering::Relaxed));
        (received, sent)
    }

    /// The number of inputs that are waiting for the pump.
    pub fn inbox_depth(&self) -> usize {
        self.0.links.inbox.len()
    }

    /// The server-side timeout of a request.
    pub fn request_timeout(&self) -> Duration {
        self.0.request_timeout
    }

    /// How long each step took for a proposal that was submitted at `offered` and finished at
    /// `now`.
    pub fn spent(&self, offered: Moment, steps: Option<Steps>, now: Moment) -> Spent {
        self.0.links.timeline.spent(offered, steps, now)
    }

    /// The number of proposals that are waiting for their response.
    pub fn proposals_pending(&self) -> usize {
        self.0.links.proposals.len()
    }

    /// Proposes a request and waits until this member has applied it. The request is encoded first,
    /// so that the returned future does not have to store it.
    pub fn propose(
        &self,
        mut request: InternalRaftRequest,
    ) -> impl Future<Output = Result<AppliedRequest, Rejected>> + Send + '_ {
        let id = self.0.ids.next();
        // Keep the rest of the header, in which the caller has set the user name.
        let author = request.header.take().unwrap_or_default();
        request.header = Some(RequestHeader { id: id.get(), ..author });
        self.store().prepare_request(&mut request);
        let data = Bytes::from(request.encode_to_vec());
        self.propose_encoded(id, data)
    }

    async fn propose_encoded(
        &self,
        id: RequestId,
        data: Bytes,
    ) -> Result<AppliedRequest, Rejected> {
        if data.len() > self.0.max_request_bytes {
            return Err(Rejected::RequestTooLarge);
        }
        let links = &self.0.links;
        let mut waiting = links.proposals.wait(id.get());
        self.send(Input::Propose { id, data })?;
        let pending = WithdrawOnDrop(links, id);
        match tokio::time::timeout(self.0.request_timeout, self.outcome(&mut waiting)).await {
            Ok(Ok(result)) => return pending.answered(result),
            Ok(Err(Gone)) => return Err(Rejected::Stopped),
            Err(_) => {}
        }
        // Box this rare path, so that it does not enlarge the future of every proposal.
        Box::pin(self.end_overdue(waiting, pending)).await
    }

    /// Waits for the response to a proposal, and repeats a lost one while its caller still waits.
    /// An abandoned write could otherwise overwrite a newer one.
    async fn outcome<T>(
        &self,
        waiting: &mut Waiting<'_, Result<T, Rejected>>,
    ) -> Result<Result<T, Rejected>, Gone> {
        loop {
            // A result that lived across the next wait would enlarge the future of every proposal.
            match (&mut *waiting).await? {
                Err(reason) if reason == LOST => waiting.renew(),
                result => return Ok(result),
            }
            if !Box::pin(net::caller::still_waits()).await {
                return Ok(Err(LOST));
            }
            if let Err(refusal) = self.send(Input::Repeat(RequestId(waiting.number()))) {
                return Ok(Err(refusal));
            }
        }
    }

    /// Ends a proposal that has had no response within the request timeout.
    ///
    /// etcd's Go client sends a write again if it fails with [`Rejected::DeadlineExceeded`]. That
    /// error may therefore come only from the node, which knows that the write was never proposed.
    async fn end_overdue(
        &self,
        mut waiting: Waiting<'_, Result<AppliedRequest, Rejected>>,
        pending: WithdrawOnDrop<'_>,
    ) -> Result<AppliedRequest, Rejected> {
        let now = Instant::now();
        let begun = now.checked_sub(self.0.request_timeout).unwrap_or(now);
        if self.status().leader == MemberId::NONE
            && let Ok(result) = tokio::time::timeout(HELD_EXPIRY_WAIT, &mut waiting).await
        {
            return pending.answered(result.unwrap_or(Err(Rejected::Stopped)));
        }
        let id = RequestId(waiting.number());
        drop((waiting, pending));
        if self.0.links.removing.lock().contains(&id) {
            return self.wait_for_compaction(id).await;
        }
        Err(self.timeout(begun))
    }

    /// Waits until an applied physical compaction has removed its rows. There is no server-side
    /// timeout; only the caller's deadline applies.
    async fn wait_for_compaction(&self, id: RequestId) -> Result<AppliedRequest, Rejected> {
        let links = &self.0.links;
        let waiting = links.proposals.wait(id.get());
        // The apply thread removes the ID before it responds. If the ID is still in the set, the
        // response is yet to come.
        if !links.removing.lock().contains(&id) {
            return Err(Rejected::Timeout);
        }
        waiting.await.unwrap_or(Err(Rejected::Stopped))
    }

    /// Chooses the timeout error that best explains why a proposal made at `begun` was lost.
    fn timeout(&self, begun: Instant) -> Rejected {
        let lost = |elected: Instant| elected.checked_sub(2 * self.0.election).unwrap_or(elected);
        let elected = *self.0.links.elected.lock();
        if elected.is_some_and(|elected| lost(elected) < begun && begun < elected) {
            return Rejected::TimeoutLeaderFail;
        }
        let Some(transport) = &self.0.transport else { return Rejected::Timeout };
        let is_connected =
            |id: MemberId| transport.active_since(id).is_some_and(|since| since < begun);
        let leader = self.status().leader;
        let is_fine = if leader == self.0.id {
            let members = self.0.store.members();
            let others = members.iter().filter(|member| member.id != self.0.id);
            let connected = others.filter(|member| is_connected(member.id)).count() + 1;
            connected > members.len() / 2
        } else {
            leader == MemberId::NONE || is_connected(leader)
        };
        if is_fine { Rejected::Timeout } else { Rejected::TimeoutConnectionLost }
    }

    /// Proposes a membership change under a new request ID, waits until this member has applied it,
    /// and returns what its acknowledgement must still wait for.
    pub async fn propose_conf_change(
        &self,
        mut change: ConfChange,
    ) -> Result<Confirmation, Rejected> {
        self.store().prepare_change(&mut change)?;
        let id = self.0.ids.next();
        change.id = Some(id.get());
        let begun = Instant::now();
        let mut waiting = self.0.links.conf_changes.wait(id.get());
        self.send(Input::ProposeConfChange { id, change })?;
        let pending = WithdrawOnDrop(&self.0.links, id);
        match tokio::time::timeout(CHANGE_WAIT_MAX, self.outcome(&mut waiting)).await {
            Ok(Ok(result)) => pending.answered(result),
            Ok(Err(Gone)) => Err(Rejected::Stopped),
            Err(_) => Err(self.timeout(begun)),
        }
    }

    /// Transfers leadership to `to`, and waits until that member leads. Works only on the leader.
    ///
    /// As in etcd, the wait continues after raft has abandoned the transfer. The target may still
    /// win its election, and a caller that retries must not start one transfer after another.
    pub async fn transfer_leader(&self, to: MemberId) -> Result<(), Rejected> {
        self.ask(|ticket| Input::TransferLeader { to, ticket }).await?;
        let mut stopped = self.0.links.stopped.subscribe();
        tokio::select! {
            biased;
            () = self.wait_for_leader(|leader| leader == to) => Ok(()),
            _ = stopped.wait_for(|stopped| *stopped) => Err(Rejected::Stopped),
            () = tokio::time::sleep(CHANGE_WAIT_MAX) => Err(Rejected::LeaderTransferTimeout),
        }
    }

    /// The replication progress of each member; `None` if this member is not the leader.
    pub async fn progress(&self) -> Result<Option<Progress>, Rejected> {
        self.ask_with(&self.0.links.progress, |ticket| Input::Progress { ticket }).await
    }

    /// Renews a lease or reads its TTL, which only the leader can do. Returns `None` if the lease
    /// does not exist.
    pub async fn lease(
        &self,
        id: LeaseId,
        request: LeaseRequest,
    ) -> Result<Option<TimeToLive>, Rejected> {
        self.ask_with(&self.0.links.leases, |ticket| Input::Lease { id, request, ticket }).await?
    }

    /// How long the disk has been unresponsive: the duration so far of the current log write or
    /// database commit, whichever is longer.
    pub fn disk_busy(&self, now: Moment) -> Duration {
        let links = &self.0.links;
        links.logging.so_far(now).max(links.committing.so_far(now))
    }

    /// The sequence numbers of the log segments that a start needs; `None` while they change.
    pub fn needed_segments(&self) -> Option<std::ops::Range<u64>> {
        self.0.links.needed_segments.lock().clone()
    }

    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.status().leader == self.0.id
    }

    /// Waits until this member knows a leader that is not `known`.
    pub async fn leader_other_than(&self, known: MemberId) {
        self.wait_for_leader(|leader| ![known, MemberId::NONE].contains(&leader)).await;
    }

    /// Waits until the leader is as expected. [`MemberId::NONE`] stands for no leader.
    pub async fn wait_for_leader(&self, is_expected: impl Fn(MemberId) -> bool) {
        let mut changes = self.0.links.leader_changed.subscribe();
        while !is_expected(self.status().leader) {
            // This cannot fail, because `self` holds the sender.
            let _changed = changes.changed().await;
        }
    }

    fn send(&self, input: Input) -> Result<(), Rejected> {
        let links = &self.0.links;
        match links.inbox.offer_quietly(input, INBOX_MAX) {
            inbox::Offered::Taken => {
                burst::notify(links);
                Ok(())
            }
            inbox::Offered::Full => Err(Rejected::TooManyRequests),
            inbox::Offered::Closed => Err(Rejected::Stopped),
        }
    }

    async fn ask(&self, input: impl FnOnce(Ticket) -> Input) -> Result<(), Rejected> {
        self.ask_with(&self.0.links.tickets, input).await?
    }

    /// Sends an input with a new ticket to the node, and waits for the answer among `waiters`.
    async fn ask_with<T>(
        &self,
        waiters: &Waiters<T>,
        input: impl FnOnce(Ticket) -> Input,
    ) -> Result<T, Rejected> {
        let ticket = self.0.tickets.fetch_add(1, Ordering::Relaxed);
        let waiting = waiters.wait(ticket);
        self.send(input(Ticket(ticket)))?;
        waiting.await.map_err(|Gone| Rejected::Stopped)
    }

    /// Limits a request to the request timeout, for callers that have no deadline of their own.
    pub async fn with_request_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, Rejected>>,
    ) -> Result<T, Rejected> {
        let result = tokio::time::timeout(self.0.request_timeout, request).await;
        result.unwrap_or(Err(Rejected::Timeout))
    }

    /// Waits until the published view includes every write that was committed before this call.
    ///
    /// As in etcd, this fails after one to two request timeouts without a leader or a working disk,
    /// and has no timeout while the member is catching up.
    pub async fn read_index(&self) -> Result<(), Rejected> {
        // A write is answered only after its view is published. If no other member can have
        // answered a write, the view is therefore already up to date.
        if self.0.links.is_alone.load(Ordering::Acquire) {
            return Ok(());
        }
        self.ask(|ticket| Input::ReadIndex { ticket }).await
    }

    /// Commits all applied changes to the database, and returns a view of the database. As in etcd,
    /// this waits for as long as the disk takes.
    pub async fn commit_now(&self) -> Result<bolt::View, Rejected> {
        self.ask(|ticket| Input::CommitDatabase { ticket }).await?;
        Ok(self.0.links.committed.lock().clone())
    }

    /// Waits until the cluster knows this member's name and URLs, after which it can serve clients.
    pub async fn published(&self) {
        let mut published = self.0.links.published.subscribe();
        // This fails only if the threads have exited, which `fatal` or `stop` reports.
        let _ended = published.wait_for(|published| *published).await;
    }

    /// Whether [`Self::published`] would return at once.
    pub fn is_published(&self) -> bool {
        *self.0.links.published.borrow()
    }

    /// Waits for an error after which the process must exit, and returns its message.
    pub async fn fatal(&self) -> String {
        let mut fatal = self.0.links.fatal.subscribe();
        match fatal.wait_for(Option::is_some).await {
            Ok(line) => line.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until this member is removed from the cluster.
    pub async fn removed(&self) {
        let mut removed = self.0.links.removed.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _removed = removed.wait_for(|removed| *removed).await;
    }

    /// Announces that this member is about to stop. If it is the leader, transfers leadership, and
    /// waits until the transfer has ended, but at most for the request timeout.
    pub async fn hand_over(&self) {
        // If the transfer fails, the other members elect a leader themselves.
        drop(self.with_request_timeout(self.ask(|ticket| Input::HandOver { ticket })).await);
    }

    /// Stops the member: transfers leadership if possible, rejects new requests, commits the
    /// database and closes the files.
    pub async fn stop(&self) {
        self.0.links.inbox.push(Input::Stop);
        let mut stopped = self.0.links.stopped.subscribe();
        let _ended = stopped.wait_for(|stopped| *stopped).await;
        if let Some(transport) = &self.0.transport {
            transport.stop();
        }
        let threads = std::mem::take(&mut *self.0.threads.lock());
        threads.join().await;
    }
}
