//! A seeded model test of one connection: random interleavings of calls, cancellations, window
//! updates and stalled readers, with tiny windows.
//!
//! The test polls the server manually, and only after the server was woken. The test needs no
//! clock: a lost wake-up shows as a state in which nothing can progress while a call is unanswered.
//!
//! *Invariants checked.* Every call that is not cancelled is answered in full, even while other
//! streams stay stalled. The server never exceeds a window. A finished or cancelled call leaves no
//! handler behind, and afterwards the connection behaves like a new connection.
//!
//! `FUZZ_SECONDS` extends a run, and `FUZZ_SEED` reproduces a run. See `fuzz_decoders`.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::Rng;
use bytes::{Buf, Bytes};
use fuzz_decoders::{Verdict, fuzz};
use http_body::Frame;
use http2::frame::{self, HEAD_BYTES, Kind, Reason, WINDOW_DEFAULT, flag, setting};
use http2::{PREFACE, SHORT_BYTES_MAX};
use tokio::sync::oneshot;

use super::socket::Socket;
use super::*;

/// A number of calls that exceeds the number of idle exchanges that the server keeps.
const BURST: usize = IDLE_EXCHANGES_MAX + 6;

/// The scripted behaviour of a call's handler.
struct Plan {
    upload: usize,
    pieces: VecDeque<Bytes>,
    /// The handler waits for the sender to be dropped before it reads the request.
    gate: oneshot::Receiver<()>,
}

/// A response body. Its `Rc` counts the handlers and bodies that exist.
struct Pieces(VecDeque<Bytes>, #[expect(dead_code, reason = "only counted")] Rc<()>);

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }
}

async fn handle(mut request: Request, plan: Plan, alive: Rc<()>) -> Response<Pieces> {
    drop(plan.gate.await);
    let mut uploaded = 0;
    while let Some(data) = request.body.next().await.expect("a request that was not reset") {
        uploaded += data.len();
    }
    assert_eq!(uploaded, plan.upload);
    Response::new(Pieces(plan.pieces, alive))
}

/// The client's view of a call that is neither answered nor cancelled.
#[derive(Debug)]
struct Call {
    upload_left: usize,
    upload_window: usize,
    response_left: usize,
    /// Window updates minus received bytes.
    credit: i64,
    /// Whether the simulated application has stopped reading this response.
    is_stalled: bool,
    gate: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

struct Model {
    rng: Rng,
    server: Pin<Box<dyn Future<Output = ()>>>,
    is_woken: Arc<WakeFlag>,
    socket: Socket,
    plans: Rc<RefCell<BTreeMap<u32, Plan>>>,
    alive: Rc<()>,
    calls: BTreeMap<u32, Call>,
    next_stream: u32,
    /// Received bytes that are not yet a complete frame.
    unparsed: Vec<u8>,
    /// The server's initial window for a stream, and its window for the connection.
    upload_stream_window: usize,
    upload_window: usize,
    /// The initial stream windows that the server may be using. The server has acknowledged the
    /// first.
    stream_windows: VecDeque<u32>,
    /// The client's window for the connection, and the part of it that is used.
    connection_window: usize,
    unreturned: usize,
    cancelled: usize,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let stream_window = *rng.pick(&[16, 1_000]);
        let connection = Connection::new(http2::Limits {
            streams_max: u32::MAX,
            stream_window,
            connection_window: WINDOW_DEFAULT,
            fields_bytes_max: 1_000,
            dialect: Dialect::NetHttp,
        });
        let socket = Socket::with_capacity(*rng.pick(&[500, 20_000, 1 << 20]));
        let plans = Rc::new(RefCell::new(BTreeMap::new()));
        let alive = Rc::new(());
        let (planned, counted) = (Rc::clone(&plans), Rc::downgrade(&alive));
        let service = move |request: Request| {
            let stream: u32 = request.head.path.parse().expect("a stream id");
            let plan = planned.borrow_mut().remove(&stream).expect("one request for each plan");
            handle(request, plan, counted.upgrade().expect("a model"))
        };
        let keepalive = (Duration::ZERO, Duration::ZERO);
        let stopping = std::future::pending::<()>();
        let server =
            drive(socket.clone(), PREFACE, connection, keepalive, service, stopping, &drop);
        let mut model = Self {
            server: Box::pin(server),
            is_woken: Arc::new(WakeFlag(AtomicBool::new(true))),
            socket,
            plans,
            alive,
            calls: BTreeMap::new(),
            next_stream: 1,
            unparsed: Vec::new(),
            upload_stream_window: stream_window as usize,
            upload_window: WINDOW_DEFAULT as usize,
            stream_windows: [WINDOW_DEFAULT].into(),
            connection_window: WINDOW_DEFAULT as usize,
            unreturned: 0,
            cancelled: 0,
            rng,
        };
        model.change_stream_window();
        if model.rng.one_in(3) {
            // The socket is then the bottleneck, not the connection's window.
            model.connection_window += 4 << 20;
            model.socket.send(|out| frame::write_window_update(out, 0, 4 << 20));
        }
        model
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn send_frame(&self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
        self.socket.send(|out| {
            frame::Head { length: payload.len(), kind, flags, stream }.write(out);
            out.extend_from_slice(payload);
        });
    }

