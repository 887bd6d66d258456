//! `watch`: prints changes of keys as they happen.
//!
//! ```text
//!  stdin lines (-i) -> Session -> creates, progress requests -> one stream -> member
//!                         ^                                        |
//!                         +------ responses, by watch id <---------+
//! ```
//!
//! *Invariants.* Watches are created one at a time, so creation responses arrive in request order.
//! After a broken stream, each watch resumes after the last event that it printed.
//!
//! *Absent.* Fragmented responses, which this command never requests.
//!
//! *Contract.* `client/v3/watch.go` and `command/watch_command.go` of etcd v3.7.

use std::collections::VecDeque;
use std::io::BufRead as _;
use std::os::unix::ffi::OsStringExt as _;
use std::rc::Rc;

use base::go;
use cli::child::{self, exit_reason, start_reason};
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::client::{Client, RequestError};
use super::events::receive;
use super::global::{self, Settings};
use super::hint;
use super::print::{Output, Printer, event_type, print};
use super::txn::split_words;
use super::watch_args::{Environment, FLAGS, from_arguments, from_line};

/// The capacity of the request queue and of the response queue.
const QUEUE_MAX: usize = 16;
/// The watch ID of a response that applies to all watches of a stream.
const EVERY_WATCH: i64 = -1;

pub(crate) static WATCH: Command = Command {
    name: "watch",
    usage: "[options] [key] [range_end] [-- program [argument ...]]",
    short: "Print changes of keys as they happen",
    long: "Print the changes of a key, or of a range of keys, as they happen.\n\n\
           A program after -- runs once for each change. It gets the change in the variables\n\
           ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE.",
    example: "{tool} watch /config/ --prefix\n\
              # Replay the changes since revision 42, then keep watching\n\
              {tool} watch /config/mode --rev 42\n\
              {tool} watch /config/mode -- ./reload.sh",
    group: Group::KeyValue,
    flags: &FLAGS,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let variable = |name| std::env::var_os(name).unwrap_or_default().into_vec();
    let environment = Environment {
        key: variable("ETCDCTL_WATCH_KEY"),
        range_end: variable("ETCDCTL_WATCH_RANGE_END"),
    };
    if environment.key.is_empty() && !environment.range_end.is_empty() {
        let end = go::quote(&environment.range_end);
        let reason = format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
        return Err(bad_args(reason));
    }
    if call.values.bool("interactive") {
        let is_given = |flag: &Flag| flag.name != "interactive" && call.values.changed(flag.name);
        if !call.args.is_empty() || FLAGS.iter().any(is_given) {
            return Err(bad_args("with -i, write the arguments and flags in each line of stdin"));
        }
        let settings = global::settings(call)?;
        let session = Session::new(&settings, global::printer(call)).await?;
        return interact(session, &environment).await;
    }
    let plan = from_arguments(&call.line, &call.args, &environment).map_err(bad_args)?;
    let settings = global::settings(call)?;
    let request = plan.request(&call.values).map_err(bad_args)?;
    let mut session = Session::new(&settings, global::printer(call)).await?;
    session.add(request, plan.command).await;
    while !session.watchers.is_empty() {
        let response = session.next().await;
        session.handle(response).await?;
    }
    Err(Failure::new(failure::INTERRUPTED, "watch is canceled by the server"))
}

/// Runs the `watch` and `progress` commands from stdin, until stdin is closed.
async fn interact(mut session: Session, environment: &Environment) -> Outcome {
    let mut lines = stdin_lines();
    loop {
        let line = tokio::select! {
            response = session.next() => {
                session.handle(response).await?;
                continue;
            }
            line = lines.recv() => line,
        };
        let Some(line) = line else {
            let reason = "error reading watch request line: EOF";
            return Err(Failure::new(failure::INVALID_INPUT, reason));
        };
        let words =
            split_words(&line).map_err(|error| Failure::new(failure::INVALID_INPUT, error))?;
        let line = String::from_utf8_lossy(&line);
        let invalid = |why: &str| hint::report(&format!("Invalid command {line} ({why})"));
        match words.first().map(Vec::as_slice) {
            None => {
                hint::report(&format!("Invalid command: {line} (watch and progress supported)"));
            }
            Some(b"watch") if words.len() < 2 && environment.key.is_empty() => {
                invalid("command type or key is not provided");
            }
            Some(b"watch") => {
                let (plan, values) = from_line(&words[1..], environment).map_err(bad_args)?;
                match plan.request(&values) {
                    Ok(request) => session.add(request, plan.command).await,
                    Err(error) => invalid(error),
                }
            }
            Some(b"progress") if words.len() > 1 => invalid("progress takes no arguments"),
            Some(b"progress") => {
                session.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
            }
            Some(_) => invalid("only support watch"),
        }
    }
}

