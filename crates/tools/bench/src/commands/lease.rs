//! `lease-keepalive`: renews leases. Each renewal opens its own stream, as in the Go client.

use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};
use prost::Message;
use proto::Rejected;
use proto::etcdserverpb as pb;
use tokio::task::JoinSet;

use super::{TOTAL, count};
use crate::client;
use crate::global::{Settings, rpc_failure};
use crate::load::{Load, run};
use crate::pace::Limits;
use crate::report::{Section, show};

/// The TTL of the leases.
const TTL_SECONDS: i64 = 100;
/// The maximum number of concurrent lease grants.
const GRANTS_MAX: usize = 100;

pub(crate) static LEASE_KEEPALIVE: Command = Command {
    name: "lease-keepalive",
    short: "Measure lease renewals; each client renews its own lease",
    example: "{tool} lease-keepalive --clients 100 --total 100000",
    flags: &[TOTAL],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(keep_alive(call))),
    ..Command::EMPTY
};

async fn keep_alive(call: &mut Call) -> Outcome {
    let limits = Limits::of(count(&call.values, "total")?, 0);
    let settings = Settings::of(call).await?;
    let leases = grant(&settings).await?;
    let load = Load::of(rpc::lease::LEASE_KEEP_ALIVE.path(), limits);
    let measured = run(&settings, load, |share| {
        let message =
            |client: &usize| pb::LeaseKeepAliveRequest { id: leases[*client] }.encode_to_vec();
        Box::new(Renewals { messages: share.clients.iter().map(message).collect() })
    })
    .await?;
    show(call, &[Section::only("lease-keepalive", measured)])
}

/// Grants one lease for each client.
async fn grant(settings: &Settings) -> Outcome<Vec<i64>> {
    let client = settings.endpoints[0].client().map_err(rpc_failure)?;
    let (mut leases, mut grants) = (Vec::new(), JoinSet::new());
    let mut begun = 0;
    while leases.len() < settings.clients {
        while begun < settings.clients && grants.len() < GRANTS_MAX {
            let client = client.clone();
            let request = pb::LeaseGrantRequest { ttl: TTL_SECONDS, id: 0 };
            grants.spawn(async move { client.unary(&rpc::lease::LEASE_GRANT, &request).await });
            begun += 1;
        }
        match grants.join_next().await {
            Some(Ok(granted)) => leases.push(granted.map_err(rpc_failure)?.id),
            _ => return Err(fail("a task that grants a lease exited unexpectedly")),
        }
    }
    Ok(leases)
}

/// The encoded keep-alive request of each client on a connection.
struct Renewals {
    messages: Vec<Vec<u8>>,
}

impl client::Work for Renewals {
    fn begin(&mut self, client: usize, _: u64, message: &mut Vec<u8>) -> client::Call {
        message.extend_from_slice(&self.messages[client]);
        client::Call::READ
    }

    /// A member reports an expired lease as a TTL of 0, not as a gRPC error.
    fn proceed(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> client::Next {
        let response: pb::LeaseKeepAliveResponse = client::decode(response)?;
        if response.ttl <= 0 {
            return Err(Rejected::LeaseNotFound.to_string());
        }
        Ok(None)
    }
}
