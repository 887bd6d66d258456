//! `defrag`: returns the unused space in a member's database file to the file system.

use base::go;
use cli::command::{Args, Call, Command, Group};
use cli::failure::{self, Failure, Outcome};
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use tokio::time::Instant;

use super::client::Client;
use super::endpoint::{endpoints, query};
use super::global;
use super::hint;
use super::print::print;

pub(crate) static DEFRAG: Command = Command {
    name: "defrag",
    short: "Shrink members' database files by removing unused space",
    example: "{tool} defrag --cluster --command-timeout 5m",
    group: Group::Maintenance,
    inherited: &[Flag::bool(
        "cluster",
        "Defragment every member of the cluster, not only --endpoints",
    )],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// Defragments the members one at a time, and continues after a member fails.
async fn run(call: &mut Call) -> Outcome {
    let settings = global::settings(call)?;
    let mut failed = false;
    for endpoint in endpoints(call, &settings).await? {
        let start = Instant::now();
        let request = async |client: &Client| {
            client.send(&rpc::maintenance::DEFRAGMENT, &pb::DefragmentRequest {}).await
        };
        let response = query(&settings, &endpoint, request).await?;
        let took = go::format_duration(start.elapsed());
        match response {
            Ok(_) => {
                let line = format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n");
                print(line.as_bytes())?;
            }
            Err(error) => {
                failed = true;
                hint::report(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                ));
            }
        }
    }
    if failed { Err(Failure::silent(failure::ERROR)) } else { Ok(()) }
}
