//! Exports spans to an OTLP collector in batches.
//!
//! ```text
//!  spans ─► queue (drops when full) ─► batch (sent when full or old) ─► collector
//!                                        ▲  transient error: retry later   │
//!                                        └─────────────────────────────────┘
//! ```
//!
//! *Invariants.* No request waits for the queue. A failed batch is retried for at most
//! [`RETRY_TIME_MAX`]; meanwhile new spans are queued, and dropped when the queue is full. Shutdown
//! interrupts the pause between retries.
//!
//! *Contract.* OTLP 1.10, "OTLP/gRPC Response" and "OTLP/gRPC Throttling".

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proto::otlp::any_value::Value;
use proto::otlp::{
    AnyValue, ExportTracePartialSuccess, ExportTraceServiceRequest, InstrumentationScope, KeyValue,
    Refusal, Resource, ResourceSpans, RetryInfo, ScopeSpans, Span,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use super::Tracing;

/// The maximum number of spans in the queue, and in one batch.
const SPANS_MAX: usize = 2_048;
const BATCH_MAX: usize = 512;

/// How long a span waits for its batch to fill. The environment variable below overrides it, in
/// milliseconds.
const DELAY: Duration = Duration::from_secs(5);
const DELAY_VARIABLE: &str = "OTEL_BSP_SCHEDULE_DELAY";

/// The timeout for connecting to the collector, and for each export call.
const EXPORT_MAX: Duration = Duration::from_secs(10);

/// How long a failed batch is retried before it is dropped.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);

/// The first and the longest pause between retries. The pause doubles after each attempt.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// How long shutdown waits for the last batch to be exported.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// The minimum interval between log lines about dropped spans.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The type of the error detail that carries a retry delay. It is the last segment of the detail's
/// type URL.
const RETRY_INFO: &str = "google.rpc.RetryInfo";

/// The instrumentation scope of a span: the gRPC call, or the member's operation within that call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Call,
    Member,
}

const SCOPES: [(Scope, &str); 2] = [
    (Scope::Call, "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"),
    (Scope::Member, "go.etcd.io/etcd"),
];

enum Message {
    Span(Scope, Box<Span>),
    Flush(oneshot::Sender<()>),
}

/// The sending end of the queue of finished spans.
pub(super) struct Exporter {
    messages: mpsc::Sender<Message>,
    /// The number of dropped spans that have not been logged yet.
    lost: Arc<AtomicU64>,
    /// Set to true when the process shuts down.
    shutdown: watch::Sender<bool>,
}

pub(super) fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

impl Exporter {
    /// Spawns the task that exports the spans.
    pub(super) fn start(tracing: &Tracing) -> Self {
        let (messages, waiting) = mpsc::channel(SPANS_MAX);
        let lost = Arc::<AtomicU64>::default();
        let (shutdown, ending) = watch::channel(false);
        let text = |text: &str| Value::StringValue(text.to_owned());
        let mut attributes = vec![attribute("service.name", text(&tracing.service_name))];
        if !tracing.instance_id.is_empty() {
            attributes.push(attribute("service.instance.id", text(&tracing.instance_id)));
        }
        let delay = std::env::var(DELAY_VARIABLE).ok().and_then(|delay| delay.parse().ok());
        let sender = Sender {
            client: client(&tracing.address),
            resource: Resource { attributes },
            batch: Vec::new(),
            lost: Arc::clone(&lost),
            last_logged: None,
            unlogged: None,
            ending,
            delay: delay.map_or(DELAY, Duration::from_millis),
        };
        net::spawn(sender.run(waiting));
        Self { messages, lost, shutdown }
    }

    /// Queues a span without blocking, or drops it if the queue is full.
    pub(super) fn send(&self, scope: Scope, span: Span) {
        if self.messages.try_send(Message::Span(scope, Box::new(span))).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until the queued spans are exported, for at most [`FLUSH_MAX`].
    pub(super) async fn flush(&self) {
        self.shutdown.send_replace(true);
        let (done, sent) = oneshot::channel();
        let flushed = async {
            if self.messages.send(Message::Flush(done)).await.is_ok() {
                let _ended = sent.await;
            }
        };
        // Spans that are not exported before the timeout are lost.
        drop(tokio::time::timeout(FLUSH_MAX, flushed).await);
    }
}

/// Creates a client that connects to the collector on first use.
fn client(address: &str) -> Result<rpc::Client, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|error| error.to_string())?;
    let endpoint = endpoint.connect_timeout(EXPORT_MAX).timeout(EXPORT_MAX);
    Ok(rpc::Client::new(endpoint.connect_lazy()))
}

