//! `member`: lists, adds, removes and updates members.

use base::go;
use cli::failure::{Failure, Outcome};
use cli::output::{print, print_line};

use super::client::Client;
use super::command::{Call, Command};
use super::error::{Error, plain};
use super::members::{self, Member};

/// The page of etcd's manual about removing members, which etcdctl's message links to.
const MANUAL: &str = "https://github.com/etcd-io/etcd/blob/master/Documentation/\
                      runtime-configuration.md#remove-a-member";

pub(super) static MEMBER: Command = Command::group(
    "member",
    "List, add, remove and change cluster members",
    &[
        &Command::new("list", "List the members with their IDs and URLs", "", |call| {
            Box::pin(list(call))
        }),
        &Command::new("add", "Add a member, and print its settings", "<name> <peerURL>", |call| {
            Box::pin(add(call))
        })
        .with_example("{tool} member add m4 http://10.0.0.4:2380"),
        &Command::new("remove", "Remove a member permanently", "<memberID>", |call| {
            Box::pin(remove(call))
        }),
        &Command::new("update", "Change a member's peer URLs", "<memberID> <peerURLs>", |call| {
            Box::pin(update(call))
        }),
    ],
);

fn line(member: &Member, leader: &Member) -> String {
    let Member { id, name, peer_urls, client_urls } = member;
    let (peer_urls, client_urls) = (peer_urls.join(","), client_urls.join(","));
    if name.is_empty() {
        return format!("{id}[unstarted]: peerURLs={peer_urls}\n");
    }
    let is_leader = *id == leader.id;
    format!(
        "{id}: name={name} peerURLs={peer_urls} clientURLs={client_urls} isLeader={is_leader}\n"
    )
}

async fn list(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let found = members::list(&mut client).await.map_err(plain)?;
    let leader = members::leader(&mut client).await;
    let leader = leader.map_err(|error| plain(format!("Failed to get leader:  {error}")))?;
    let lines: String = found.iter().map(|member| line(member, &leader)).collect();
    print(lines.as_bytes())
}

async fn add(call: &Call) -> Outcome {
    let [name, url] = call.exactly("Provide a name and a single member peerURL")?;
    let mut client = Client::connect(call).await?;
    let added = members::add(&mut client, &url).await.map_err(plain)?;
    print(format!("Added member named {name} with ID {} to cluster\n", added.id).as_bytes())?;
    let found = members::list(&mut client).await.map_err(plain)?;
    let all: Vec<String> = found
        .iter()
        .flat_map(|member| {
            let name = if member.id == added.id { &name } else { &member.name };
            member.peer_urls.iter().map(move |url| format!("{name}={url}"))
        })
        .collect();
    let (name, all) = (go::quote(name.as_bytes()), go::quote(all.join(",").as_bytes()));
    print_line(format!("\nETCD_NAME={name}\nETCD_INITIAL_CLUSTER={all}"))?;
    print_line("ETCD_INITIAL_CLUSTER_STATE=\"existing\"")
}

async fn remove(call: &Call) -> Outcome {
    let [id] = call.exactly("Provide a single member ID")?;
    let mut client = Client::connect(call).await?;
    let found = members::list(&mut client).await.map_err(|error| {
        plain(format!("Error while verifying ID against known members: {error}"))
    })?;
    for member in found.iter().filter(|member| member.name == id) {
        super::report(format!(
            "Found a member named {id}; if this is correct, please use its ID, eg:\n\tetcdctl \
             member remove {}\nFor more details, read the documentation at {MANUAL}\n",
            member.id
        ));
    }
    if !found.iter().any(|member| member.id == id) {
        return Err(plain(format!("Couldn't find a member in the cluster with an ID of {id}.")));
    }
    let removed = members::remove(&mut client, &id).await;
    removed.map_err(|error: Error| {
        let text = format!("Received an error trying to remove member {id}: {error}");
        Failure { text, ..plain("") }
    })?;
    print(format!("Removed member {id} from cluster\n").as_bytes())
}

async fn update(call: &Call) -> Outcome {
    let [id, urls] = call.exactly(
        "Provide an ID and a list of comma separated peerURL (0xabcd \
         http://example.com,http://example1.com)",
    )?;
    let mut client = Client::connect(call).await?;
    members::update(&mut client, &id, &urls).await.map_err(plain)?;
    print(format!("Updated member with ID {id} in cluster\n").as_bytes())
}