/// Reads the lines of stdin on a separate thread, because the read blocks. A final line without a
/// newline is dropped.
fn stdin_lines() -> mpsc::Receiver<Arg> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        loop {
            let mut line = Vec::new();
            let read = stdin.read_until(b'\n', &mut line);
            if read.is_err() || line.pop() != Some(b'\n') || sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// The state of one watch.
struct Watcher {
    /// The request that creates the watch. Its start revision advances as events are printed.
    request: pb::WatchCreateRequest,
    /// The program and arguments to run for every event; empty if there is no program.
    command: Vec<Arg>,
    /// The watch ID, or `None` until the member has created the watch on the current stream.
    id: Option<i64>,
}

/// The request and response queues of a watch stream, which may still be connecting.
struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: mpsc::Receiver<Result<pb::WatchResponse, RequestError>>,
}

/// All watches of the command, and the stream that they share.
struct Session {
    client: Rc<Client>,
    printer: Printer,
    watchers: VecDeque<Watcher>,
    /// The stream, which is opened by the first request.
    stream: Option<Stream>,
    /// Whether an earlier stream broke, so that the client must log in again.
    is_reconnect: bool,
}

impl Session {
    async fn new(settings: &Settings, printer: Printer) -> Outcome<Session> {
        let client = Rc::new(Client::connect_unbounded(settings).await?);
        Ok(Session {
            client,
            printer,
            watchers: VecDeque::new(),
            stream: None,
            is_reconnect: false,
        })
    }

    /// Adds a watch, and sends its create request now unless another create request is pending.
    async fn add(&mut self, request: pb::WatchCreateRequest, command: Vec<Arg>) {
        let free = self.watchers.iter().all(|watcher| watcher.id.is_some());
        self.watchers.push_back(Watcher { request, command, id: None });
        if free {
            self.create_next().await;
        }
    }

    /// Sends the create request of the first watch that has no ID yet.
    async fn create_next(&mut self) {
        let waiting = self.watchers.iter().find(|watcher| watcher.id.is_none());
        if let Some(request) = waiting.map(|watcher| watcher.request.clone()) {
            self.send(RequestUnion::CreateRequest(request)).await;
        }
    }

    async fn send(&mut self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        let (client, is_reconnect) = (&self.client, self.is_reconnect);
        let stream = self.stream.get_or_insert_with(|| open(Rc::clone(client), is_reconnect));
        // If the stream is broken, `next` reports the error and all watches are created again.
        let _ = stream.requests.send(request).await;
    }

    /// Waits for the next response. Waits forever if no stream is open.
    async fn next(&mut self) -> Result<pb::WatchResponse, RequestError> {
        match &mut self.stream {
            Some(stream) => stream.responses.recv().await.unwrap_or_else(|| {
                Err(Status::unavailable("the member closed the watch stream").into())
            }),
            None => std::future::pending().await,
        }
    }

    /// Handles a response or an error of the stream.
    async fn handle(&mut self, response: Result<pb::WatchResponse, RequestError>) -> Outcome {
        let response = match response {
            Ok(response) => response,
            // As in etcdctl, the error of a member without a leader ends all watches, so that a
            // script does not take the silence of that member for an absence of changes.
            Err(error)
                if self.client.can_recover(&error) && !Rejected::NoLeader.is(error.message()) =>
            {
                self.stream = None;
                self.is_reconnect = true;
                for watcher in &mut self.watchers {
                    watcher.id = None;
                }
                self.create_next().await;
                return Ok(());
            }
            Err(error) => return self.close_all(&error.to_string()),
        };
        if response.created {
            return self.created(response).await;
        }
        if response.canceled && response.compact_revision == 0 {
            if !response.cancel_reason.is_empty() {
                hint::report(&format!("watch was canceled ({})", response.cancel_reason));
            }
            self.watchers.retain(|watcher| watcher.id != Some(response.watch_id));
            return Ok(());
        }
        let every = response.watch_id == EVERY_WATCH;
        let revision = response.header.map_or(0, |header| header.revision);
        for index in 0..self.watchers.len() {
            let watcher = &mut self.watchers[index];
            if watcher.id.is_none() || !(every || watcher.id == Some(response.watch_id)) {
                continue;
            }
            let last = response.events.last().and_then(|event| event.kv.as_ref());
            let seen = if response.events.is_empty() && !response.canceled {
                revision
            } else {
                last.map_or(0, |pair| pair.mod_revision)
            };
            watcher.request.start_revision = watcher.request.start_revision.max(seen + 1);
            self.show(index, &response)?;
        }
        if response.canceled {
            self.watchers.retain(|watcher| watcher.id != Some(response.watch_id));
        }
        Ok(())
    }

