//! `member`: lists, adds, removes, updates and promotes the members of a cluster.

use base::go;
use cli::command::{Args, Call, Command, Group};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use net::Url;
use proto::etcdserverpb as pb;

use super::get::is_serializable;
use super::global;
use super::print::Output;

pub(crate) static MEMBER: Command = Command {
    name: "member",
    short: "List, add, remove and change cluster members",
    group: Group::Maintenance,
    commands: &[&ADD, &LIST, &PROMOTE, &REMOVE, &UPDATE],
    ..Command::EMPTY
};

static ADD: Command = Command {
    name: "add",
    usage: "<memberName> [options]",
    short: "Add a member, and print the settings to start it with",
    long: "Add a member, and print the settings to start it with.\n\n\
           A voting member counts toward the quorum at once, even before it runs. It is safer\n\
           to add a learner and to promote it after it has caught up.",
    example: "{tool} member add m4 --peer-urls http://10.0.0.4:2380 --learner",
    flags: &[
        Flag::text(
            "peer-urls",
            "",
            "URLs at which the others reach the member, separated by commas",
        ),
        Flag::bool("learner", "Add a learner, which replicates data but does not vote"),
    ],
    run: Some(|call| Box::pin(add(call))),
    ..Command::EMPTY
};

static REMOVE: Command = Command {
    name: "remove",
    usage: "<memberID>",
    short: "Remove a member permanently",
    example: "{tool} member remove 8e9e05c52164694d",
    run: Some(|call| Box::pin(remove(call))),
    ..Command::EMPTY
};

static UPDATE: Command = Command {
    name: "update",
    usage: "<memberID> [options]",
    short: "Change a member's peer URLs",
    example: "{tool} member update 8e9e05c52164694d --peer-urls http://10.0.0.9:2380",
    flags: &[Flag::text("peer-urls", "", "The new peer URLs, separated by commas")],
    run: Some(|call| Box::pin(update(call))),
    ..Command::EMPTY
};

static LIST: Command = Command {
    name: "list",
    short: "List the members with their IDs and URLs",
    long: "List the members with their IDs and URLs.\n\n\
           Each line shows the ID, whether the member has started, its name, its peer URLs,\n\
           its client URLs, and whether it is a learner.",
    example: "{tool} member list -w table",
    flags: &[Flag::text(
        "consistency",
        "l",
        "l (linearizable) needs a quorum; s (serializable) may be stale",
    )],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(list(call))),
    ..Command::EMPTY
};

static PROMOTE: Command = Command {
    name: "promote",
    usage: "<memberID>",
    short: "Turn a learner that has caught up into a voting member",
    example: "{tool} member promote 8e9e05c52164694d",
    run: Some(|call| Box::pin(promote(call))),
    ..Command::EMPTY
};

/// Parses the only argument as a hexadecimal member ID.
fn member_id(call: &Call) -> Outcome<u64> {
    let [id] = call.exactly("member ID is not provided")?;
    go::parse_uint(&String::from_utf8_lossy(id), 16)
        .map_err(|error| bad_args(format!("bad member ID arg ({error}), expecting ID in Hex")))
}

/// The URLs in `--peer-urls`, which is required.
fn peer_urls(call: &Call) -> Outcome<Vec<String>> {
    let urls = call.values.text("peer-urls");
    if urls.is_empty() {
        return Err(bad_args("member peer urls not provided"));
    }
    // Validate the URLs before they are sent, as the Go client does.
    urls.split(',').map(|url| Url::parse(url).map(|_| url.to_owned()).map_err(fail)).collect()
}

async fn add(call: &mut Call) -> Outcome {
    let name = match call.args.as_slice() {
        [] => return Err(bad_args("member name not provided")),
        [name] => String::from_utf8_lossy(name).into_owned(),
        more => {
            let mut reason = "too many arguments".to_owned();
            for word in more.iter().map(|word| String::from_utf8_lossy(word)) {
                if word.to_lowercase().starts_with("http") {
                    reason.push_str(&format!(", did you mean --peer-urls={word}"));
                }
            }
            return Err(bad_args(reason));
        }
    };
    let peer_ur_ls = peer_urls(call)?;
    let urls = call.values.text("peer-urls").to_owned();
    let client = global::connect(call).await?;
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: call.values.bool("learner") };
    let response = client.send(&rpc::cluster::MEMBER_ADD, &request).await?;
    global::printer(call).print(&Output::MemberAdded { response, name, urls })
}

async fn remove(call: &mut Call) -> Outcome {
    let id = member_id(call)?;
    let client = global::connect(call).await?;
    let request = pb::MemberRemoveRequest { id };
    let response = client.send(&rpc::cluster::MEMBER_REMOVE, &request).await?;
    global::printer(call).print(&Output::MemberChanged { id, how: "removed from", response })
}

async fn update(call: &mut Call) -> Outcome {
    let id = member_id(call)?;
    let peer_ur_ls = peer_urls(call)?;
    let client = global::connect(call).await?;
    let request = pb::MemberUpdateRequest { id, peer_ur_ls };
    let response = client.send(&rpc::cluster::MEMBER_UPDATE, &request).await?;
    let pb::MemberUpdateResponse { header, members } = response;
    let response = pb::MemberRemoveResponse { header, members };
    global::printer(call).print(&Output::MemberChanged { id, how: "updated in", response })
}

async fn promote(call: &mut Call) -> Outcome {
    let id = member_id(call)?;
    let client = global::connect(call).await?;
    let request = pb::MemberPromoteRequest { id };
    let response = client.send(&rpc::cluster::MEMBER_PROMOTE, &request).await?;
    let pb::MemberPromoteResponse { header, members } = response;
    let response = pb::MemberRemoveResponse { header, members };
    global::printer(call).print(&Output::MemberChanged { id, how: "promoted in", response })
}

async fn list(call: &mut Call) -> Outcome {
    // For an invalid value, etcdctl's error quotes the default of `get --consistency`.
    let linearizable = !is_serializable(&call.values, "l")?;
    let request = pb::MemberListRequest { linearizable };
    let client = global::connect(call).await?;
    let response = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await?;
    global::printer(call).print(&Output::Members(response))
}
