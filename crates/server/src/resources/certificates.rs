//! Announces certificates that are about to expire. An expired one breaks only new connections, so
//! a cluster looks healthy until a member or a client reconnects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::time::Timestamp;
use net::tls::Loaded;
use parking_lot::Mutex;
use process::tls::Tls;
use telemetry::metrics::{Kind, Page};

use crate::resources::periodic::Ticker;

const INTERVAL: Duration = Duration::from_secs(5);

/// How often a warning is repeated.
const REMINDER: Duration = Duration::from_secs(24 * 60 * 60);

/// The certificates in use. A scrape does not read their files, because a hung disk would block it.
pub(crate) struct Certificates {
    tls: Arc<Tls>,
    latest: Mutex<BTreeSet<Loaded>>,
}

impl Certificates {
    pub(crate) fn new(tls: Arc<Tls>) -> Self {
        Self { latest: Mutex::new(tls.loaded()), tls }
    }

    /// Follows the files and warns until the member stops. Returns at once without TLS.
    pub(crate) async fn watch(self: Arc<Self>) {
        let (mut ticker, mut warned) = (Ticker::every(INTERVAL), Warned::default());
        let mut all = self.latest.lock().clone();
        while !all.is_empty() {
            let date = base::time::from_unix(platform::clock::since_epoch());
            for (loaded, message) in warned.due(all, date, Instant::now()) {
                logging::warn(message)
                    .field("file", &loaded.file)
                    .field("kind", loaded.kind)
                    .field("subject", &loaded.expiry.subject)
                    .text("not-after", &loaded.expiry.not_after)
                    .emit();
            }
            ticker.tick().await;
            let tls = Arc::clone(&self.tls);
            all = grpc::blocking(move || tls.loaded()).await.unwrap_or_default();
            self.latest.lock().clone_from(&all);
        }
    }

    /// The trusted CAs that were loaded from `file`, in DER format.
    pub(crate) fn authorities(&self, file: &str) -> Vec<Vec<u8>> {
        let latest = self.latest.lock();
        latest
            .iter()
            .filter(|it| it.kind == "ca" && it.file == file)
            .map(|it| it.der.clone())
            .collect()
    }

    pub(crate) fn show(&self, page: &mut Page) {
        let (latest, mut shown) = (self.latest.lock(), BTreeSet::new());
        for Loaded { file, kind, expiry, .. } in current(&latest) {
            let labels = [
                ("file", file.as_str()),
                ("kind", kind),
                ("serial", &expiry.serial),
                ("subject", &expiry.subject),
            ];
            // Some tools give every CA the same name and number, but a series may occur only once.
            if shown.insert(labels) {
                let name = "quorate_certificate_expiry_timestamp_seconds";
                let help = "Unix time at which a loaded certificate or trusted CA expires.";
                page.sample(name, help, Kind::Gauge, &labels, expiry.not_after.as_second() as f64);
                let name = "quorate_certificate_expiry_warning_seconds";
                let help =
                    "How long before its expiry a certificate or CA should have been renewed.";
                page.sample(name, help, Kind::Gauge, &labels, expiry.warning_time().as_secs_f64());
            }
        }
    }
}

/// Leaves out the CAs that were rotated, because their expiry needs no action.
fn current(all: &BTreeSet<Loaded>) -> impl Iterator<Item = &Loaded> {
    all.iter().filter(|old| !all.iter().any(|new| old.is_superseded_by(new)))
}

/// A certificate and its log message.
type Warning = (Loaded, &'static str);

/// When each warning about a certificate in use was last logged.
#[derive(Default)]
struct Warned(BTreeMap<Warning, Instant>);

impl Warned {
    /// Returns the warnings to log now.
    fn due(&mut self, all: BTreeSet<Loaded>, date: Timestamp, now: Instant) -> Vec<Warning> {
        self.0.retain(|(loaded, _), at| all.contains(loaded) && now < *at + REMINDER);
        let warning = |loaded: Loaded| match loaded.expiry.seconds_left(date) {
            ..0 => (loaded, "a certificate has expired; replace its file"),
            _ => (loaded, "a certificate expires soon; replace its file"),
        };
        let due = current(&all).filter(|it| it.expiry.needs_renewal(date)).cloned().map(warning);
        let due = Vec::from_iter(due.filter(|warning| !self.0.contains_key(warning)));
        self.0.extend(due.iter().map(|warning| (warning.clone(), now)));
        due
    }
}

#[cfg(test)]
mod tests {
    use net::tls::Expiry;

    use super::*;

    fn authority(issued_hour: u64, expiry_hour: u64) -> Loaded {
        let expiry = Expiry {
            not_after: base::time::from_unix(Duration::from_hours(expiry_hour)),
            lifetime: Duration::from_hours(expiry_hour - issued_hour),
            subject: "CN=a".into(),
            serial: "1".into(),
            is_ca: true,
        };
        Loaded { file: "ca.crt".into(), kind: "ca", expiry, der: Vec::new() }
    }

    /// Those of `hours` at which a warning is logged.
    fn warned_at(all: &[Loaded], hours: &[u64]) -> Vec<u64> {
        let (mut warned, start) = (Warned::default(), Instant::now());
        let is_warned = |hour: &u64| {
            let (all, time) = (all.iter().cloned().collect(), Duration::from_hours(*hour));
            !warned.due(all, base::time::from_unix(time), start + time).is_empty()
        };
        hours.iter().copied().filter(is_warned).collect()
    }

    #[test]
    fn a_warning_begins_30_days_ahead_and_is_repeated_daily_and_at_the_expiry() {
        let hours = [2_279, 2_281, 2_282, 2_304, 2_305, 2_999, 3_001, 3_002];
        assert_eq!(warned_at(&[authority(0, 3_000)], &hours), [2_281, 2_305, 2_999, 3_001]);
    }

    #[test]
    fn a_short_lived_certificate_is_overdue_in_its_last_tenth_unless_it_has_a_successor() {
        let (old, hours) = (authority(100, 200), [101, 189, 191, 201]);
        assert!(warned_at(&[old.clone(), authority(150, 250)], &hours).is_empty());
        let other_file = Loaded { file: "other.crt".into(), ..authority(150, 250) };
        for other in [other_file, authority(0, 9_000)] {
            assert_eq!(warned_at(&[old.clone(), other], &hours), [191, 201]);
        }
        let long_lived = [authority(0, 3_000), authority(2_000, 9_000)];
        assert_eq!(warned_at(&long_lived, &[2_999]), [2_999]);
    }
}
