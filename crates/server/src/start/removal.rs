//! What a member says and leaves behind when it has been removed from its cluster.

use config::Config;
use member::Member;
use node::start::{Removal, TokenHash};
use storage::disk::Real;

use crate::settings::data_dir;

/// etcd's error for a member that has been removed from its cluster.
const REMOVED: &str = "the member has been permanently removed from the cluster";

/// Logs the removal of a member that would have become a second cluster.
pub(super) fn refuse_force() {
    let remedy = "--force-new-cluster is not obeyed while the cluster that has removed this member \
                  runs. Keep the data directory, which may hold later writes; to use its data, \
                  stop that cluster, or run `quorate utl rescue`";
    logging::warn("server error").field("error", REMOVED).field("remedy", remedy).emit();
}

/// Logs the removal. With `--auto-join`, also leaves the note that prevents a second founding.
/// Without that flag, tools such as Talos expect an empty directory once `member` is gone.
pub(super) fn announce(config: &Config, member: &Member) {
    logging::warn("server error").field("error", REMOVED).emit();
    if !config.auto_join.is_enabled {
        return;
    }
    let members = member.store().members();
    let voters = members.iter().filter(|it| it.id != member.id() && !it.is_learner);
    let voters = voters.flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)));
    let removal = Removal {
        cluster: member.cluster_id().get(),
        token: TokenHash::of(&config.initial_cluster_token),
        voters: Vec::from_iter(voters).join(","),
    };
    if let Err(error) = worker::removal::write(&Real, &data_dir::of(config), &removal) {
        logging::warn("failed to record the removal").text("error", &error).emit();
    }
}

/// Logs what to do with the data directory. Without a confirmation, a quorum may still need it.
pub(super) fn advise(is_confirmed: bool) {
    if !is_confirmed {
        let remedy =
            "keep the data directory; if the cluster has no leader, start this member again";
        let line =
            logging::warn("no quorum has confirmed the removal, so this member may be needed");
        return line.field("remedy", remedy).emit();
    }
    logging::warn("data-dir used by this member must be moved aside")
        .field(
            "remedy",
            "move only its subdirectory \"member\", and keep that until you have checked that the \
             cluster has your data: after --force-new-cluster on another member, it may hold \
             later writes. Before you start this member empty, put the current voters \
             into --initial-cluster, because empty members that list only each other may create a \
             new cluster",
        )
        .emit();
}
