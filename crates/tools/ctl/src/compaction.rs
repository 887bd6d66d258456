//! `compaction`: discards the history before a revision.

use base::go;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Outcome};
use cli::flag::Flag;
use proto::Rejected;
use proto::etcdserverpb as pb;

use super::global;
use super::print::print;

pub(crate) static COMPACTION: Command = Command {
    name: "compaction",
    usage: "[options] <revision>",
    short: "Discard the history before a revision",
    long: "Discard the history before a revision.\n\n\
           Older revisions can then no longer be read or watched. The database reuses the\n\
           freed space; run defrag to shrink the file.",
    example: "{tool} compaction 12000",
    group: Group::KeyValue,
    flags: &[
        Flag::bool("if-needed", "Also succeed if the revision has already been compacted"),
        Flag::bool("physical", "Wait until the old revisions are deleted from the database"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [revision] = call.exactly("compaction command needs 1 argument")?;
    let revision = go::parse_int(&String::from_utf8_lossy(revision), 10).map_err(failure::fail)?;
    let request = pb::CompactionRequest { revision, physical: call.values.bool("physical") };
    let client = global::connect(call).await?;
    match client.send(&rpc::kv::COMPACT, &request).await {
        Ok(_) => print(format!("compacted revision {revision}\n").as_bytes()),
        // With --physical, etcd sends this error only after the earlier compaction has ended.
        Err(error) if Rejected::Compacted.is(error.message()) && call.values.bool("if-needed") => {
            print(format!("revision {revision} is already compacted\n").as_bytes())
        }
        Err(error) => Err(error.into()),
    }
}