    /// Starts a call whose response has pieces of these lengths.
    fn call(&mut self, upload: usize, lengths: &[usize], is_gated: bool) {
        let stream = self.next_stream;
        self.next_stream += 2;
        let pieces = lengths.iter().map(|length| vec![stream as u8; *length].into()).collect();
        let (opener, gate) = oneshot::channel();
        self.plans.borrow_mut().insert(stream, Plan { upload, pieces, gate });
        let call = Call {
            upload_left: upload,
            upload_window: self.upload_stream_window,
            response_left: lengths.iter().sum(),
            credit: 0,
            is_stalled: false,
            gate: is_gated.then_some(opener),
        };
        self.calls.insert(stream, call);
        // POST, http, and the stream id as the path.
        let mut fields = vec![0x83, 0x86, 0x04];
        http2::hpack::put_text(stream.to_string().as_bytes(), &mut fields);
        let end = if upload == 0 { flag::END_STREAM } else { 0 };
        self.send_frame(Kind::Headers, flag::END_HEADERS | end, stream, &fields);
    }

    fn random_call(&mut self) {
        let upload = self.below(2) * self.below(4 * self.upload_stream_window);
        let sizes = [0, 1, 300, SHORT_BYTES_MAX, SHORT_BYTES_MAX + 1, 70_000];
        let lengths: Vec<_> = (0..self.below(4)).map(|_| *self.rng.pick(&sizes)).collect();
        let is_gated = self.rng.one_in(3);
        self.call(upload, &lengths, is_gated);
    }

    fn cancel(&mut self, stream: u32) {
        self.calls.remove(&stream);
        self.cancelled += 1;
        self.socket.send(|out| frame::write_reset(out, stream, Reason::CANCEL));
    }

    fn change_stream_window(&mut self) {
        let window = *self.rng.pick(&[0, 7, 5_000, WINDOW_DEFAULT, 1 << 20]);
        self.stream_windows.push_back(window);
        let settings = [(setting::INITIAL_WINDOW_SIZE, window)];
        self.socket.send(|out| frame::write_settings(out, &settings));
    }

    /// Sends more of a call's request and opens its response window, unless the call is stalled.
    fn tend(&mut self, stream: u32) {
        let (part, grant) = (1 + self.below(2_000), 1 + self.below(60_000) as i64);
        let initial = i64::from(*self.stream_windows.back().expect("a window"));
        let Some(call) = self.calls.get_mut(&stream).filter(|call| !call.is_stalled) else {
            return;
        };
        call.gate = None;
        if initial + call.credit <= 0 && call.response_left > 0 {
            let more = grant - initial - call.credit;
            call.credit += more;
            self.socket.send(|out| frame::write_window_update(out, stream, more as u32));
        }
        let part = part.min(call.upload_left).min(call.upload_window).min(self.upload_window);
        if part > 0 {
            call.upload_left -= part;
            call.upload_window -= part;
            self.upload_window -= part;
            let end = if call.upload_left == 0 { flag::END_STREAM } else { 0 };
            self.send_frame(Kind::Data, end, stream, &vec![0; part]);
        }
    }

