//! The proxy's own metrics, which it serves at `/proxy/metrics`.

use telemetry::metrics::{Counter, Gauge, Metrics, Page, families};

#[derive(Debug, Default)]
pub(super) struct Counts {
    /// The counters for gRPC calls and health checks.
    pub calls: Metrics,
    /// The number of watchers that share another watcher's watch at a member.
    pub watchers_merged: Gauge,
    /// The number of responses that members did not have to send because watches were merged.
    pub events_merged: Counter,
    pub cache_hits: Counter,
    pub cache_misses: Counter,
}

impl Counts {
    /// Renders the metrics in the Prometheus text format.
    pub(super) fn render(&self, cache_keys: usize) -> String {
        let mut page = Page::default();
        let mut gauge = |name, help, value: u64| page.gauge(name, help, value as f64);
        let help = "Serializable reads that were served from the cache.";
        gauge("etcd_grpc_proxy_cache_hits_total", help, self.cache_hits.get());
        let help = "Responses that the cache currently holds.";
        gauge("etcd_grpc_proxy_cache_keys_total", help, cache_keys as u64);
        let help = "Cacheable reads that had to be sent to a member.";
        gauge("etcd_grpc_proxy_cache_misses_total", help, self.cache_misses.get());
        let help = "Watchers that currently share the watch of another watcher.";
        gauge("etcd_grpc_proxy_watchers_coalescing_total", help, self.watchers_merged.get());
        let help = "Watch responses that members did not send because watches were merged.";
        page.counter("etcd_grpc_proxy_events_coalescing_total", help, &self.events_merged);
        let help = "Health checks that succeeded.";
        page.counter("etcd_server_health_success", help, &self.calls.health_success);
        let help = "Health checks that failed.";
        page.counter("etcd_server_health_failures", help, &self.calls.health_failures);
        families::grpc(&mut page, &self.calls, false);
        families::process(&mut page);
        page.finish()
    }
}
