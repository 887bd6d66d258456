//! Keeps a connection to every endpoint, and sends requests round robin over the ready ones.
//!
//! *Invariants.* A request moves to another connection only if the server has certainly not
//! accepted it. While no connection is ready, requests wait; the caller sets the timeout.
//!
//! *Contract.* grpc-go's `round_robin` policy with `WaitForReady`, which `client/v3` of etcd v3.7
//! uses. The backoff between connection attempts is shorter here.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};

use super::connection::for_tonic;
use crate::client::SingleMessage;
use crate::{Client, ConnectError, Connection, Http2, ResponseBody, Target, Unanswered};

/// The timeout for opening a connection, including the TLS and HTTP/2 handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The bounds of the exponential backoff between attempts to connect to one endpoint.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The maximum number of times that a request is resent because a GOAWAY excluded it. A rolling
/// restart needs at most one resend for each member.
const GOAWAY_RESENDS_MAX: usize = 16;

/// Connections to a set of endpoints. Each reconnects in the background until the pool is dropped.
pub struct Pool {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

struct Shared {
    targets: Vec<Target>,
    /// For each target, its connection or the error of the last attempt; `None` if it has neither.
    states: watch::Sender<Vec<State>>,
    /// The index at which the round-robin search for a connection starts next.
    next: AtomicUsize,
    has_connected: AtomicBool,
    report: fn(&str, &ConnectError),
}

type State = Option<Result<Arc<Connection<Body>>, Arc<ConnectError>>>;

impl Pool {
    /// Starts connecting to all targets. If no target has been reached after `quiet_time`, each
    /// failed attempt triggers [`Pool::report_unreached`].
    pub fn new(
        targets: Vec<Target>,
        options: &Http2,
        quiet_time: Duration,
        report: fn(endpoint: &str, cause: &ConnectError),
    ) -> Arc<Pool> {
        let states = watch::Sender::new(vec![None; targets.len()]);
        let (next, has_connected) = Default::default();
        let shared = Arc::new(Shared { targets, states, next, has_connected, report });
        let quiet_until = Instant::now() + quiet_time;
        let tasks = (0..shared.targets.len())
            .map(|index| Arc::clone(&shared).stay_connected(index, options.clone(), quiet_until));
        Arc::new(Pool { _tasks: tasks.collect(), shared })
    }

    /// Returns a client that sends its requests through this pool.
    pub fn client(self: Arc<Self>) -> Client {
        Client::over(move |request| {
            let pool = Arc::clone(&self);
            Box::pin(async move { Ok(pool.shared.send(request).await?) })
        })
    }

    /// Like [`Pool::client`], but a request waits at most `time_max` for a first ready connection.
    /// It then fails with a [`tonic::ConnectError`] that has the cause for each endpoint.
    pub fn client_with_timeout(self: Arc<Self>, time_max: Duration) -> Client {
        Client::over(move |request| {
            let (pool, mut states) = (Arc::clone(&self), self.shared.states.subscribe());
            Box::pin(async move {
                let ready = states
                    .wait_for(|all| all.iter().flatten().flatten().any(|it| it.takes_calls()));
                if timeout(time_max, ready).await.is_err() {
                    let causes = pool.shared.last_errors().into_iter();
                    let causes: String = causes.map(|(to, why)| format!("; {to}: {why}")).collect();
                    Err(tonic::ConnectError(format!("no member is connected{causes}").into()))?;
                }
                Ok(pool.shared.send(request).await?)
            })
        })
    }

    /// Passes each endpoint's last connection error to `report`, unless one was ever reached.
    pub fn report_unreached(&self) {
        self.shared.report_unreached();
    }

    /// Waits until an endpoint is connected.
    pub async fn connected(&self) {
        let mut states = self.shared.states.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = states.wait_for(|all| all.iter().any(|state| matches!(state, Some(Ok(_))))).await;
    }
}

impl Shared {
    async fn stay_connected(self: Arc<Self>, index: usize, options: Http2, quiet_until: Instant) {
        let set = |state| self.states.send_modify(|states| states[index] = state);
        let mut backoff = BACKOFF_MIN;
        loop {
            match Connection::open(&self.targets[index], &options, CONNECT_TIMEOUT).await {
                Ok((connection, task)) => {
                    self.has_connected.store(true, Ordering::Relaxed);
                    set(Some(Ok(connection)));
                    let _ended = task.await;
                    set(None);
                    backoff = BACKOFF_MIN;
                }
                Err(error) => {
                    set(Some(Err(Arc::new(error))));
                    if Instant::now() >= quiet_until {
                        self.report_unreached();
                    }
                    backoff = (2 * backoff).min(BACKOFF_MAX);
                }
            }
            sleep(backoff).await;
        }
    }

