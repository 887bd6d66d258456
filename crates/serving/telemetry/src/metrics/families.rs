//! Renders `/metrics`, including the metrics that have labels or are computed at scrape time.

use std::collections::BTreeSet;

use base::MemberId;
use base::grpc::Code;
use grpc::method::METHODS;
use net::tls::{Endpoint, Reason};
use proto::etcdserverpb::AlarmType;
use store::Operation;
use store::auth::Auth;

use super::process::Process;
use super::text::{Kind, Page};
use super::{Broken, Counter, Metrics, Scraped, network};

/// Renders the response body for `/metrics`.
pub fn render(scraped: &Scraped) -> String {
    let mut page = Page::default();
    scraped.metrics.render(&mut page);
    (scraped.others)(&mut page);
    consensus(&mut page, scraped);
    alarms(&mut page, scraped);
    storage(&mut page, scraped);
    network::show(&mut page, scraped);
    handshakes(&mut page);
    watches(&mut page, scraped);
    requests(&mut page, &scraped.metrics);
    durations(&mut page, &scraped.metrics);
    grpc(&mut page, &scraped.metrics, scraped.are_calls_timed);
    process(&mut page);
    scrapes(&mut page, &scraped.metrics);
    page.finish()
}

/// Every series exists from the start, so that `increase` sees the first rejection.
fn handshakes(page: &mut Page) {
    let help = "TLS handshakes that were rejected, by kind of port and reason.";
    for endpoint in Endpoint::ALL {
        for reason in Reason::REJECTIONS {
            let labels = [("port", endpoint.label()), ("reason", reason.label())];
            page.count("quorate_handshakes_rejected_total", help, &labels, reason.total(endpoint));
        }
    }
}

fn consensus(page: &mut Page, scraped: &Scraped) {
    let status = scraped.member.status();
    let own = scraped.member.id();
    let mut info = |name, help, label, value: &str| {
        page.sample(name, help, Kind::Gauge, &[(label, value)], 1.0);
    };
    if let Some(version) = scraped.store.cluster_version() {
        let short = version.rsplit_once('.').map_or(version.as_str(), |(short, _)| short);
        info("etcd_cluster_version", "The cluster version, as a label.", "cluster_version", short);
    }
    let help = "The etcd version that this member reports, as a label.";
    info("etcd_server_version", help, "server_version", base::etcd::VERSION);
    info("etcd_server_id", "The ID of this member, as a label.", "server_id", &own.to_string());
    let help = "The --leader-priority of this member, as a label.";
    info("quorate_leader_priority", help, "priority", &scraped.member.priority().to_string());
    let help = "1 if this member knows the current leader, otherwise 0.";
    page.gauge("etcd_server_has_leader", help, f64::from(status.leader != MemberId::NONE));
    let help = "1 if this member is the leader, otherwise 0.";
    page.gauge("etcd_server_is_leader", help, f64::from(status.leader == own));
    let help = "1 if this member is a non-voting learner, otherwise 0.";
    page.gauge("etcd_server_is_learner", help, f64::from(status.is_learner));
    let help = "Index of the last committed log entry.";
    page.gauge("etcd_server_proposals_committed_total", help, status.committed.get() as f64);
    let help = "Index of the last applied log entry.";
    page.gauge("etcd_server_proposals_applied_total", help, status.applied.get() as f64);
    let help = "Proposals that are waiting for their result.";
    page.gauge("etcd_server_proposals_pending", help, scraped.member.proposals_pending() as f64);
    let help = "Requests, peer messages and disk receipts queued for the member's main loop.";
    page.gauge("quorate_inbox_depth", help, scraped.member.inbox_depth() as f64);
    let help = "Compacted revisions whose rows are not all removed yet.";
    let backlog = scraped.store.view().compaction_backlog();
    page.gauge("quorate_compaction_backlog_revisions", help, backlog as f64);
    let help = "Unused bytes of the database file, while the file is due to shrink.";
    let backlog = scraped.store.view().database().shrink_backlog_bytes();
    page.gauge("quorate_shrink_backlog_bytes", help, backlog as f64);
    for (reason, count) in &*scraped.metrics.promotions_failed.lock() {
        let help = "Learner promotions that failed, by reason.";
        page.count("etcd_server_learner_promote_failures", help, &[("Reason", reason)], *count);
    }
    for (name, stage, is_on) in &scraped.gates {
        let labels = [("name", *name), ("stage", *stage)];
        let help = "1 if the feature gate is enabled, otherwise 0.";
        page.sample("etcd_server_feature_enabled", help, Kind::Gauge, &labels, f64::from(*is_on));
    }
}