    fn return_window(&mut self, bytes: usize) {
        if bytes > 0 {
            self.unreturned -= bytes;
            self.socket.send(|out| frame::write_window_update(out, 0, bytes as u32));
        }
    }

    /// Polls the server if it was woken. Returns whether it was woken.
    fn poll_server(&mut self) -> bool {
        let is_woken = self.is_woken.0.swap(false, Ordering::SeqCst);
        if is_woken {
            let waker = Waker::from(Arc::clone(&self.is_woken));
            let polled = self.server.as_mut().poll(&mut Context::from_waker(&waker));
            assert!(polled.is_pending(), "the connection has ended");
        }
        is_woken
    }

    /// Reads at most `bytes_max` bytes from the socket. Returns whether any bytes were read.
    fn read(&mut self, bytes_max: usize) -> bool {
        let received = self.socket.receive(bytes_max);
        let mut bytes = std::mem::take(&mut self.unparsed);
        bytes.extend_from_slice(&received);
        let mut rest = &bytes[..];
        while let Some((head, behind)) = rest.split_first_chunk::<HEAD_BYTES>() {
            let head = frame::Head::read(*head);
            let Some((payload, behind)) = behind.split_at_checked(head.length) else { break };
            self.handle_frame(head, payload);
            rest = behind;
        }
        bytes.drain(..bytes.len() - rest.len());
        self.unparsed = bytes;
        !received.is_empty()
    }

    fn handle_frame(&mut self, head: frame::Head, mut payload: &[u8]) {
        let call = self.calls.get_mut(&head.stream);
        match (head.kind, call) {
            (Kind::Data, call) => {
                self.unreturned += payload.len();
                assert!(self.unreturned <= self.connection_window, "beyond the window");
                let Some(call) = call else { return };
                assert!(payload == vec![head.stream as u8; payload.len()], "another call's data");
                call.response_left -= payload.len();
                call.credit -= payload.len() as i64;
                let window = i64::from(self.stream_windows[0]) + call.credit;
                assert!(payload.is_empty() || window >= 0, "beyond the window of {call:?}");
                if head.has(flag::END_STREAM) {
                    assert_eq!(call.response_left, 0, "the response is cut off");
                    self.calls.remove(&head.stream);
                }
            }
            (Kind::WindowUpdate, Some(call)) => call.upload_window += payload.get_u32() as usize,
            (Kind::WindowUpdate, None) if head.stream == 0 => {
                self.upload_window += payload.get_u32() as usize;
            }
            (Kind::Settings, _) if head.has(flag::ACK) => drop(self.stream_windows.pop_front()),
            (Kind::GoAway, _) | (Kind::ResetStream, Some(_)) => panic!("{head:?} {payload:?}"),
            _ => {}
        }
    }

    fn streams(&self) -> Vec<u32> {
        self.calls.keys().copied().collect()
    }

    fn step(&mut self) {
        let streams = self.streams();
        let stream = (!streams.is_empty()).then(|| *self.rng.pick(&streams));
        match (self.below(100), stream) {
            (0, _) => (0..BURST).for_each(|_| self.call(0, &[SHORT_BYTES_MAX + 1], false)),
            (1, _) => streams.into_iter().for_each(|stream| self.cancel(stream)),
            (2, _) => self.change_stream_window(),
            (3, _) => self.send_frame(Kind::Ping, 0, 0, &[0; 8]),
            (4..15, _) => self.random_call(),
            (15..20, Some(stream)) => self.cancel(stream),
            (20..25, Some(stream)) => {
                self.calls.entry(stream).and_modify(|call| call.is_stalled ^= true);
            }
            (25..45, Some(stream)) => self.tend(stream),
            (45..52, _) => {
                let bytes = self.below(self.unreturned + 1);
                self.return_window(bytes);
            }
            (52..70, _) => {
                let bytes = *self.rng.pick(&[1, 100, 30_000, usize::MAX]);
                self.read(bytes);
            }
            (70..73, _) => self.socket.limit_reads(*self.rng.pick(&[5, 200, usize::MAX])),
            _ => drop(self.poll_server()),
        }
    }

