//! Renders the metrics of the traffic between members.
//!
//! As in etcd, a series that is labeled with a peer appears only after its first event.

use peer::PeerFigures;

use super::Scraped;
use super::text::{Kind, Page};

pub(super) fn show(page: &mut Page, scraped: &Scraped) {
    let own = scraped.member.id().to_string();
    for member in scraped.store.members() {
        let remote = member.id.to_string();
        let labels = [("Local", own.as_str()), ("Remote", remote.as_str())];
        let help = "The members of the cluster, as labels.";
        page.sample("etcd_network_known_peers", help, Kind::Gauge, &labels, 1.0);
    }
    let Some(transport) = scraped.member.transport() else { return };
    for figures in transport.figures() {
        let remote = figures.id.to_string();
        connection(page, &[("Local", &own), ("Remote", &remote)], &figures);
        sent(page, &[("To", &remote)], &figures);
        received(page, &[("From", &remote)], &figures);
    }
    for (id, took) in transport.round_trips() {
        let (name, remote) = ("quorate_peer_round_trip_seconds", id.to_string());
        let help = "Round-trip time of the latest probe of the peer; absent if the probe failed.";
        page.sample(name, help, Kind::Gauge, &[("To", &remote)], took.as_secs_f64());
    }
    let help = "Messages from peers that were dropped because the inbox was full.";
    page.count("quorate_peer_messages_dropped_total", help, &[], scraped.member.messages_dropped());
}

fn connection(page: &mut Page, labels: &[(&str, &str)], figures: &PeerFigures) {
    if figures.is_active || figures.disconnects > 0 {
        let help = "1 if the peer is reachable, otherwise 0.";
        let active = f64::from(figures.is_active);
        page.sample("etcd_network_active_peers", help, Kind::Gauge, labels, active);
    }
    if figures.disconnects > 0 {
        let help = "Times that the peer became unreachable.";
        page.count("etcd_network_disconnected_peers_total", help, labels, figures.disconnects);
    }
}

fn sent(page: &mut Page, to: &[(&str, &str)], figures: &PeerFigures) {
    let (snapshots, failures) = (&figures.snapshot_sends, figures.snapshot_send_failures);
    for (name, help, count) in [
        ("etcd_network_peer_sent_bytes_total", "Bytes sent to the peer.", figures.sent_bytes),
        ("etcd_network_peer_sent_failures_total", "Failed message sends.", figures.sent_failures),
        ("etcd_network_snapshot_send_success", "Snapshots sent to the peer.", snapshots.count),
        ("etcd_network_snapshot_send_failures", "Snapshots that failed to send.", failures),
    ] {
        if count > 0 {
            page.count(name, help, to, count);
        }
    }
    if figures.round_trips.count > 0 {
        let name = "etcd_network_peer_round_trip_time_seconds";
        page.counted(name, "Round-trip time to the peer.", to, &(&figures.round_trips).into());
    }
    if snapshots.count + failures + figures.snapshots_sending > 0 {
        let name = "etcd_network_snapshot_send_inflights_total";
        let sending = figures.snapshots_sending as f64;
        page.sample(name, "Snapshots being sent to the peer.", Kind::Gauge, to, sending);
    }
    if snapshots.count > 0 {
        let name = "etcd_network_snapshot_send_total_duration_seconds";
        page.counted(name, "Time to send a snapshot to the peer.", to, &snapshots.into());
    }
}

fn received(page: &mut Page, from: &[(&str, &str)], figures: &PeerFigures) {
    let (snapshots, failures) = (&figures.snapshot_receipts, figures.snapshot_receive_failures);
    let (bytes, invalid) = (figures.received_bytes, figures.received_failures);
    for (name, help, count) in [
        ("etcd_network_peer_received_bytes_total", "Bytes received from the peer.", bytes),
        ("etcd_network_peer_received_failures_total", "Invalid messages from the peer.", invalid),
        ("etcd_network_snapshot_receive_success", "Snapshots received in full.", snapshots.count),
        ("etcd_network_snapshot_receive_failures", "Snapshots that failed to arrive.", failures),
    ] {
        if count > 0 {
            page.count(name, help, from, count);
        }
    }
    if snapshots.count + failures + figures.snapshots_receiving > 0 {
        let name = "etcd_network_snapshot_receive_inflights_total";
        let receiving = figures.snapshots_receiving as f64;
        page.sample(name, "Snapshots being received from the peer.", Kind::Gauge, from, receiving);
    }
    if snapshots.count > 0 {
        let name = "etcd_network_snapshot_receive_total_duration_seconds";
        page.counted(name, "Time to receive a snapshot from the peer.", from, &snapshots.into());
    }
}