/// Adds the active alarms with the value 1, and the cleared ones with the value 0.
fn alarms(page: &mut Page, scraped: &Scraped) {
    let kind = |number| AlarmType::try_from(number).unwrap_or_default();
    let raised = scraped.store.alarms().into_iter();
    let raised: BTreeSet<_> =
        raised.map(|alarm| (MemberId(alarm.member_id), kind(alarm.alarm))).collect();
    let seen = scraped.metrics.alarms_seen.lock().clone();
    for (member, alarm) in seen.union(&raised) {
        let is_raised = f64::from(raised.contains(&(*member, *alarm)));
        let id = member.to_string();
        let labels = [("alarm_type", alarm.as_str_name()), ("server_id", id.as_str())];
        let help = "1 if the alarm is active on that member, 0 if it was cleared.";
        page.sample("etcd_debugging_server_alarms", help, Kind::Gauge, &labels, is_raised);
    }
}

fn storage(page: &mut Page, scraped: &Scraped) {
    let (store, view) = (&scraped.store, scraped.store.view());
    let help = "Size of the database file, including free pages.";
    page.gauge("etcd_mvcc_db_total_size_in_bytes", help, store.db_size() as f64);
    let help = "Size of the database pages that hold data.";
    page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", help, store.db_size_in_use() as f64);
    let help = "The space quota of the database, or 0 if it is disabled.";
    page.gauge("etcd_server_quota_backend_bytes", help, store.quota().unwrap_or(0) as f64);
    let help = "Bytes that count against the space quota, including uncommitted changes.";
    page.gauge("quorate_quota_used_bytes", help, store.used_bytes() as f64);
    let help = "Read-only views of the database that are currently open.";
    page.gauge("etcd_mvcc_db_open_read_transactions", help, view.database().open_views() as f64);
    let help = "Database bytes that are retained only for reads and snapshots in progress.";
    page.gauge("quorate_database_pinned_bytes", help, view.database().pinned_bytes() as f64);
    let help = "Memory used to cache database pages.";
    page.gauge("quorate_page_cache_bytes", help, view.database().cached_bytes() as f64);
    let help = "How long the oldest disk write or sync in progress has been running.";
    page.gauge("quorate_disk_stalled_seconds", help, scraped.metrics.disk.longest().as_secs_f64());
    let help = "The revision of the most recent write.";
    page.gauge("etcd_debugging_mvcc_current_revision", help, view.revision().get() as f64);
    let help = "The revision up to which history has been compacted.";
    page.gauge("etcd_debugging_mvcc_compact_revision", help, view.compact_revision().get() as f64);
    let index = store.index_size();
    page.gauge("etcd_debugging_mvcc_keys_total", "Keys that currently exist.", index.live as f64);
    let help = "Estimated memory of the key index and the leases.";
    page.gauge("quorate_index_bytes", help, store.index_bytes() as f64);
    let (help, revision) =
        ("The revision of the users and roles.", store.auth().read(Auth::revision));
    page.gauge("etcd_debugging_auth_revision", help, revision as f64);
}

fn watches(page: &mut Page, scraped: &Scraped) {
    let (metrics, hub) = (&scraped.metrics, scraped.store.hub());
    metrics.watch_loop.render(page);
    hub.publish_backlog();
    let (events, lagged) = hub.totals();
    page.count("etcd_debugging_mvcc_events_total", "Events sent to watchers.", &[], events);
    let help = "Times that a watcher's queue overflowed and it fell back to reading history.";
    page.count("quorate_watchers_lagged_total", help, &[], lagged);
    let open = |begun: &Counter, ended: &Counter| begun.get().saturating_sub(ended.get()) as f64;
    let streams = open(&metrics.watch_streams, &metrics.watch_streams_ended);
    page.gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.", streams);
    let watchers = open(&metrics.watchers, &metrics.watchers_ended);
    page.gauge("etcd_debugging_mvcc_watcher_total", "Active watchers.", watchers);
    let slow = (watchers - hub.subscriptions() as f64).max(0.0);
    let help = "Watchers that are catching up by reading history.";
    page.gauge("etcd_debugging_mvcc_slow_watcher_total", help, slow);
    let help = "Events that are queued for watchers.";
    page.gauge("etcd_debugging_mvcc_pending_events_total", help, hub.events_waiting() as f64);
}

fn requests(page: &mut Page, metrics: &Metrics) {
    for (version, kind, count) in metrics.client_requests.counted() {
        let labels = [("client_api_version", version), ("type", kind)];
        let help = "Client requests, by API version and call type.";
        page.count("etcd_server_client_requests_total", help, &labels, count);
    }
    for what in Broken::ALL {
        let count = metrics.broken_streams[what as usize].get();
        if count > 0 {
            let labels = [("API", what.name()), ("Type", "receive")];
            let help = "Streams that failed because the client sent an invalid message.";
            page.count("etcd_network_server_stream_failures_total", help, &labels, count);
        }
    }
    for ((kind, name), check) in metrics.health_checks.lock().iter() {
        let labels = [("name", *name), ("type", *kind)];
        let is_ok = f64::from(check.is_ok);
        let help = "1 if the last run of this health check succeeded, otherwise 0.";
        page.sample("etcd_server_healthcheck", help, Kind::Gauge, &labels, is_ok);
        let results = [("error", check.errors), ("success", check.successes)];
        for (status, count) in results.into_iter().filter(|(_, count)| *count > 0) {
            let labels = [("name", *name), ("status", status), ("type", *kind)];
            let help = "Health checks run, by result.";
            page.count("etcd_server_healthchecks_total", help, &labels, count);
        }
    }
}

