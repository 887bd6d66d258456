//! The commands of the node scripts. Each gives the node an input and prints the resulting effects.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use ::node::requests::membership;
use ::node::{
    ApplyEffect, ApplyReceipt, CommitEffect, CommitPace, CommitReceipt, Completion, DroppedChange,
    Effects, Finder, HealthReport, Input, LeaseRequest, LogEffect, LogReceipt, Node, NodeConfig,
    Pending, SendSnapshot, Started, State, Ticket,
};
use base::invariant::Depth;
use base::{LeaseId, LogIndex, MemberId, Moment, RequestId, RequestIds, Term};
use bytes::Bytes;
use goldenscript::{Argument, Command, Context};
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::InternalRaftRequest;
use proto::membershippb::Attributes;
use proto::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Message, MessageType,
    Snapshot, SnapshotMetadata,
};
use store::Member;
use store::lease::{Expired, Lessor};

type Out = Result<String, Box<dyn Error>>;

/// The lease of the commands `grant`, `renew` and `ttl`.
const LEASE: LeaseId = LeaseId(7);

fn removal(id: u64) -> ConfChange {
    ConfChange {
        id: Some(9),
        r#type: Some(ConfChangeType::ConfChangeRemoveNode.into()),
        node_id: Some(id),
        context: None,
    }
}

/// The peer URLs for a membership change, from the argument `url`.
fn address(args: &Args) -> Vec<String> {
    vec![args.text("url").unwrap_or("http://m:1").to_owned()]
}

/// A fake store whose answers the script controls. Renewals go to a real lessor.
#[derive(Clone, Default)]
struct ScriptedState(Arc<Mutex<Facts>>, Arc<Lessor>);

#[derive(Default)]
struct Facts {
    database_bytes: u64,
    version: Option<String>,
    expired: Vec<LeaseId>,
    /// The lease checkpoints that are due, as lease IDs with their remaining seconds.
    records: Vec<(LeaseId, i64)>,
    events: Vec<String>,
}

impl State for ScriptedState {
    fn database_bytes(&self) -> u64 {
        self.0.lock().database_bytes
    }

    fn auth_revision(&self) -> Option<u64> {
        None
    }

    fn cluster_version(&self) -> Option<String> {
        self.0.lock().version.clone()
    }

    fn downgrade(&self) -> store::Downgrade {
        store::Downgrade::default()
    }

    fn expired_leases(&self, _: Moment, max: usize) -> Expired {
        let mut facts = self.0.lock();
        let count = facts.expired.len().min(max);
        let leases = facts.expired.drain(..count).collect();
        Expired { leases, has_more: !facts.expired.is_empty() }
    }

    fn has_lease_checkpoints(&self, _: Moment) -> bool {
        !self.0.lock().records.is_empty()
    }

    fn lease_checkpoints(&self, _: Moment, max: usize) -> Vec<(LeaseId, i64)> {
        self.0.lock().records.iter().take(max).copied().collect()
    }

    fn promote(&self, now: Moment, extend: Duration) {
        self.1.promote(now, extend);
        self.0.lock().events.push(format!("lessor promoted, leases extended by {extend:?}"));
    }

    fn demote(&self) {
        self.1.demote();
        self.0.lock().events.push("lessor demoted".into());
    }

    fn has_expired(&self, _: LeaseId, _: Moment) -> bool {
        true
    }

    fn lessor(&self) -> &Lessor {
        &self.1
    }
}

/// A node, and the effects in the queues of its workers.
#[derive(Default)]
pub(crate) struct Runner {
    node: Option<Node>,
    state: ScriptedState,
    now: Duration,
    log: VecDeque<LogEffect>,
    apply: VecDeque<ApplyEffect>,
    commit: VecDeque<CommitEffect>,
    pending: Pending,
    applied: LogIndex,
    /// The context of the last read index request.
    asked: Option<u64>,
    /// The context of the last heartbeat that the node sent.
    heartbeat: Option<Bytes>,
}

struct Args(Vec<Argument>);