    fn report_unreached(&self) {
        self.connect_errors().iter().for_each(|(endpoint, cause)| (self.report)(endpoint, cause));
    }

    fn connect_errors(&self) -> Vec<(&str, Arc<ConnectError>)> {
        if self.has_connected.load(Ordering::Relaxed) { Vec::new() } else { self.last_errors() }
    }

    fn last_errors(&self) -> Vec<(&str, Arc<ConnectError>)> {
        let states = self.states.borrow();
        let all = self.targets.iter().zip(states.iter());
        all.filter_map(|(target, state)| Some((&*target.endpoint, state.clone()?.err()?))).collect()
    }

    /// Returns the next ready connection in round-robin order.
    fn pick(&self, states: &[State]) -> Option<Arc<Connection<Body>>> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let order = (0..states.len()).map(|step| first.wrapping_add(step) % states.len());
        let mut open = order.filter_map(|index| states[index].as_ref()?.as_ref().ok());
        open.find(|connection| connection.takes_calls()).cloned()
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        if request.extensions().get::<SingleMessage>().is_none() {
            return for_tonic(self.send_once(request).await.map_err(|failed| failed.error));
        }
        let (head, body) = request.into_parts();
        let message = body.collect().await?.to_bytes();
        let mut resends = 0;
        loop {
            let frames = tokio_stream::once(Ok::<_, Status>(Frame::data(message.clone())));
            let copy = Request::from_parts(head.clone(), Body::new(StreamBody::new(frames)));
            match self.send_once(copy).await {
                Err(failed) if failed.is_excluded_by_goaway() && resends < GOAWAY_RESENDS_MAX => {
                    resends += 1;
                }
                response => return for_tonic(response.map_err(|failed| failed.error)),
            }
        }
    }