fn durations(page: &mut Page, metrics: &Metrics) {
    let (name, help) = ("etcd_server_request_duration_seconds", "Time to serve a request.");
    page.outcomes(name, help, &[("type", "Range")], &metrics.read_seconds);
    page.outcomes(name, help, &[("type", "ReadonlyTxn")], &metrics.read_txn_seconds);
    for (operation, outcomes) in Operation::ALL.iter().zip(&metrics.request_seconds) {
        page.outcomes(name, help, &[("type", operation.name())], outcomes);
    }
    let (name, help) = ("etcd_server_apply_duration_seconds", "Time to apply a log entry.");
    for (operation, outcomes) in Operation::ALL.iter().zip(&metrics.apply_seconds) {
        let labels = [("op", operation.name()), ("version", "v3")];
        page.outcomes(name, help, &labels, outcomes);
    }
}

/// etcd registers these services after it has initialized the gRPC metrics of all others, so their
/// series appear only after the first call. So do those of the service that etcd lacks.
const LATE_SERVICES: [&str; 3] = ["v3lockpb.Lock", "v3electionpb.Election", "quorate.v1.Explorer"];

/// Adds the `grpc_server_*` metrics of every gRPC method.
pub fn grpc(page: &mut Page, metrics: &Metrics, are_calls_timed: bool) {
    for (method, counted) in METHODS.iter().zip(&metrics.methods) {
        let labels = [
            ("grpc_method", method.name),
            ("grpc_service", method.service),
            ("grpc_type", method.kind.text()),
        ];
        let is_shown = |is_used: bool| is_used || !LATE_SERVICES.contains(&method.service);
        for (name, help, counter) in [
            ("grpc_server_started_total", "gRPC calls started.", &counted.started),
            ("grpc_server_msg_received_total", "gRPC messages received.", &counted.received),
            ("grpc_server_msg_sent_total", "gRPC messages sent.", &counted.sent),
        ] {
            if is_shown(counter.get() > 0) {
                page.count(name, help, &labels, counter.get());
            }
        }
        if are_calls_timed && is_shown(!counted.handling_seconds.is_unused()) {
            let (name, help) = ("grpc_server_handling_seconds", "Time to handle a gRPC call.");
            page.counted(name, help, &labels, &counted.handling_seconds.counted());
        }
        for (code, counter) in Code::ALL.iter().zip(&counted.handled) {
            if is_shown(counter.get() > 0) {
                let labels = [("grpc_code", code.name()), labels[0], labels[1], labels[2]];
                let help = "gRPC calls finished, by status code.";
                page.count("grpc_server_handled_total", help, &labels, counter.get());
            }
        }
    }
}

/// Adds the metrics about `/metrics` itself. The current request counts as in flight.
fn scrapes(page: &mut Page, metrics: &Metrics) {
    let (name, help) = ("promhttp_metric_handler_requests_total", "Scrapes, by HTTP status.");
    let scrapes = &metrics.scrapes;
    // etcd exports all three codes from the start. Rendering cannot fail here, so the count for
    // 500 really is 0.
    for (code, count) in
        [("200", scrapes.answered.get()), ("500", 0), ("503", scrapes.refused.get())]
    {
        page.count(name, help, &[("code", code)], count);
    }
    let (name, help) = ("promhttp_metric_handler_requests_in_flight", "Scrapes in progress.");
    page.gauge(name, help, scrapes.open() as f64);
}

/// Adds the metrics about the CPU time, memory, files and network traffic of this process.
pub fn process(page: &mut Page) {
    let process = Process::now();
    let cpu = process.cpu.as_secs_f64();
    let help = "CPU time used in user and kernel mode.";
    page.sample("process_cpu_seconds_total", help, Kind::Counter, &[], cpu);
    for (name, help, value) in [
        ("process_open_fds", "File descriptors in use.", process.open_files),
        ("process_max_fds", "Limit on file descriptors.", process.files_max),
        ("process_resident_memory_bytes", "Physical memory in use.", process.resident_bytes),
        ("process_virtual_memory_bytes", "Address space in use.", process.virtual_bytes),
        ("process_virtual_memory_max_bytes", "Address space limit.", process.virtual_max),
        ("os_fd_used", "File descriptors in use.", process.open_files),
        ("os_fd_limit", "Limit on file descriptors.", process.files_max),
    ] {
        page.gauge(name, help, value as f64);
    }
    if let Some((received, sent)) = process.network {
        for (name, help, bytes) in [
            ("process_network_receive_bytes_total", "Network bytes received.", received),
            ("process_network_transmit_bytes_total", "Network bytes sent.", sent),
        ] {
            page.sample(name, help, Kind::Counter, &[], bytes as f64);
        }
    }
    let help = "Unix time at which this process started.";
    page.gauge("process_start_time_seconds", help, process.started);
}
