//! `doctor`: says what is wrong with a cluster, and how to fix it. etcdctl does not have it.
//!
//! ```text
//!  probes of `cluster status` ─► hashes, largest prefix, peer ports ────────► diagnosis ─► print
//!       └─ no member list ─► the metrics of the given endpoints ─────────────────┘     └─► bundle
//! ```
//!
//! *Invariants.* No request changes data. A measurement that misses the deadline is reported as
//! unchecked, and the others still count.

mod bundle;
mod prefix;

use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use cli::output::print;
use diagnosis::{PeerPort, Summary, diagnose, needs_action, record, state};
use futures_util::future::join_all;
use platform::clock::since_epoch;
use proto::quorate::v1::Diagnosis;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::Collector;
use crate::cluster::findings::{self, DETAILS, Invocation};
use crate::cluster::render;
use crate::cluster::status::{self, METRICS_ENDPOINTS};
use crate::collect::{self, TOO_SLOW, hashes, peer_ports};
use crate::unattended::PASSWORD_FILE;

pub(crate) static DOCTOR: Command = Command {
    name: "doctor",
    short: "Find what is wrong with a cluster, and print how to fix it",
    long: "Find what is wrong with a Quorate or etcd cluster, and print how to fix it.\n\n\
           Each incident gets its cause and the next step, the worst first. The command changes\n\
           no data, and needs no quorum. It takes up to twice --command-timeout.\n\
           The exit code is 0 if nothing needs action, 1 if something does, and 2 if the\n\
           member list cannot be read and the members' metrics show no cause, or if a missing\n\
           permission has prevented a check.",
    example: "{tool} doctor\n\
              {tool} doctor --details\n\
              {tool} doctor -w json\n\
              {tool} doctor --bundle report.tar.gz",
    group: Group::Maintenance,
    flags: &[
        Flag::text(
            "bundle",
            "",
            "Also write a .tar.gz file for a bug report, without values or credentials",
        ),
        Flag::bool("bundle-key-names", "Include the name of the largest prefix in the bundle"),
        DETAILS,
        METRICS_ENDPOINTS,
        PASSWORD_FILE,
        Flag::bool("skip-hashes", "Do not compare hashes, for which each member reads all data"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [] = call.exactly("doctor takes no arguments; name members with --endpoints")?;
    let settings = status::settings(call)?;
    settings.tls.dialer(&settings.endpoints).map_err(bad_args)?;
    let is_json = findings::is_json(call, "doctor")?;
    let (path, has_key_names) = (call.values.text("bundle"), call.values.bool("bundle-key-names"));
    if has_key_names && path.is_empty() {
        return Err(bad_args("--bundle-key-names needs --bundle FILE"));
    }
    let file = (!path.is_empty()).then(|| bundle::create(path)).transpose()?;

    let deadline = Instant::now() + settings.command_timeout * 9 / 5;
    let summary = collect::survey_or_endpoints(&settings).await;
    let wants_prefix = has_key_names || summary.is_short_of_space();
    let Summary { mut members, mut inspection, .. } = summary;
    let (contents, largest, ports, metrics) = tokio::join!(
        hashes::read(&settings, &members, call.values.bool("skip-hashes"), deadline),
        async {
            if wants_prefix {
                Some(prefix::largest(&settings, &members, &mut inspection.usage, deadline).await)
            } else {
                None
            }
        },
        join_all(members.iter().map(|it| timeout_at(deadline, peer_ports::examine(&settings, it)))),
        bundle::metrics(&settings, if file.is_some() { &members } else { &[] }, deadline),
    );
    let unknown = |reason| Some(format!("The largest prefix is unknown: {reason}."));
    inspection.largest_prefix = largest.and_then(|it| it.unwrap_or_else(unknown));
    for ((member, contents), port) in members.iter_mut().zip(contents).zip(ports) {
        member.contents = Some(contents);
        let late = || PeerPort { error: Some(TOO_SLOW.to_owned()), ..PeerPort::default() };
        if let Some((port, expires_at)) = port.unwrap_or_else(|_| Some((late(), 0))) {
            member.peer_port = Some(port);
            member.add_certificate("the peer port", expires_at);
        }
    }

    let mut summary = Summary::of(members, inspection, since_epoch());
    let (diagnosis, invocation) = (diagnose(&summary), Invocation::of(call, &settings));
    let code = exit_code(&summary, &diagnosis);
    let output = match is_json {
        true => json(&summary, &diagnosis, &invocation, code),
        false => render::report(&summary, &diagnosis, &invocation) + "\n",
    };
    print(output.as_bytes())?;
    if let Some(file) = file {
        summary.inspection.largest_prefix.take_if(|_| !has_key_names);
        summary
            .members
            .iter_mut()
            .for_each(|it| state::withhold_trouble(it, "a bundle has no logs"));
        bundle::write(file, path, &summary, &metrics)?;
    }
    if code == 0 { Ok(()) } else { Err(Failure::silent(code)) }
}

fn exit_code(summary: &Summary, diagnosis: &Diagnosis) -> u8 {
    let has_answer = summary.members.iter().any(|it| it.status.is_some());
    let is_denied = diagnosis.checks.iter().any(|check| {
        Collector::is_denial(&check.reason) || check.reason.contains("needs the role root")
    });
    let is_cut = !has_answer || summary.inspection.list_error.is_some() || is_denied;
    match has_answer && diagnosis.findings.iter().any(needs_action) {
        true => failure::ERROR,
        false if is_cut => failure::BAD_CONNECTION,
        false => 0,
    }
}

fn json(summary: &Summary, diagnosis: &Diagnosis, invocation: &Invocation, code: u8) -> String {
    let findings = findings::json(diagnosis, invocation);
    let object = json!({
        "ok": code == 0,
        "complete": diagnosis.unchecked.is_empty(),
        "findings": findings,
        "unchecked": diagnosis.unchecked,
        "checks": findings::checks(diagnosis),
        "records": record::json(summary),
    });
    format!("{object}\n")
}
