//! `downgrade`: lowers the version of the cluster.

use cli::command::{Call, Command, Group};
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
    run: Some(|call| Box::pin(validate(call))),
    ..Command::EMPTY
};

static ENABLE: Command = Command {
    name: "enable",
    usage: "<TARGET_VERSION>",
    short: "Lower the cluster version, so that older binaries can replace members",
    example: "{tool} downgrade enable 3.6",
    run: Some(|call| Box::pin(enable(call))),
    ..Command::EMPTY
};

static CANCEL: Command = Command {
    name: "cancel",
    short: "Stop a downgrade that is in progress",
    example: "{tool} downgrade cancel",
    run: Some(|call| Box::pin(cancel(call))),
    ..Command::EMPTY
};

async fn validate(call: &mut Call) -> Outcome {
    let version = target(call)?;
    change(call, DowngradeAction::Validate, "validate", version).await
}

async fn enable(call: &mut Call) -> Outcome {
    let version = target(call)?;
    change(call, DowngradeAction::Enable, "enable", version).await
}

async fn cancel(call: &mut Call) -> Outcome {
    change(call, DowngradeAction::Cancel, "cancel", String::new()).await
}

/// The target version, which must be the only argument.
fn target(call: &Call) -> Outcome<String> {
    let reason = match call.args.as_slice() {
        [] => "TARGET_VERSION not provided",
        [version] if version.is_empty() => "target version not provided",
        [version] => return Ok(String::from_utf8_lossy(version).into_owned()),
        _ => "too many arguments",
    };
    Err(bad_args(reason))
}

async fn change(
    call: &mut Call,
    action: DowngradeAction,
    step: &'static str,
    version: String,
) -> Outcome {
    let request = pb::DowngradeRequest { action: action.into(), version };
    let client = global::connect(call).await?;
    let response = client.send(&rpc::maintenance::DOWNGRADE, &request).await?;
    global::printer(call).print(&Output::Downgrade { step, response })
}
