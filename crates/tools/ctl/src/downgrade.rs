//! `downgrade`: lowers the version of the cluster.

use cli::command::{Args, Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::downgrade_request::DowngradeAction;

use super::global;
use super::print::Output;

pub(crate) static DOWNGRADE: Command = Command {
    name: "downgrade",
    usage: "<TARGET_VERSION>",
    short: "Prepare the cluster to run the previous minor version",
    group: Group::Maintenance,
    commands: &[&CANCEL, &ENABLE, &VALIDATE],
    ..Command::EMPTY
};

static VALIDATE: Command = Command {
    name: "validate",
    usage: "<TARGET_VERSION>",
    short: "Check whether a downgrade is possible, without starting it",
    example: "{tool} downgrade validate 3.6",
    run: Some(|call| Box::pin(run(call, DowngradeAction::Validate))),
    ..Command::EMPTY
};

static ENABLE: Command = Command {
    name: "enable",
    usage: "<TARGET_VERSION>",
    short: "Lower the cluster version, so that older binaries can replace members",
    example: "{tool} downgrade enable 3.6",
    run: Some(|call| Box::pin(run(call, DowngradeAction::Enable))),
    ..Command::EMPTY
};

static CANCEL: Command = Command {
    name: "cancel",
    short: "Stop a downgrade that is in progress",
    example: "{tool} downgrade cancel",
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(run(call, DowngradeAction::Cancel))),
    ..Command::EMPTY
};

async fn run(call: &mut Call, action: DowngradeAction) -> Outcome {
    let version = match call.args.as_slice() {
        _ if action == DowngradeAction::Cancel => String::new(),
        [] => return Err(bad_args("TARGET_VERSION not provided")),
        [version] if version.is_empty() => return Err(bad_args("target version not provided")),
        [version] => String::from_utf8_lossy(version).into_owned(),
        _ => return Err(bad_args("too many arguments")),
    };
    let request = pb::DowngradeRequest { action: action.into(), version };
    let client = global::connect(call).await?;
    let response = client.send(&rpc::maintenance::DOWNGRADE, &request).await?;
    global::printer(call).print(&Output::Downgrade { step: call.command.name, response })
}
