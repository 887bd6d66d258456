//! Fetches a member's `/metrics`, and reads latencies from them.

use std::time::Duration;

pub(super) use proto::metrics::Page;
use rpc::{Target, TlsOptions};

use crate::global::Settings;

/// The size limit of the response.
const PAGE_BYTES_MAX: u64 = 64 << 20;

const WAL_SYNC: &str = "etcd_disk_wal_fsync_duration_seconds";
/// etcd's histogram of round-trip times, which gets only one sample in 30 seconds.
const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds";
/// Quorate's gauge of the latest round-trip time.
const LATEST_ROUND_TRIP: &str = "quorate_peer_round_trip_seconds";

/// A measured latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Latency {
    pub(super) time: Duration,
    /// False if the value is the average since the member started.
    pub(super) is_recent: bool,
}

impl Latency {
    /// `None` unless `seconds` is a positive duration. A mean of no samples is not a number.
    fn new(seconds: f64, is_recent: bool) -> Option<Self> {
        let time = Duration::try_from_secs_f64(seconds).ok().filter(|time| !time.is_zero())?;
        Some(Self { time, is_recent })
    }
}

/// Fetches the metrics within the command timeout. `None` if the endpoint does not serve them.
pub(super) async fn fetch(settings: &Settings, endpoint: &str) -> Option<Page> {
    fetch_within(&settings.tls, endpoint, settings.command_timeout).await
}

/// Like [`fetch`], with a time limit of its own.
pub(super) async fn fetch_within(
    tls: &TlsOptions,
    endpoint: &str,
    time_max: Duration,
) -> Option<Page> {
    let dialer = match tls.dialer(&[endpoint.to_owned()]).ok()? {
        Some(_) => Some(tls.http1_dialer().ok()?),
        None => None,
    };
    let target = Target::new(endpoint, dialer);
    let exchange = async {
        let mut connection = target.connect_http1().await.ok()?;
        let page = connection.request(net::http1::get("/metrics"), PAGE_BYTES_MAX).await.ok()?;
        Some(Page(page.text()))
    };
    tokio::time::timeout(time_max, exchange).await.ok()?
}

/// The mean duration of the log syncs since `earlier`, or since the start if there were none.
pub(super) fn disk_latency(page: &Page, earlier: &Page) -> Option<Latency> {
    let totals = |page: &Page| {
        page.number(&format!("{WAL_SYNC}_sum")).zip(page.number(&format!("{WAL_SYNC}_count")))
    };
    let ((sum, count), (earlier_sum, earlier_count)) = (totals(page)?, totals(earlier)?);
    match count > earlier_count {
        true => Latency::new((sum - earlier_sum) / (count - earlier_count), true),
        false => Latency::new(sum / count, false),
    }
}

/// The directories that have less free space than the member needs, with the free bytes.
pub(super) fn low_space(page: &Page) -> Vec<(String, u64)> {
    let needed = page.series("quorate_disk_needed_bytes", "directory");
    let mut free = page.series("quorate_disk_free_bytes", "directory");
    free.retain(|(name, free)| needed.iter().any(|(of, needed)| of == name && free < needed));
    free.into_iter().map(|(name, free)| (name.to_owned(), free as u64)).collect()
}

/// The hexadecimal IDs of the members whose data this member has found to differ.
pub(super) fn diverged(page: &Page) -> Vec<String> {
    let series = page.series("quorate_data_diverged", "server_id").into_iter();
    series.filter(|(_, value)| *value > 0.0).map(|(id, _)| id.to_owned()).collect()
}

/// The round-trip times to other members: the latest ones if there are any, or else the means.
pub(super) fn round_trips(page: &Page) -> Vec<(u64, Latency)> {
    let entry = |id: &str, seconds, is_recent| {
        u64::from_str_radix(id, 16).ok().zip(Latency::new(seconds, is_recent))
    };
    let latest = page.series(LATEST_ROUND_TRIP, "To");
    if !latest.is_empty() {
        return latest.into_iter().filter_map(|(id, took)| entry(id, took, true)).collect();
    }
    let counts = page.series(&format!("{ROUND_TRIPS}_count"), "To");
    let mean = |(id, sum): (&str, f64)| {
        let (_, count) = counts.iter().find(|(counted, _)| *counted == id)?;
        entry(id, sum / count, false)
    };
    page.series(&format!("{ROUND_TRIPS}_sum"), "To").into_iter().filter_map(mean).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(millis: u64, is_recent: bool) -> Latency {
        Latency { time: Duration::from_millis(millis), is_recent }
    }

    #[test]
    fn disk_latency_is_recent_only_if_there_were_syncs() {
        let page = |sum, count| Page(format!("{WAL_SYNC}_sum {sum}\n{WAL_SYNC}_count {count}\n"));
        assert_eq!(disk_latency(&page("2", 1002), &page("1", 1000)), Some(millis(500, true)));
        assert_eq!(disk_latency(&page("1", 1000), &page("1", 1000)), Some(millis(1, false)));
        assert_eq!(disk_latency(&page("0", 0), &page("0", 0)), None);
        assert_eq!(disk_latency(&page("+Inf", 1), &page("0", 0)), None);
        let missing = Page("HTTP/1.0 404 Not Found\r\n\r\n".to_owned());
        assert_eq!(disk_latency(&missing, &missing), None);
    }

    #[test]
    fn the_latest_round_trips_are_preferred_to_means() {
        let etcd = format!(
            "{ROUND_TRIPS}_sum{{To=\"a\"}} 0.5\n{ROUND_TRIPS}_count{{To=\"a\"}} 2\n\
             {ROUND_TRIPS}_sum{{To=\"b\"}} 0\n{ROUND_TRIPS}_count{{To=\"b\"}} 2\n"
        );
        assert_eq!(round_trips(&Page(etcd.clone())), [(10, millis(250, false))]);
        let quorate = Page(format!("{etcd}{LATEST_ROUND_TRIP}{{To=\"a\"}} 2e-03\n"));
        assert_eq!(round_trips(&quorate), [(10, millis(2, true))]);
    }
}
