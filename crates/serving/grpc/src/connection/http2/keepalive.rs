//! Detects clients that have disappeared without closing their connection.

use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use http2::Connection;
use tokio::time::Sleep;

/// grpc-go's default ping interval and timeout, which etcd uses when either keepalive flag is 0.
const DEFAULT: (Duration, Duration) = (Duration::from_secs(2 * 60 * 60), Duration::from_secs(20));

pub(super) struct Keepalive {
    interval: Duration,
    timeout: Duration,
    /// The last time that the client showed any sign of life.
    pub(super) alive_at: Instant,
    pinged: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

impl Keepalive {
    pub(super) fn new(asked: (Duration, Duration), now: Instant) -> Self {
        let is_asked = !asked.0.is_zero() && !asked.1.is_zero();
        let (interval, timeout) = if is_asked { asked } else { DEFAULT };
        let timer = Box::pin(tokio::time::sleep(interval));
        Self { interval, timeout, alive_at: now, pinged: None, timer }
    }

    /// Pings a silent client. Returns false if the client has not responded in time.
    pub(super) fn poll(&mut self, connection: &mut Connection, waker: &Waker) -> bool {
        let mut context = Context::from_waker(waker);
        while self.timer.as_mut().poll(&mut context).is_ready() {
            let now = Instant::now();
            let next = match self.pinged.take() {
                Some(pinged) if self.alive_at < pinged => return false,
                _ if now.saturating_duration_since(self.alive_at) < self.interval => {
                    self.alive_at + self.interval
                }
                _ => {
                    connection.ping();
                    self.pinged = Some(now);
                    now + self.timeout
                }
            };
            self.timer.as_mut().reset(next.into());
        }
        true
    }
}