    /// Runs the server and reads the socket until neither has anything to do.
    fn exchange(&mut self) {
        while self.poll_server() | self.read(usize::MAX) {}
    }

    /// Acts as a well-behaved client until nothing progresses. Only stalled calls may remain then.
    fn settle(&mut self) {
        self.socket.limit_reads(usize::MAX);
        loop {
            self.exchange();
            self.streams().into_iter().for_each(|stream| self.tend(stream));
            self.return_window(self.unreturned);
            if !self.is_woken.0.load(Ordering::SeqCst) {
                break;
            }
        }
        assert_eq!(self.socket.unread(), 0, "the server has stopped reading");
        let unanswered = self.calls.iter().find(|(_, call)| !call.is_stalled);
        assert!(unanswered.is_none(), "a call is never answered: {unanswered:?}");
    }

    /// Finishes or cancels all calls, and checks that no handler remains.
    fn finish(&mut self) {
        if self.rng.one_in(2) {
            self.streams().into_iter().for_each(|stream| self.cancel(stream));
        }
        self.settle();
        for stream in self.streams() {
            if self.rng.one_in(2) {
                self.cancel(stream);
            }
            self.calls.entry(stream).and_modify(|call| call.is_stalled = false);
        }
        self.settle();
        assert_eq!(Rc::strong_count(&self.alive), 1, "a handler has outlived its call");
    }

    /// Checks that the server, as on a new connection, fills the client's whole window at once and
    /// then continues on demand.
    fn check_like_new(&mut self) {
        let (stream, length) = (self.next_stream, WINDOW_DEFAULT as usize + 30_000);
        self.call(0, &[length], false);
        self.calls.entry(stream).and_modify(|call| call.credit = length as i64);
        self.socket.send(|out| frame::write_window_update(out, stream, length as u32));
        self.exchange();
        assert_eq!(self.unreturned, length.min(self.connection_window));
        (0..5).for_each(|_| self.random_call());
        self.settle();
    }
}

/// A runtime for the timers that the server creates. The runtime never runs, so the timers never
/// fire.
fn idle_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime")
}

/// Runs one connection, and returns how many calls were cancelled.
fn run(seed: u64) -> usize {
    let runtime = idle_runtime();
    let _context = runtime.enter();
    let mut model = Model::new(seed);
    for _ in 0..=model.below(3) {
        let steps = *model.rng.pick(&[3, 40, 300]);
        (0..steps).for_each(|_| model.step());
        model.finish();
        model.check_like_new();
    }
    model.cancelled
}

#[test]
fn every_call_that_is_not_cancelled_is_answered() {
    // These seeds run every time, however slow the machine is.
    let cancelled: usize = (0..100).map(run).sum();
    assert!(cancelled > 10 * BURST, "only {cancelled} calls were cancelled");
}

#[test]
fn every_call_is_answered_with_new_seeds() {
    fuzz("interleavings of a connection", |u| {
        Ok(if run(u.arbitrary()?) == 0 { Verdict::Taken } else { Verdict::Refused })
    });
}

#[test]
fn a_long_response_is_sent_after_a_cancelled_burst() {
    let runtime = idle_runtime();
    let _context = runtime.enter();
    for seed in 0..10 {
        let mut model = Model::new(seed);
        (0..BURST).for_each(|_| model.call(0, &[200_000], false));
        model.streams().into_iter().for_each(|stream| model.tend(stream));
        model.exchange();
        model.streams().into_iter().for_each(|stream| model.cancel(stream));
        model.settle();
        model.check_like_new();
    }
}

#[test]
fn cancellations_are_read_while_many_long_responses_wait_for_the_socket() {
    let runtime = idle_runtime();
    let _context = runtime.enter();
    for seed in 0..10 {
        let mut model = Model::new(seed);
        (0..BURST).for_each(|_| model.call(0, &[200_000], false));
        model.streams().into_iter().for_each(|stream| model.tend(stream));
        while model.poll_server() {}
        assert!(Rc::strong_count(&model.alive) > BURST / 2);
        model.streams().into_iter().for_each(|stream| model.cancel(stream));
        while model.poll_server() {}
        assert_eq!(Rc::strong_count(&model.alive), 1);
    }
}