struct Sender {
    client: Result<rpc::Client, String>,
    resource: Resource,
    batch: Vec<(Scope, Span)>,
    lost: Arc<AtomicU64>,
    last_logged: Option<Instant>,
    /// The reason for dropped spans that could not be logged yet because of the rate limit.
    unlogged: Option<String>,
    ending: watch::Receiver<bool>,
    delay: Duration,
}

impl Sender {
    async fn run(mut self, mut waiting: mpsc::Receiver<Message>) {
        let mut due: Option<Instant> = None;
        loop {
            let message = match due {
                None => waiting.recv().await,
                Some(due) => match tokio::time::timeout_at(due, waiting.recv()).await {
                    Ok(message) => message,
                    Err(_) => Some(Message::Flush(oneshot::channel().0)),
                },
            };
            match message {
                Some(Message::Span(scope, span)) => {
                    self.batch.push((scope, *span));
                    due.get_or_insert_with(|| Instant::now() + self.delay);
                    if self.batch.len() < BATCH_MAX {
                        continue;
                    }
                    self.export().await;
                }
                Some(Message::Flush(done)) => {
                    self.export().await;
                    let _gone = done.send(());
                }
                None => return,
            }
            due = None;
        }
    }

    async fn export(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let mut spans = std::mem::take(&mut self.batch);
        let count = spans.len() as u64;
        let scope_spans = SCOPES.map(|(scope, name)| {
            let own: Vec<Span> =
                spans.extract_if(.., |(of, _)| *of == scope).map(|(_, span)| span).collect();
            let scope = InstrumentationScope { name: name.to_owned(), version: String::new() };
            ScopeSpans { scope: Some(scope), spans: own }
        });
        let scope_spans = scope_spans.into_iter().filter(|of| !of.spans.is_empty()).collect();
        let resource = Some(self.resource.clone());
        let resource_spans = vec![ResourceSpans { resource, scope_spans }];
        match self.send(ExportTraceServiceRequest { resource_spans }).await {
            Ok(ExportTracePartialSuccess { rejected_spans, error_message }) => {
                let rejected = u64::try_from(rejected_spans).unwrap_or(0);
                let lost_before = self.lost.fetch_add(rejected, Ordering::Relaxed);
                if rejected > 0 {
                    self.log_lost(&format!("the collector rejected some spans: {error_message}"));
                } else if !error_message.is_empty() && self.may_log() {
                    logging::warn("the trace collector returned a warning")
                        .field("warning", &error_message)
                        .emit();
                } else if lost_before > 0 {
                    let reason = self.unlogged.take();
                    self.log_lost(reason.as_deref().unwrap_or("the queue was full"));
                }
            }
            Err(reason) => {
                self.lost.fetch_add(count, Ordering::Relaxed);
                self.log_lost(&reason);
            }
        }
    }

