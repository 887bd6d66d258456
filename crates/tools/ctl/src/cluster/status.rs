//! `cluster status`: shows every member, and how many more members may fail.

use cli::command::{Args, Call, Command};
use cli::failure::{self, Failure, Outcome};
use cli::flag::{Flag, Kind};
use cli::output::print;

use super::findings::{self, DETAILS, Invocation};
use super::render;
use crate::collect;
use crate::global::Settings;
use crate::unattended::{self, PASSWORD_FILE};

pub(crate) const METRICS_ENDPOINTS: Flag = Flag::new(
    "metrics-endpoints",
    Kind::Words,
    "",
    "URLs of the members' HTTP or metrics ports, if their client ports serve only gRPC",
);

pub(super) static STATUS: Command = Command {
    name: "status",
    short: "Show each member's role, lag and latencies, and how many more members may fail",
    long: "Show each member's role, lag and latencies, and how many more members may fail.\n\n\
           One endpoint is enough, because the other members are found in the member list.\n\
           A voter is healthy if it applies a new log entry, which changes no data, and then\n\
           serves a linearizable read, and no member reports that its data differs.\n\
           The backup and the findings of doctor are shown too, but do not affect the exit code.\n\
           The exit code is 0 if a voter has committed the entry, 1 if none has (also through a\n\
           gRPC proxy or without permission), and 2 if the member list cannot be read.",
    example: "{tool} cluster status\n\
              {tool} cluster status -w json",
    flags: &[DETAILS, METRICS_ENDPOINTS, PASSWORD_FILE],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let settings = settings(call)?;
    let render =
        if findings::is_json(call, "cluster status")? { render::json } else { render::table };
    let summary = collect::survey(&settings).await?;
    let diagnosis = diagnosis::diagnose(&summary);
    print(render(&summary, &diagnosis, &Invocation::of(call, &settings)).as_bytes())?;
    if summary.has_committed() { Ok(()) } else { Err(Failure::silent(failure::ERROR)) }
}

/// The settings for [`collect::survey`].
pub(crate) fn settings(call: &mut Call) -> Outcome<Settings> {
    let mut settings = unattended::settings(call)?;
    settings.metrics_endpoints = call.values.words(METRICS_ENDPOINTS.name).to_vec();
    Ok(collect::without_user_info(settings))
}
