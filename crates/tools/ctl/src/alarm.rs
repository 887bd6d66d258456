//! `alarm`: lists and disarms alarms.

use cli::command::{Call, Command, Group};
use cli::failure::Outcome;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::alarm_request::AlarmAction;

use super::client::{Client, RequestError};
use super::global;
use super::print::Output;

pub(crate) static ALARM: Command = Command {
    name: "alarm",
    short: "List and clear alarms, such as NOSPACE",
    group: Group::Maintenance,
    commands: &[&DISARM, &LIST],
    ..Command::EMPTY
};

static LIST: Command = Command {
    name: "list",
    short: "List the active alarms",
    example: "{tool} alarm list",
    run: Some(|call| Box::pin(run_list(call))),
    ..Command::EMPTY
};

static DISARM: Command = Command {
    name: "disarm",
    short: "Clear every active alarm",
    long: "Clear every active alarm.\n\n\
           Remove the cause first, or the alarm is raised again. For NOSPACE, run compaction.\n\
           Only a member that runs etcd also needs defrag.",
    example: "{tool} alarm disarm",
    run: Some(|call| Box::pin(run_disarm(call))),
    ..Command::EMPTY
};

async fn run_list(call: &mut Call) -> Outcome {
    let client = connect(call, "list").await?;
    global::printer(call).print(&Output::Alarms(list(&client).await?))
}

async fn run_disarm(call: &mut Call) -> Outcome {
    let client = connect(call, "disarm").await?;
    global::printer(call).print(&Output::Alarms(disarm(&client).await?))
}

async fn connect(call: &mut Call, name: &str) -> Outcome<Client> {
    let [] = call.exactly(format!("alarm {name} command accepts no arguments"))?;
    global::connect(call).await
}

/// Fetches all active alarms.
pub(crate) async fn list(client: &Client) -> Result<pb::AlarmResponse, RequestError> {
    let request = pb::AlarmRequest { action: AlarmAction::Get as i32, ..Default::default() };
    client.send_repeatable(&rpc::maintenance::ALARM, &request).await
}

/// Disarms every active alarm. The result has no header, because it merges several responses.
async fn disarm(client: &Client) -> Result<pb::AlarmResponse, RequestError> {
    let mut disarmed = pb::AlarmResponse::default();
    for pb::AlarmMember { member_id, alarm } in list(client).await?.alarms {
        let action = AlarmAction::Deactivate as i32;
        let request = pb::AlarmRequest { action, member_id, alarm };
        let response = client.send(&rpc::maintenance::ALARM, &request).await?;
        disarmed.alarms.extend(response.alarms);
    }
    Ok(disarmed)
}
