//! `move-leader`: transfers the leadership to another member.

use base::go;
use cli::command::{Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use proto::etcdserverpb as pb;
use tokio::time::Instant;

use super::client::Client;
use super::global;
use super::print::Output;

pub(crate) static MOVE_LEADER: Command = Command {
    name: "move-leader",
    usage: "<memberID>",
    short: "Make another member the leader",
    long: "Make another voting member the leader. --endpoints must include the current\nleader.",
    example: "{tool} move-leader 8e9e05c52164694d --endpoints 10.0.0.1:2379,10.0.0.2:2379",
    group: Group::Maintenance,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [target] = call.exactly("move-leader command needs 1 argument")?;
    let to = go::parse_uint(&String::from_utf8_lossy(target), 16).map_err(bad_args)?;
    let settings = global::settings(call)?;
    let deadline = Instant::now() + settings.command_timeout;
    // Only the leader can transfer leadership, so find the endpoint that belongs to the leader.
    for endpoint in &settings.endpoints {
        let one = std::slice::from_ref(endpoint);
        let client = Client::connect_to(&settings, one, Some(deadline)).await?;
        let request = pb::StatusRequest {};
        let status = client.send_repeatable(&rpc::maintenance::STATUS, &request).await?;
        let from = status.leader;
        if status.header.is_none_or(|header| header.member_id != from) {
            continue;
        }
        let request = pb::MoveLeaderRequest { target_id: to };
        client.send(&rpc::maintenance::MOVE_LEADER, &request).await?;
        return global::printer(call).print(&Output::LeaderMoved { from, to });
    }
    let endpoints = settings.endpoints.join(" ");
    Err(bad_args(format!("no leader endpoint given at [{endpoints}]")))
}