    /// Exports a batch, retrying after transient errors. Returns the collector's report of
    /// partially rejected spans, or the error that made the entire batch fail.
    async fn send(
        &mut self,
        request: ExportTraceServiceRequest,
    ) -> Result<ExportTracePartialSuccess, String> {
        let client = self.client.as_ref().map_err(|reason| reason.clone())?;
        let until = Instant::now() + RETRY_TIME_MAX;
        let mut pause = PAUSE_MIN;
        loop {
            let status = match client.unary(&rpc::trace_service::EXPORT, &request).await {
                Ok(response) => return Ok(response.partial_success.unwrap_or_default()),
                Err(status) => status,
            };
            let after = |asked: Duration| Instant::now().checked_add(asked.max(pause));
            let again = retry_pause(&status).and_then(after);
            match again.filter(|at| *at < until && !*self.ending.borrow()) {
                Some(at) => {
                    // Shutdown cuts the pause short, which allows one last attempt.
                    let ended = self.ending.wait_for(|is_ending| *is_ending);
                    drop(tokio::time::timeout_at(at, ended).await);
                }
                None => return Err(format!("{}: {}", status.code(), status.message())),
            }
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// Returns whether [`LOG_INTERVAL`] has passed since the last log line, and if so restarts the
    /// interval.
    fn may_log(&mut self) -> bool {
        let may = self.last_logged.is_none_or(|last_logged| last_logged.elapsed() >= LOG_INTERVAL);
        if may {
            self.last_logged = Some(Instant::now());
        }
        may
    }

    /// Logs the number of dropped spans, at most once per [`LOG_INTERVAL`].
    fn log_lost(&mut self, reason: &str) {
        if !self.may_log() {
            self.unlogged = Some(reason.to_owned());
            return;
        }
        let count = self.lost.swap(0, Ordering::Relaxed);
        logging::warn("spans were not sent to the trace collector")
            .field("count", &count)
            .field("error", reason)
            .emit();
    }
}

/// Returns the minimum pause before a retry, or `None` if the error is permanent.
fn retry_pause(status: &Status) -> Option<Duration> {
    let asked = requested_delay(status.details());
    match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => Some(asked.unwrap_or_default()),
        // This error is retried only if the collector sends a delay, which signals that it expects
        // to recover.
        Code::ResourceExhausted => asked,
        _ => None,
    }
}

/// Extracts the retry delay that the collector requests in its error details.
fn requested_delay(details: &[u8]) -> Option<Duration> {
    let refusal: Refusal = prost::Message::decode(details).ok()?;
    let is_retry_info = |url: &str| url.rsplit('/').next() == Some(RETRY_INFO);
    let detail = refusal.details.into_iter().find(|detail| is_retry_info(&detail.type_url))?;
    let info: RetryInfo = prost::Message::decode(detail.value).ok()?;
    let delay = info.retry_delay.unwrap_or_default();
    let seconds = Duration::from_secs(u64::try_from(delay.seconds).unwrap_or(0));
    Some(seconds + Duration::from_nanos(u64::try_from(delay.nanos).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::otlp::{Detail, retry_info::Delay};

    use super::*;

    fn refused(code: Code, delay: Option<Delay>) -> Status {
        let info = RetryInfo { retry_delay: delay };
        let type_url = format!("type.googleapis.com/{RETRY_INFO}");
        let detail = Detail { type_url, value: info.encode_to_vec().into() };
        let other =
            Detail { type_url: "type.googleapis.com/google.rpc.Help".into(), ..<_>::default() };
        let refusal = Refusal { details: vec![other, detail] };
        Status::with_details(code, "", refusal.encode_to_vec().into())
    }

    #[test]
    fn temporary_errors_are_retried() {
        let delay = Some(Delay { seconds: 2, nanos: 500_000_000 });
        let delayed = Duration::from_millis(2_500);
        for number in 1..=16 {
            let code = Code::from_i32(number);
            let is_transient = [1, 4, 10, 11, 14, 15].contains(&number);
            let plain = retry_pause(&Status::new(code, "busy"));
            assert_eq!(plain, is_transient.then_some(Duration::ZERO), "{code:?}");
            let asked = retry_pause(&refused(code, delay));
            assert_eq!(asked, (is_transient || number == 8).then_some(delayed), "{code:?}");
        }
        let negative = Some(Delay { seconds: -1, nanos: -1 });
        assert_eq!(retry_pause(&refused(Code::Unavailable, negative)), Some(Duration::ZERO));
        let nonsense = Status::with_details(Code::ResourceExhausted, "", vec![0xff; 3].into());
        assert_eq!(retry_pause(&nonsense), None);
    }

    #[tokio::test]
    async fn spans_are_dropped_until_the_exporter_takes_some() {
        let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = collector.local_addr().unwrap().to_string();
        let exporter = Exporter::start(&Tracing { address, ..Tracing::default() });
        (0..=SPANS_MAX).for_each(|_| exporter.send(Scope::Call, Span::default()));
        assert_eq!(exporter.lost.swap(0, Ordering::Relaxed), 1);
        drop(exporter.messages.reserve().await.unwrap());
        exporter.send(Scope::Call, Span::default());
        assert_eq!(exporter.lost.load(Ordering::Relaxed), 0);
    }
}