impl Args {
    fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find_map(|argument| match argument {
            Argument::KeyValue(key, value) if key == name => Some(value.as_str()),
            _ => None,
        })
    }

    fn number(&self, name: &str, default: u64) -> Result<u64, Box<dyn Error>> {
        Ok(self.text(name).map(str::parse).transpose()?.unwrap_or(default))
    }

    fn plain(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|argument| match argument {
            Argument::Positional(value) => Some(value.as_str()),
            _ => None,
        })
    }

    fn first(&self, default: u64) -> Result<u64, Box<dyn Error>> {
        Ok(self.plain().next().map(str::parse).transpose()?.unwrap_or(default))
    }
}

/// The ID of a request that the node proposed itself. The script's own proposals are plain text.
fn own_request(entry: &Entry) -> Option<RequestId> {
    let request = InternalRaftRequest::decode(entry.data().to_vec().as_slice()).ok()?;
    request.header.map(|header| RequestId(header.id))
}

/// Formats entries, abbreviating a long list to its first and last entry.
fn show_entries(entries: &[Entry]) -> String {
    let all: Vec<String> = entries.iter().map(|entry| format!("[{}]", show_entry(entry))).collect();
    match all.as_slice() {
        [first, .., last] if all.len() > 6 => format!("{first}..{last}"),
        _ => all.join(" "),
    }
}

/// Formats the position and the content of an entry.
fn show_entry(entry: &Entry) -> String {
    let at = format!("{}/{}", entry.term(), entry.index());
    if entry.data().is_empty() {
        return format!("{at} empty");
    }
    if entry.r#type() == EntryType::EntryConfChange {
        let change = ConfChange::decode(entry.data().to_vec().as_slice()).unwrap_or_default();
        return format!("{at} {:?} {}", change.r#type(), change.node_id());
    }
    if entry.data().len() < 9 && entry.data().is_ascii() {
        return format!("{at} {}", String::from_utf8_lossy(entry.data()));
    }
    let request = InternalRaftRequest::decode(entry.data().to_vec().as_slice());
    let request = request.unwrap_or_default();
    let id = request.header.as_ref().map_or(0, |header| header.id) & 0xff;
    if let Some(set) = request.cluster_member_attr_set {
        let attributes = set.member_attributes.unwrap_or_default();
        format!("{at} #{id} attributes of {:x}: {}", set.member_id, attributes.name)
    } else if let Some(set) = request.cluster_version_set {
        format!("{at} #{id} cluster version {}", set.ver)
    } else if let Some(revoke) = request.lease_revoke {
        format!("{at} #{id} revoke lease {:x}", revoke.id)
    } else if let Some(records) = request.lease_checkpoint {
        let all = records.checkpoints.iter();
        let all: Vec<_> = all.map(|one| format!("{:x}: {}", one.id, one.remaining_ttl)).collect();
        format!("{at} #{id} leases {}", all.join(", "))
    } else {
        format!("{at} {} bytes", entry.data().len())
    }
}

/// Replaces a long run of equal lines with one line and their number.
fn abbreviate(text: &str) -> String {
    let lines: Vec<_> = text.split_inclusive('\n').collect();
    let show = |run: &[&str]| match run.len() {
        ..50 => run.concat(),
        count => format!("{count} times {}", run[0]),
    };
    lines.chunk_by(|one, next| one == next).map(show).collect()
}

fn show_answer(answer: &Completion) -> String {
    match answer {
        Completion::Refused { id, reason } => {
            format!("request {id} refused: {}", reason.status().1)
        }
        Completion::Lost(id) => format!("request {id} is lost"),
        Completion::ReadReady(ticket) => format!("read {} ready", ticket.0),
        Completion::TicketRefused(ticket, reason) => {
            format!("ticket {} refused: {}", ticket.0, reason.status().1)
        }
        Completion::DatabaseCommitted(ticket) => format!("commit {} done", ticket.0),
        Completion::TransferStarted(ticket) => format!("transfer {} started", ticket.0),
        Completion::Transferred(ticket) => format!("transfer {} done", ticket.0),
        Completion::Progress(ticket, progress) => format!("progress {}: {progress:?}", ticket.0),
        Completion::Lease(ticket, answer) => format!("lease request {}: {answer:?}", ticket.0),
        Completion::Published => "published".into(),
        Completion::Removed => "removed".into(),
        Completion::Stopped => "stopped".into(),
    }
}

