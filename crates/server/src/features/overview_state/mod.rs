//! What `overview` keeps between its rounds.

pub(crate) mod next_start;
pub(crate) mod obstacles;
pub(crate) mod reports;
mod settings;
pub(crate) mod trouble;

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use config::Config;
use member::Member;
use process::tls::Tls;
use proto::quorate::v1::OverviewResponse;
use tokio::sync::Mutex;

/// The time for a member to answer on its peer port, and again on its client port.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The result of asking all members.
pub(crate) struct Round {
    pub(crate) ended: Instant,
    pub(crate) for_root: OverviewResponse,
    /// Neither its members nor its diagnosis have anything from a record of recent trouble.
    pub(crate) for_others: OverviewResponse,
}

impl Round {
    pub(crate) fn overview(&self, is_root: bool) -> OverviewResponse {
        if is_root { &self.for_root } else { &self.for_others }.clone()
    }
}

/// The state that the callers of `Overview` share.
pub(crate) struct Overview {
    pub(crate) latest: Arc<Mutex<Option<Round>>>,
    pub(crate) observer: parking_lot::Mutex<diagnosis::Observer>,
    pub(crate) settings: settings::Settings,
    pub(crate) trouble: trouble::Source,
    start: Arc<Mutex<next_start::Start>>,
    tls: Arc<Tls>,
    /// The client for the members' client ports. It is created when an etcd member needs it.
    metrics_client: OnceLock<peer::Client>,
}

impl Overview {
    pub(crate) fn new(tls: Arc<Tls>, config: &Config) -> Self {
        Self {
            latest: Arc::default(),
            observer: parking_lot::Mutex::default(),
            settings: settings::Settings::of(config),
            trouble: trouble::Source::new(config),
            start: Arc::new(Mutex::new(next_start::Start::of(config))),
            tls,
            metrics_client: OnceLock::new(),
        }
    }

    /// Examines the settings and the files of the next start as they are now.
    pub(crate) async fn next_start(&self, member: Member) -> Option<next_start::Examined> {
        let start = Arc::clone(&self.start).lock_owned().await;
        tokio::task::spawn_blocking(move || start.examine(&member)).await.ok()
    }

    pub(crate) fn metrics_client(&self) -> Result<&peer::Client, io::Error> {
        if let Some(client) = self.metrics_client.get() {
            return Ok(client);
        }
        let dialer = Arc::new(self.tls.dial_clients(&["http/1.1"]).map_err(io::Error::other)?);
        Ok(self.metrics_client.get_or_init(|| peer::Client::new(dialer, ANSWER_TIMEOUT)))
    }
}
