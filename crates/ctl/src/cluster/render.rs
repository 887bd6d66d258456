//! Formats the state of a cluster as a table or as JSON.

use base::go;
use serde_json::{Value, json};

use super::backup::Backup;
use super::metrics::Latency;
use super::probe::Probed;
use super::summary::{Summary, state};

const HEADINGS: [&str; 9] =
    ["NAME", "ID", "ROLE", "STATE", "VERSION", "PRIORITY", "LAG", "DISK", "NETWORK"];

/// The cell for a value that is unknown.
const UNKNOWN: &str = "?";

/// Renders a table of the members, followed by their errors, the alarms, the backup and the
/// verdict.
pub(super) fn table(summary: &Summary) -> String {
    let rows: Vec<_> = summary.members.iter().map(|probed| row(summary, probed)).collect();
    let mut lines = Vec::new();
    let latencies = summary.members.iter().flat_map(|it| [it.disk, summary.network(it)]);
    if latencies.flatten().any(|latency| !latency.is_recent) {
        lines.push("~ marks an average since the member started.".to_owned());
    }
    for probed in &summary.members {
        let id = probed.member.id;
        lines.extend(probed.error.as_ref().map(|error| format!("Member {id:x}: {}", safe(error))));
        if probed.is_diverged {
            let remedy = match summary.healthy_voters >= summary.quorum() {
                true => "Replace this member.",
                false => "Find out which data is right before you replace any member.",
            };
            lines.push(format!("Member {id:x}: its data differs from other members'. {remedy}"));
        }
        for (directory, free) in &probed.low_space {
            let (directory, free) = (safe(directory), free >> 20);
            lines.push(format!(
                "Member {id:x}: only {free} MiB are free for its {directory} directory. Enlarge \
                 the disk, or the member will exit."
            ));
        }
    }
    for (id, alarm) in &summary.alarms {
        lines.push(format!("Alarm {} was raised by member {id:x}.", safe(alarm)));
    }
    lines.extend(backup(summary).iter().flat_map(Backup::lines));
    lines.push(verdict(summary));
    format!("{}{}\n", cli::table::table(&HEADINGS, &rows), lines.join("\n"))
}

fn backup(summary: &Summary) -> Option<Backup<'_>> {
    Backup::of(&summary.members, platform::clock::since_epoch())
}

fn row(summary: &Summary, probed: &Probed) -> Vec<String> {
    let known = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
    let millis = |latency: Latency| {
        let mark = if latency.is_recent { "" } else { "~" };
        format!("{mark}{:.2} ms", latency.time.as_secs_f64() * 1e3)
    };
    vec![
        safe(&probed.member.name),
        format!("{:x}", probed.member.id),
        summary.role(probed).to_owned(),
        state(probed).to_owned(),
        known(probed.status.as_ref().map(|status| safe(&status.version))),
        known(probed.priority.as_deref().map(safe)),
        known(summary.lag(probed).map(|lag| lag.to_string())),
        known(probed.disk.map(millis)),
        known(summary.network(probed).map(millis)),
    ]
}

fn verdict(summary: &Summary) -> String {
    let (healthy, voters, quorum) = (summary.healthy_voters, summary.voters, summary.quorum());
    if !summary.has_quorum {
        return format!(
            "No quorum: no member can commit an entry. It takes {quorum} of {voters} voters."
        );
    }
    if healthy < quorum {
        return format!(
            "The cluster committed an entry, but too few voters passed the check: {healthy} of \
             {voters}. No more members may fail."
        );
    }
    let margin = match summary.may_fail() {
        0 => "No more members may fail.".to_owned(),
        1 => "1 more member may fail.".to_owned(),
        count => format!("{count} more members may fail."),
    };
    format!("The cluster has a quorum. Healthy voters: {healthy} of {voters}. {margin}")
}

/// Quotes text from a member if it has characters that could break a line or control a terminal.
pub(super) fn safe(text: &str) -> String {
    let quoted = go::quote(text.as_bytes());
    let unquoted = quoted[1..quoted.len() - 1].replace("\\\"", "\"");
    if unquoted == text { unquoted } else { quoted }
}