fn voters(count: u64) -> ConfState {
    ConfState { voters: (1..=count).collect(), ..ConfState::default() }
}

fn snapshot_at(index: u64, term: u64, members: u64) -> Snapshot {
    let conf_state = Some(voters(members));
    let metadata = SnapshotMetadata { conf_state, index: Some(index), term: Some(term) };
    Snapshot { data: None, metadata: Some(metadata) }
}

fn at(snapshot: &Snapshot) -> String {
    let metadata = snapshot.metadata.clone().unwrap_or_default();
    format!("{}/{}", metadata.term(), metadata.index())
}

impl Runner {
    /// `new [database=n] [snapshot=n] [snapshot-count=n] [term=n] [commit=n] [entries=n]
    /// [bootstrap=true] [voters=n]`: creates member 1 of a cluster whose voters are numbered from
    /// 1. With `bootstrap`, the first entry adds member 1.
    fn create(&mut self, args: &Args) -> Out {
        *self = Self { now: self.now, ..Self::default() };
        self.state.0.lock().version = args.text("version").map(str::to_owned);
        let (term, base) = (args.number("term", 0)?, args.number("snapshot", 0)?);
        let entry = |index| Entry {
            term: Some(term),
            index: Some(index),
            data: Some(format!("old{index}").into()),
            ..Entry::default()
        };
        let last = base + args.number("entries", 0)?;
        let mut entries: Vec<Entry> = (base + 1..=last).map(entry).collect();
        if args.text("bootstrap") == Some("true") {
            let add = ConfChange { node_id: Some(1), ..ConfChange::default() };
            entries[0].r#type = Some(EntryType::EntryConfChange.into());
            entries[0].data = Some(add.encode_to_vec().into());
        }
        let started = Started {
            restored: raft::Restored {
                base: raft::Position { index: LogIndex(base), term: Term(term) },
                conf_state: voters(args.number("voters", 1)?),
                hard_state: HardState {
                    term: Some(term),
                    vote: None,
                    commit: Some(args.number("commit", 0)?),
                },
                entries,
            },
            database: LogIndex(args.number("database", 0)?),
            damage: None,
            now: Moment::default() + self.now,
        };
        self.state.0.lock().database_bytes = args.number("database-bytes", 1_000)?;
        let config = NodeConfig {
            member: MemberId(1),
            attributes: Attributes { name: "one".into(), client_urls: Vec::new() },
            heartbeat: Duration::from_millis(100),
            election_ticks: 10,
            pre_vote: args.text("prevote") == Some("true"),
            auto_move_leader: args.text("hands-over") != Some("false"),
            replica: false,
            snapshot_count: args.number("snapshot-count", 10_000)?,
            snapshot_catchup_entries: args.number("catchup", 5_000)?,
            bounds: ::node::Bounds {
                unapplied_bytes: args.number("unapplied-bytes", 64 << 20)?.try_into()?,
                purge_interval: Duration::from_millis(args.number("purge-ms", 30_000)?),
                ..<_>::default()
            },
            commit_pace: CommitPace::default(),
            server_version: (3, 7),
            seed: 1,
        };
        let ids = Arc::new(RequestIds::new(MemberId(1), 0));
        self.applied = started.restored.base.index;
        self.node = Some(Node::new(config, started, ids, Box::new(self.state.clone()))?);
        Ok(String::new())
    }

    fn node(&mut self) -> Result<&mut Node, Box<dyn Error>> {
        Ok(self.node.as_mut().ok_or("no node: use `new` first")?)
    }