    /// Handles the member's acceptance or rejection of the pending create request.
    async fn created(&mut self, response: pb::WatchResponse) -> Outcome {
        let waiting = self.watchers.iter().position(|watcher| watcher.id.is_none());
        if let Some(index) = waiting {
            if response.watch_id == EVERY_WATCH || !response.cancel_reason.is_empty() {
                self.close(index, &response.cancel_reason)?;
            } else {
                let watcher = &mut self.watchers[index];
                watcher.id = Some(response.watch_id);
                if watcher.request.start_revision == 0 {
                    let revision = response.header.map_or(0, |header| header.revision);
                    watcher.request.start_revision = revision + 1;
                }
            }
        }
        self.create_next().await;
        Ok(())
    }

    /// Cancels all watches after a permanent stream error.
    fn close_all(&mut self, reason: &str) -> Outcome {
        while !self.watchers.is_empty() {
            self.close(0, reason)?;
        }
        self.stream = None;
        Ok(())
    }

    fn close(&mut self, index: usize, reason: &str) -> Outcome {
        hint::report(&format!("watch was canceled ({reason})"));
        let response = pb::WatchResponse { canceled: true, ..Default::default() };
        self.watchers.remove(index);
        self.printer.print(&Output::Watch(response))
    }

    /// Prints a response for the watch at `index`, and runs that watch's program for each event.
    fn show(&self, index: usize, response: &pb::WatchResponse) -> Outcome {
        // `handle` has dealt with every cancellation whose cause is not a compaction.
        if response.canceled {
            hint::report(&format!("watch was canceled ({})", Rejected::Compacted));
        }
        let revision = response.header.map_or(0, |header| header.revision);
        let quiet =
            response.events.is_empty() && !response.canceled && response.compact_revision == 0;
        if quiet && revision != 0 {
            print(format!("progress notify: {revision}\n").as_bytes())?;
        }
        self.printer.print(&Output::Watch(response.clone()))?;
        let command = &self.watchers[index].command;
        if !command.is_empty() {
            for event in &response.events {
                execute(command, event)?;
            }
        }
        Ok(())
    }
}

/// Opens a watch stream in a background task. Errors are delivered through the response queue.
fn open(client: Rc<Client>, is_reconnect: bool) -> Stream {
    let (requests, queue) = mpsc::channel(QUEUE_MAX);
    let (sender, responses) = mpsc::channel(QUEUE_MAX);
    tokio::task::spawn_local(async move {
        let forward = async {
            if is_reconnect {
                client.recover().await?;
            }
            let mut stream = client.open(&rpc::watch::WATCH, ReceiverStream::new(queue)).await?;
            while sender.send(Ok(receive(&client, &mut stream).await?)).await.is_ok() {}
            Ok::<(), RequestError>(())
        };
        if let Err(error) = forward.await {
            let _ = sender.send(Err(error)).await;
        }
    });
    Stream { requests, responses }
}

/// Runs a watch's program for one event, and waits for it to exit.
fn execute(command: &[Arg], event: &proto::mvccpb::Event) -> Outcome {
    let pair = event.kv.clone().unwrap_or_default();
    let status = child::command(command)
        .env("ETCD_WATCH_REVISION", pair.mod_revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", go::quote(event_type(event).as_bytes()))
        .env("ETCD_WATCH_KEY", go::quote(&pair.key))
        .env("ETCD_WATCH_VALUE", go::quote(&pair.value))
        .status();
    let why = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => exit_reason(status),
        Err(error) => start_reason(&command[0], &error),
    };
    let words: Vec<String> = command.iter().map(|word| go::quote(word)).collect();
    let text = format!("command [{}] error ({why})\n", words.join(" "));
    Err(Failure { code: failure::ERROR, text })
}