    /// Sends a request on the first connection that takes it.
    async fn send_once(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<ResponseBody<Body>>, Unanswered<Body>> {
        let mut states = self.states.subscribe();
        loop {
            let Some(connection) = self.pick(&states.borrow_and_update()) else {
                // This cannot fail, because `self` owns the sender.
                let _ = states.changed().await;
                continue;
            };
            match connection.send(request).await {
                Err(Unanswered { unsent: Some(unsent), .. }) => request = *unsent,
                response => return response,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use http_body_util::Empty;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::sync::Notify;
    use tonic::codegen::Bytes;

    use super::*;

    fn pool(targets: Vec<Target>) -> Arc<Pool> {
        let options = crate::http2(None, Duration::from_secs(1));
        Pool::new(targets, &options, Duration::from_secs(60), |_, _| ())
    }

    async fn listener() -> (TcpListener, Target) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target::new(&listener.local_addr().unwrap().to_string(), None);
        (listener, target)
    }

    /// Serves one connection at a time and counts the requests. Closes the connection once, when
    /// the count reaches `requests_max`.
    fn serve(listener: TcpListener, served: Arc<AtomicUsize>, requests_max: usize) {
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let last = Arc::new(Notify::new());
                let (served, ended) = (Arc::clone(&served), Arc::clone(&last));
                let response = hyper::service::service_fn(move |_| {
                    if served.fetch_add(1, Ordering::SeqCst) + 1 == requests_max {
                        ended.notify_one();
                    }
                    async { Ok::<_, io::Error>(Response::new(Empty::<Bytes>::new())) }
                });
                let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), response);
                tokio::select! {
                    _ = connection => {}
                    () = last.notified() => {}
                }
            }
        });
    }

    async fn send(pool: &Pool) -> Result<(), Status> {
        let request = Request::builder().uri("/a/b").body(Body::empty()).unwrap();
        let response = timeout(Duration::from_secs(20), pool.shared.send(request)).await;
        response.expect("some member is ready").map(|_| ())
    }

    #[tokio::test]
    async fn requests_are_spread_over_the_live_members() {
        let (first, second) = (listener().await, listener().await);
        let dead = listener().await.1;
        let counts = [Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0))];
        serve(first.0, Arc::clone(&counts[0]), usize::MAX);
        serve(second.0, Arc::clone(&counts[1]), usize::MAX);
        let pool = pool(vec![dead, first.1, second.1]);
        // Send many requests, because one member may be connected before the other.
        for _ in 0..1000 {
            send(&pool).await.unwrap();
        }
        assert!(counts.iter().all(|count| count.load(Ordering::SeqCst) > 100), "{counts:?}");
    }

    /// Sends one request to a server that excludes it by a GOAWAY on the first `goaways`
    /// connections. Returns whether the request succeeded, and how often the server handled it.
    async fn send_across_goaways(goaways: usize) -> (bool, usize) {
        const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        const GOAWAY_BEFORE_ANY_STREAM: [u8; 17] =
            [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        const MESSAGE: &str = "the message";
        let (listener, target) = listener().await;
        let served = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&served);
        let server = tokio::spawn(async move {
            let mut streams = Vec::new();
            for _ in 0..goaways {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(&SETTINGS).await.unwrap();
                let mut received = Vec::new();
                while !String::from_utf8_lossy(&received).contains(MESSAGE) {
                    assert!(stream.read_buf(&mut received).await.unwrap() > 0);
                }
                stream.write_all(&GOAWAY_BEFORE_ANY_STREAM).await.unwrap();
                streams.push(stream);
            }
            serve(listener, counter, usize::MAX);
            streams
        });
        let request = Request::builder().uri("/a/b").extension(SingleMessage);
        let request = request.body(Body::new(MESSAGE.to_owned())).unwrap();
        let pool = pool(vec![target]);
        let response = timeout(Duration::from_secs(20), pool.shared.send(request)).await.unwrap();
        server.await.unwrap();
        (response.is_ok(), served.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn a_request_that_a_goaway_excludes_is_sent_again() {
        assert_eq!(send_across_goaways(1).await, (true, 1));
    }

    #[tokio::test]
    async fn a_request_fails_if_every_resend_meets_a_goaway() {
        assert_eq!(send_across_goaways(GOAWAY_RESENDS_MAX + 1).await, (false, 0));
    }

    /// Waits until `count` endpoints have failed, and returns their errors.
    async fn causes(pool: &Pool, count: usize) -> Vec<(&str, String)> {
        let failed = async {
            while pool.shared.connect_errors().len() < count {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(20), failed).await.unwrap();
        let errors = pool.shared.connect_errors().into_iter();
        errors.map(|(endpoint, error)| (endpoint, error.to_string())).collect()
    }

    #[tokio::test]
    async fn a_plain_connection_to_a_tls_port_suggests_tls() {
        // Go's TLS server closes the connection silently; rustls sends an alert first.
        for reply in [&[][..], &[0x15, 3, 3, 0, 2, 2, 50]] {
            let (listener, target) = listener().await;
            tokio::spawn(async move {
                loop {
                    listener.accept().await.unwrap().0.write_all(reply).await.unwrap();
                }
            });
            let cause = causes(&pool(vec![target]), 1).await.remove(0).1;
            assert!(cause.ends_with("(the port may require TLS)"), "{cause}");
        }
    }

    #[tokio::test]
    async fn causes_are_known_until_a_member_is_reached() {
        let dead = listener().await.1;
        let endpoint = dead.endpoint.clone();
        let pool_of_dead = pool(vec![dead.clone(), Target::new("nonsense", None)]);
        let found = causes(&pool_of_dead, 2).await;
        assert_eq!(found[0], (&*endpoint, "connection refused".to_owned()));
        let invalid = "invalid endpoint; expected host:port or a URL";
        assert_eq!(found[1], ("nonsense", invalid.to_owned()));
        let (listener, target) = listener().await;
        serve(listener, Arc::new(AtomicUsize::new(0)), usize::MAX);
        let reached = pool(vec![dead, target]);
        send(&reached).await.unwrap();
        assert!(reached.shared.connect_errors().is_empty());
    }

    #[tokio::test]
    async fn a_connection_that_ends_is_opened_again() {
        let (listener, target) = listener().await;
        let served = Arc::new(AtomicUsize::new(0));
        serve(listener, Arc::clone(&served), 3);
        let pool = pool(vec![target]);
        while served.load(Ordering::SeqCst) < 6 {
            if let Err(status) = send(&pool).await {
                // A request in flight fails when the connection closes, even if it was served.
                assert_eq!(status.message(), "error reading from server: EOF");
            }
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_before_the_server_settings_arrive() {
        let (silent, silent_target) = listener().await;
        let (good, good_target) = listener().await;
        tokio::spawn(async move {
            let mut held = Vec::new();
            loop {
                // Accept connections but stay silent, like a TLS port that waits for a handshake.
                held.push(silent.accept().await.unwrap());
            }
        });
        let served = Arc::new(AtomicUsize::new(0));
        serve(good, Arc::clone(&served), usize::MAX);
        let pool = pool(vec![silent_target, good_target]);
        for _ in 0..2000 {
            send(&pool).await.unwrap();
        }
        assert_eq!(served.load(Ordering::SeqCst), 2000);
    }
}