    /// Takes the effects, prints them, and adds them to the queues.
    fn take(&mut self, mut out: String) -> Out {
        let effects = self.node()?.take_effects();
        for event in self.state.0.lock().events.drain(..) {
            let _ = writeln!(out, "{event}");
        }
        Self::show(&effects, &mut out);
        let is_scripted = |effect: &LogEffect| {
            !matches!(
                effect,
                LogEffect::Release(_)
                    | LogEffect::Discard(_)
                    | LogEffect::Purge(..)
                    | LogEffect::Read(_)
            )
        };
        self.log.extend(effects.log.into_iter().filter(is_scripted));
        self.apply.extend(effects.apply);
        self.commit.extend(effects.commit);
        for message in effects.send {
            match message.r#type() {
                MessageType::MsgReadIndex => {
                    let context: [u8; 8] = message.entries[0].data().try_into()?;
                    self.asked = Some(u64::from_be_bytes(context));
                }
                MessageType::MsgHeartbeat => self.heartbeat = message.context,
                _ => {}
            }
        }
        assert!(self.node()?.take_effects().is_empty(), "taken once");
        let node = self.node()?;
        assert_eq!(node.raft().check_invariants(Depth::Full), Ok(()));
        assert_eq!(node.check_invariants(Depth::Full), Ok(()));
        Ok(out)
    }

    fn show(effects: &Effects, out: &mut String) {
        for effect in &effects.log {
            let _ = match effect {
                LogEffect::Append { snapshot, entries, hard_state, must_sync } => {
                    let sync = if *must_sync { " and sync" } else { "" };
                    let _ = write!(out, "log: append{sync}");
                    if let Some(snapshot) = snapshot {
                        let _ = write!(out, " snapshot {}", at(snapshot));
                    }
                    if !entries.is_empty() {
                        let _ = write!(out, " {}", show_entries(entries));
                    }
                    if let Some(state) = hard_state {
                        let (term, vote, commit) = (state.term(), state.vote(), state.commit());
                        let _ = write!(out, " term={term} vote={vote} commit={commit}");
                    }
                    writeln!(out)
                }
                LogEffect::CommitIndex(state) => {
                    writeln!(out, "log: commit index {}", state.commit())
                }
                LogEffect::Snapshot(snapshot) => {
                    let metadata = snapshot.metadata.clone().unwrap_or_default();
                    writeln!(out, "log: snapshot at {}", metadata.index())
                }
                LogEffect::RecordSnapshot(snapshot) => {
                    let metadata = snapshot.metadata.clone().unwrap_or_default();
                    writeln!(out, "log: record snapshot at {}", metadata.index())
                }
                other => writeln!(out, "log: {other:?}"),
            };
        }
        for effect in &effects.apply {
            let _ = match effect {
                ApplyEffect::Entries(entries) => {
                    writeln!(out, "apply: {}", show_entries(entries))
                }
                ApplyEffect::Install(snapshot) => {
                    writeln!(out, "apply: install snapshot {}", at(snapshot))
                }
                other => writeln!(out, "apply: {other:?}"),
            };
        }
        for CommitEffect { upto, saves_snapshot, views } in &effects.commit {
            let snapshot = if *saves_snapshot { ", and save a snapshot" } else { "" };
            let views = if *views > 0 { format!(", {views} views") } else { String::new() };
            let _ = writeln!(out, "commit: up to {upto}{snapshot}{views}");
        }
        for message in &effects.send {
            let stops = message.r#type() == MessageType::MsgHeartbeatResp && message.reject();
            let remark = if stops { ", about to stop" } else { "" };
            let _ = writeln!(out, "send: {:?} to {}{remark}", message.r#type(), message.to());
        }
        for SendSnapshot { message } in &effects.snapshots {
            let snapshot = message.snapshot.as_ref().map(at).unwrap_or_default();
            let _ = writeln!(out, "send: snapshot {snapshot} to {}", message.to());
        }
        for to in &effects.cancelled_snapshots {
            let _ = writeln!(out, "cancel: snapshot to {to}");
        }
        for completion in &effects.completions {
            let _ = writeln!(out, "answer: {}", show_answer(completion));
        }
    }

    /// `logged [n]`: the log worker executes its next n effects as one batch.
    fn logged(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        for _ in 0..args.first(1)? {
            let receipt = match self.log.pop_front().ok_or("the log queue is empty")? {
                LogEffect::Append { .. } => LogReceipt::Appended { synced: true },
                LogEffect::CommitIndex(_) => continue,
                LogEffect::Snapshot(_) | LogEffect::RecordSnapshot(_) => LogReceipt::Snapshotted,
                _ => LogReceipt::Synced,
            };
            self.node()?.handle(Input::Logged(receipt));
        }
        Ok(())
    }

    /// `applied [changes=n] [bytes=n]`: the apply worker has done its next effect.
    fn applied(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        let receipt = match self.apply.pop_front().ok_or("the apply queue is empty")? {
            ApplyEffect::Entries(entries) => {
                self.applied = LogIndex(entries.last().map_or(0, Entry::index));
                self.pending.changes += entries.len();
                let conf_changes = entries
                    .iter()
                    .filter(|entry| entry.r#type() != EntryType::EntryNormal)
                    .map(|entry| ConfChange::decode(entry.data().to_vec().as_slice()));
                ApplyReceipt::Entries {
                    index: self.applied,
                    conf_changes: conf_changes.collect::<Result<_, _>>()?,
                    finished: entries.iter().filter_map(own_request).collect(),
                    force_snapshot: args.text("snapshot") == Some("true"),
                    pending: self.pending(args)?,
                }
            }
            ApplyEffect::Freeze => {
                let upto = (self.pending.changes > 0).then_some(self.applied);
                self.pending.changes = 0;
                ApplyReceipt::Frozen { upto, pending: self.pending(args)? }
            }
            ApplyEffect::Publish => ApplyReceipt::Changed { pending: self.pending(args)? },
            ApplyEffect::Install(snapshot) => {
                let index = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.index());
                self.applied = LogIndex(index);
                ApplyReceipt::Installed { index: self.applied, pending: self.pending(args)? }
            }
        };
        self.node()?.handle(Input::Applied(receipt));
        Ok(())
    }

    fn pending(&mut self, args: &Args) -> Result<Pending, Box<dyn Error>> {
        let changes = u64::try_from(self.pending.changes)?;
        self.pending.changes = usize::try_from(args.number("changes", changes)?)?;
        self.pending.bytes = usize::try_from(args.number("bytes", 0)?)?;
        Ok(self.pending)
    }

    /// `committed`: the commit worker reports its next effect.
    fn committed(&mut self) -> Result<(), Box<dyn Error>> {
        let effect = self.commit.pop_front().ok_or("the commit queue is empty")?;
        let upto = effect.upto;
        let snapshot = effect.needs_snapshot().then(|| Box::new(snapshot_at(upto.0, 0, 3)));
        self.node()?.handle(Input::Committed(CommitReceipt {
            upto,
            snapshot,
            is_shrinking: false,
        }));
        Ok(())
    }

    /// `settle`: the workers execute all queued effects. Only the answers to callers are printed.
    fn settle(&mut self) -> Out {
        let mut out = String::new();
        let none = Args(Vec::new());
        for _ in 0..1_000 {
            if !self.log.is_empty() {
                self.logged(&none)?;
            } else if !self.apply.is_empty() {
                self.applied(&none)?;
            } else if !self.commit.is_empty() {
                self.committed()?;
            } else {
                return Ok(out);
            }
            let shown = self.take(String::new())?;
            let answers = shown.lines().filter(|line| line.starts_with("answer"));
            out.extend(answers.map(|line| format!("{line}\n")));
        }
        Err("the workers never became idle".into())
    }

    /// `recv KIND from=n [term=n] [index=n] [log-term=n] [commit=n] [entries=n] [reject=true]
    /// [snapshot=n] [lent=true] [id=n]`: delivers a message from another member, by default in the
    /// current term.
    fn recv(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        let present = self.node()?.status().term.0;
        let (term, index) = (args.number("term", present)?, args.number("index", 0)?);
        let kind = match args.plain().next() {
            Some("app") => MessageType::MsgApp,
            Some("app-resp") => MessageType::MsgAppResp,
            Some("heartbeat") => MessageType::MsgHeartbeat,
            Some("heartbeat-resp") => MessageType::MsgHeartbeatResp,
            Some("vote") => MessageType::MsgVote,
            Some("timeout-now") => MessageType::MsgTimeoutNow,
            Some("vote-resp") => MessageType::MsgVoteResp,
            Some("prop") => MessageType::MsgProp,
            Some("read") => MessageType::MsgReadIndex,
            Some("read-resp") => MessageType::MsgReadIndexResp,
            Some("snap") => MessageType::MsgSnap,
            Some("snap-status") => MessageType::MsgSnapStatus,
            other => return Err(format!("no such message: {other:?}").into()),
        };
        let entry = |index| Entry {
            term: Some(term),
            index: Some(index),
            data: Some(format!("e{index}").into()),
            ..Entry::default()
        };
        let mut entries: Vec<Entry> =
            (index + 1..=index + args.number("entries", 0)?).map(entry).collect();
        let (mut context, is_prop) = (None, kind == MessageType::MsgProp);
        match kind {
            MessageType::MsgProp => {
                let data = args.text("data").unwrap_or("forwarded").to_owned();
                entries = vec![Entry { data: Some(data.into()), ..Entry::default() }];
                let id = |name| args.text(name).map(str::parse).transpose();
                let updated =
                    id("update")?.map(|id| membership::update(MemberId(id), address(args)));
                if let Some(change) = id("remove")?.map(removal).or(updated) {
                    let kind = EntryType::EntryConfChange.into();
                    let data = Some(change.encode_to_vec().into());
                    let entry = Entry { data, ..Entry::default() };
                    entries = vec![Entry { r#type: Some(kind), ..entry }];
                }
            }
            MessageType::MsgReadIndexResp => {
                let data = self.asked.ok_or("nothing was asked")?.to_be_bytes().to_vec();
                entries = vec![Entry { data: Some(data.into()), ..Entry::default() }];
            }
            MessageType::MsgHeartbeatResp if args.text("stale") == Some("true") => {}
            MessageType::MsgHeartbeatResp => context = self.heartbeat.clone(),
            MessageType::MsgTimeoutNow => context = args.text("by").map(|by| by.to_owned().into()),
            MessageType::MsgSnap if args.text("lent") == Some("true") => {
                context = Some(Bytes::from_static(b"lent"));
            }
            _ => {}
        }
        let snapshot = match args.number("snapshot", 0)? {
            0 => None,
            at => Some(snapshot_at(at, args.number("log-term", term)?, args.number("voters", 3)?)),
        };
        let message = Box::new(Message {
            r#type: Some(kind.into()),
            to: Some(1),
            from: Some(args.number("from", 2)?),
            term: (!is_prop).then_some(term),
            index: Some(index),
            log_term: Some(args.number("log-term", 0)?),
            commit: Some(args.number("commit", 0)?),
            reject: Some(args.text("reject") == Some("true")),
            entries,
            snapshot,
            context,
            ..Message::default()
        });
        self.node()?.handle(match kind {
            MessageType::MsgSnap => Input::SnapshotReceived { message },
            _ => Input::Message(message),
        });
        Ok(())
    }

    /// `lead`: makes the node leader, without output. Member 2 votes and acknowledges all entries.
    fn lead(&mut self) -> Out {
        for _ in 0..200 {
            self.settle()?;
            let raft = self.node()?.raft().status();
            let mut answer = |kind: &str, index: u64| {
                let args = vec![Argument::Positional(kind.into())];
                let index = Argument::KeyValue("index".into(), index.to_string());
                self.recv(&Args([args, vec![index]].concat()))
            };
            match raft.role {
                raft::Role::Candidate => answer("vote-resp", 0)?,
                raft::Role::Leader if raft.committed < raft.last.index => {
                    answer("app-resp", raft.last.index.0)?;
                }
                raft::Role::Leader if raft.applied == raft.committed => return Ok(String::new()),
                raft::Role::Leader => {}
                _ => {
                    self.now += Duration::from_millis(100);
                    let now = Moment::default() + self.now;
                    self.node()?.handle(Input::Tick { now });
                }
            }
            self.take(String::new())?;
        }
        Err("the node never became leader".into())
    }

    /// Executes the commands that involve other members. Returns false for an unknown command.
    fn execute_cluster(&mut self, command: &str, args: &Args) -> Result<bool, Box<dyn Error>> {
        let member = MemberId(args.number("to", 0)?);
        match command {
            "recv" => self.recv(args)?,
            "sent" => {
                let ok = args.text("ok") != Some("false");
                self.node()?.handle(Input::SnapshotSent { member, ok });
            }
            "from-wal" => {
                let (first, term) = (args.number("first", 0)?, Some(args.number("term", 1)?));
                let entry = |index| Entry { index: Some(index), term, ..<_>::default() };
                let entries = match args.text("error") {
                    Some(error) => Err(error.to_owned()),
                    None => Ok((first..=args.number("last", 0)?).map(entry).collect()),
                };
                self.node()?.handle(Input::Read { to: member, first: LogIndex(first), entries });
                let warnings = self.node()?.take_log_lines().into_iter().filter(|it| it.is_warning);
                self.state.0.lock().events.extend(warnings.map(|it| it.text));
            }
            "refused" => self.node()?.handle(Input::Refused { member }),
            "unreachable" => self.node()?.handle(Input::Unreachable { member }),
            "damaged" => {
                let by = match args.text("by") {
                    Some("commit") => {
                        self.commit.pop_front().ok_or("the commit queue is empty")?;
                        Finder::Commit
                    }
                    _ => {
                        Finder::Reader(base::Generation(args.text("file").unwrap_or("0").parse()?))
                    }
                };
                self.node()?.handle(Input::Damaged { by, what: "page 7".into() });
            }
            "log-progress" => self.node()?.handle(Input::LogProgress),
            "connected" => self.node()?.handle(Input::Connected),
            "transfer" => {
                let ticket = Ticket(args.first(0)?);
                self.node()?.handle(Input::TransferLeader { to: member, ticket });
            }
            "versions" => {
                let parse = |argument: &Argument| match argument {
                    Argument::KeyValue(id, version) => {
                        let version = Some(version.clone()).filter(|version| version != "none");
                        Some((MemberId(id.parse().ok()?), version))
                    }
                    _ => None,
                };
                let versions = args.0.iter().filter_map(parse).collect();
                self.node()?.handle(Input::MemberVersions { versions });
            }
            "remove" => {
                let change = removal(args.first(0)?);
                self.node()?.handle(Input::ProposeConfChange { id: RequestId(9), change });
            }
            "hand-over" => self.node()?.handle(Input::HandOver { ticket: Ticket(1) }),
            "stop" => self.node()?.handle(Input::Stop),
            "grant" => drop(self.state.1.grant(LEASE, 5, Moment::default() + self.now)?),
            "renew" | "ttl" => {
                let request =
                    if command == "ttl" { LeaseRequest::TimeToLive } else { LeaseRequest::Renew };
                let ticket = Ticket(args.first(0)?);
                self.node()?.handle(Input::Lease { id: LEASE, request, ticket });
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// `links SECONDS 1-2=30 ... [priority=n]`: lets time pass in which members 2 and 3 respond and
    /// report these round trips, here 30 ms from member 1, and member 1 has this priority. Ends
    /// when a transfer starts.
    fn links(&mut self, args: &Args) -> Out {
        let mut reports: BTreeMap<MemberId, BTreeMap<MemberId, Duration>> = BTreeMap::new();
        for argument in &args.0 {
            let Argument::KeyValue(way, millis) = argument else { continue };
            let Some((from, to)) = way.split_once('-') else { continue };
            let took = Duration::from_millis(millis.parse()?);
            let report = reports.entry(MemberId(from.parse()?)).or_default();
            report.insert(MemberId(to.parse()?), took);
        }
        for tick in 0..args.first(1)? * 10 {
            for from in [1, 2, 3].map(MemberId) {
                let round_trips = reports.get(&from).cloned().unwrap_or_default();
                let priority =
                    args.text("priority").filter(|_| from.0 == 1).unwrap_or("0").parse()?;
                let report = HealthReport { from, priority, can_lead: true, round_trips };
                self.node()?.handle(Input::Health(report));
                let from = Argument::KeyValue("from".into(), from.0.to_string());
                self.recv(&Args(vec![Argument::Positional("heartbeat-resp".into()), from]))?;
            }
            self.now += Duration::from_millis(100);
            let now = Moment::default() + self.now;
            self.node()?.handle(Input::Tick { now });
            self.take(String::new())?;
            self.settle()?;
            if let Some((to, cause)) = self.node()?.take_transfer() {
                return Ok(format!("after {} s: transfer to {to}, {cause:?}\n", tick / 10));
            }
        }
        Ok("no transfer\n".into())
    }

    fn status(&mut self) -> Out {
        let status = self.node()?.status();
        let log = self.node()?.raft().log();
        Ok(format!(
            "leader={} term={} committed={} applied={} database={} base={}{}\n",
            status.leader,
            status.term,
            status.committed,
            status.applied,
            status.database,
            log.base().index,
            if status.is_alone { " alone" } else { "" }
        ))
    }

    fn execute(&mut self, command: &Command) -> Out {
        let args = Args(command.args.clone());
        match command.name.as_str() {
            "new" => drop(self.create(&args)?),
            "tick" => {
                for _ in 0..args.number("times", 1)? {
                    self.now += Duration::from_millis(args.first(100)?);
                    let now = Moment::default() + self.now;
                    self.node()?.handle(Input::Tick { now });
                }
            }
            "propose" => {
                let (count, bytes) = (args.number("times", 1)?, args.number("bytes", 0)?);
                for _ in 0..count {
                    for name in args.plain() {
                        let id = RequestId(name.parse()?);
                        let mut data = format!("p{name}").into_bytes();
                        data.resize(data.len() + usize::try_from(bytes)?, b' ');
                        self.node()?.handle(Input::Propose { id, data: Bytes::from(data) });
                    }
                }
            }
            "read" => {
                for name in args.plain() {
                    let ticket = Ticket(name.parse()?);
                    self.node()?.handle(Input::ReadIndex { ticket });
                }
            }
            "commit" => {
                let ticket = Ticket(args.first(0)?);
                self.node()?.handle(Input::CommitDatabase { ticket });
            }
            "conf-change" => {
                let (id, peer_urls) = (MemberId(args.first(0)?), address(&args));
                let learner = Member { id, peer_urls, is_learner: true, ..Member::default() };
                // A member adds its limit before it proposes a learner.
                let context =
                    Some(learner.to_json().replacen('{', r#"{"maxLearners":9,"#, 1).into());
                let change = ConfChange { id: Some(9), context, ..membership::add(&learner) };
                self.node()?.handle(Input::ProposeConfChange { id: RequestId(9), change });
            }
            "dropped" => {
                let dropped = self.node()?.take_dropped_change();
                let DroppedChange { asked_by, reason } = dropped.ok_or("nothing was dropped")?;
                return Ok(format!("asked by {asked_by}: {reason}\n"));
            }
            "repair" => {
                let step = self.node()?.take_repair_step();
                return Ok(format!("{step:?}\n"));
            }
            "logged" => self.logged(&args)?,
            "applied" => self.applied(&args)?,
            "committed" => self.committed()?,
            "lead" => return self.lead(),
            "settle" => return self.settle(),
            "status" => return self.status(),
            "links" => return self.links(&args),
            "members" => {
                let members = self.node()?.raft().tracker().members();
                let ids: Vec<String> = members.map(|(id, _)| id.to_string()).collect();
                return Ok(format!("{}\n", ids.join(" ")));
            }
            "version" => {
                self.state.0.lock().version = args.plain().next().map(str::to_owned);
                return Ok(String::new());
            }
            "expire" => {
                let first = i64::try_from(args.first(1)?)?;
                let leases = first..first + i64::try_from(args.number("count", 1)?)?;
                self.state.0.lock().expired.extend(leases.map(LeaseId));
                return Ok(String::new());
            }
            // Replaces the due lease checkpoints with the given `id=seconds` pairs.
            "records" => {
                let record = |argument: &Argument| match argument {
                    Argument::KeyValue(id, time) => {
                        Some((LeaseId(id.parse().ok()?), time.parse().ok()?))
                    }
                    _ => None,
                };
                self.state.0.lock().records = args.0.iter().filter_map(record).collect();
            }
            other => {
                if !self.execute_cluster(other, &args)? {
                    return Err(format!("no such command: {other}").into());
                }
            }
        }
        if args.text("more") == Some("true") {
            // Take no effects yet, so that the next command is part of the same turn.
            return Ok(String::new());
        }
        self.take(String::new())
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Out {
        // `repeat=n` executes any command n times in one turn.
        let mut repeated = command.clone();
        repeated.args.push(Argument::KeyValue("more".into(), "true".into()));
        for _ in 1..Args(command.args.clone()).number("repeat", 1)? {
            self.execute(&repeated)?;
        }
        match self.execute(command) {
            Err(error) => Ok(format!("error: {error}\n")),
            Ok(out) => Ok(abbreviate(&out)),
        }
    }
}