/// Renders one JSON object. Unknown values are `null`. IDs are hexadecimal strings, because many
/// JSON parsers round 64-bit numbers.
pub(super) fn json(summary: &Summary) -> String {
    let hex = |id: u64| format!("{id:x}");
    let latency = |it: Latency| json!({ "seconds": it.time.as_secs_f64(), "recent": it.is_recent });
    let space = |(name, free): &(String, u64)| json!({ "directory": name, "freeBytes": free });
    let member = |probed: &Probed| {
        json!({
            "id": hex(probed.member.id),
            "name": probed.member.name,
            "role": summary.role(probed),
            "state": state(probed),
            "version": probed.status.as_ref().map(|status| &status.version),
            "priority": probed.priority,
            "lag": summary.lag(probed),
            "disk": probed.disk.map(latency),
            "lowSpace": probed.low_space.iter().map(space).collect::<Value>(),
            "network": summary.network(probed).map(latency),
            "error": probed.error,
        })
    };
    let alarm = |(id, alarm): &(u64, String)| json!({ "member": hex(*id), "alarm": alarm });
    let object = json!({
        "hasQuorum": summary.has_quorum,
        "leader": summary.leader.map(hex),
        "voters": summary.voters,
        "healthyVoters": summary.healthy_voters,
        "mayFail": summary.may_fail(),
        "alarms": summary.alarms.iter().map(alarm).collect::<Value>(),
        "backup": backup(summary).map(|backup| backup.json()),
        "members": summary.members.iter().map(member).collect::<Value>(),
    });
    format!("{object}\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use expect_test::expect;
    use proto::etcdserverpb as pb;

    use super::super::probe::Status;
    use super::*;

    /// A healthy voter that follows `leader`, which is given with its term.
    fn voter(id: u64, leader: (u64, u64), applied: u64) -> Probed {
        let (name, client_ur_ls) = (format!("m{id}"), vec![format!("http://m{id}:2379")]);
        let status = Status {
            version: "3.7.1".to_owned(),
            is_leader: leader.0 == id,
            has_leader: true,
            committed: applied,
            applied,
            leader: Some(leader),
            errors: Vec::new(),
        };
        Probed {
            member: pb::Member { id, name, client_ur_ls, ..pb::Member::default() },
            status: Some(status),
            confirmed: Some(Vec::new()),
            ..Probed::default()
        }
    }

    #[test]
    fn former_leaders_unstarted_voters_and_learners_add_no_tolerance() {
        let mut members: Vec<_> = (1..=6).map(|id| voter(id, (2, 8), 100)).collect();
        let time = |millis| Latency { time: Duration::from_millis(millis), is_recent: millis < 9 };
        members[0] = Probed { confirmed: None, ..voter(1, (1, 7), 60) };
        members[0].error = Some("a linearizable read failed".to_owned());
        members[0].status.as_mut().unwrap().errors = vec!["memberID:1 alarm:CORRUPT".to_owned()];
        members[1].status.as_mut().unwrap().errors = vec!["memberID:3  alarm:NOSPACE ".to_owned()];
        members[1].round_trips = vec![(1, time(900)), (3, time(2)), (6, time(1)), (99, time(1))];
        members[2].disk = Some(time(12));
        members[3].member.name = "a\n\u{1b}[2J".to_owned();
        members[4] = Probed::default();
        (members[5].member.is_learner, members[5].confirmed) = (true, None);
        expect![[r#"
            ┌──────────────┬────┬──────────┬─────────────┬─────────┬──────────┬─────┬───────────┬─────────┐
            │     NAME     │ ID │   ROLE   │    STATE    │ VERSION │ PRIORITY │ LAG │   DISK    │ NETWORK │
            ├──────────────┼────┼──────────┼─────────────┼─────────┼──────────┼─────┼───────────┼─────────┤
            │              │  0 │    voter │   unstarted │       ? │        ? │   ? │         ? │       ? │
            │ "a\n\x1b[2J" │  4 │ follower │     healthy │   3.7.1 │        ? │   0 │         ? │       ? │
            │           m1 │  1 │    voter │ not serving │   3.7.1 │        ? │  40 │         ? │       ? │
            │           m2 │  2 │   leader │     healthy │   3.7.1 │        ? │   0 │         ? │ 2.00 ms │
            │           m3 │  3 │ follower │     healthy │   3.7.1 │        ? │   0 │ ~12.00 ms │       ? │
            │           m6 │  6 │  learner │     healthy │   3.7.1 │        ? │   0 │         ? │       ? │
            └──────────────┴────┴──────────┴─────────────┴─────────┴──────────┴─────┴───────────┴─────────┘
            ~ marks an average since the member started.
            Member 1: a linearizable read failed
            Alarm NOSPACE was raised by member 3.
            The cluster has a quorum. Healthy voters: 3 of 5. No more members may fail.
        "#]].assert_eq(&table(&Summary::of(members)));
    }

    #[test]
    fn a_healthy_minority_is_not_called_a_quorum() {
        let slow = Probed { confirmed: None, ..voter(2, (1, 7), 60) };
        let text = verdict(&Summary::of(vec![voter(1, (1, 7), 60), slow]));
        assert!(text.contains("too few voters passed the check: 1 of 2."), "{text}");
    }

    #[test]
    fn a_leader_that_serves_no_read_is_no_quorum() {
        let low_space = vec![("wal".to_owned(), 4096)];
        let alone = Probed { confirmed: None, low_space, ..voter(1, (1, 7), 60) };
        let down = Probed { status: None, confirmed: None, ..voter(2, (1, 7), 0) };
        expect![[r#"
            {"alarms":[],"backup":null,"hasQuorum":false,"healthyVoters":0,"leader":null,"mayFail":0,"members":[{"disk":null,"error":null,"id":"1","lag":0,"lowSpace":[{"directory":"wal","freeBytes":4096}],"name":"m1","network":null,"priority":null,"role":"voter","state":"not serving","version":"3.7.1"},{"disk":null,"error":null,"id":"2","lag":null,"lowSpace":[],"name":"m2","network":null,"priority":null,"role":"voter","state":"unreachable","version":null}],"voters":2}
        "#]].assert_eq(&json(&Summary::of(vec![alone, down])));
    }
}
