//! Gives each refusal of a data directory its remedy.
//!
//! *Invariants.* The match has no catch-all, so a new error does not compile without a remedy. No
//! remedy deletes a file: the directory may hold the only copy of acknowledged writes.

use std::borrow::Cow;

use storage::datadir::DataDir;
use storage::{REMEDY, io_remedy, snap};
use store::{Damage, Fatal, OpenError, ReadError};

use super::StartError;

const OLD_ENTRY: &str = "keep the directory: start it with the release that wrote it, or replace \
                         the member if the others accept writes without it";

const LIST: &str = "list this member's --name, and each peer URL once, in --initial-cluster";

impl StartError {
    /// What the operator can do without losing data.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn remedy(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Directory { source, .. } => io_remedy(source),
            Self::Log(error) => error.remedy(),
            Self::Database(error) => error.remedy(),
            Self::Snapshots(snap::Error { source, .. }) => io_remedy(source),
            Self::State(OpenError::Damaged(damage))
            | Self::Origin(ReadError::Damaged(damage))
            | Self::Entry(Fatal::Damaged(damage)) => {
                if let Damage::Database(error) = damage {
                    error.remedy()
                } else {
                    REMEDY
                }
            }
            Self::State(OpenError::Version { own, .. }) => {
                return format!("run `etcdctl downgrade enable {own}` on the newer release first")
                    .into();
            }
            Self::State(OpenError::Backwards { .. })
            | Self::Origin(
                ReadError::Compacted | ReadError::FutureRevision | ReadError::Installing,
            )
            | Self::Entry(Fatal::Read { .. })
            | Self::ConfChange(_)
            | Self::Metadata(_)
            | Self::DatabaseBehind { .. }
            | Self::LogBehind { .. }
            | Self::OldSnapshot { .. }
            | Self::ForeignDatabase { .. }
            | Self::LogMissing { .. }
            | Self::Consensus(_) => REMEDY,
            Self::Entry(Fatal::Entry { .. }) | Self::OldRequest(_) => OLD_ENTRY,
            Self::RestoredAlone { .. } => {
                "restore into a new directory with this member's --name, \
                 --initial-advertise-peer-urls and --initial-cluster, or list only this member if \
                 it should run alone"
            }
            Self::KeysNotServed { dir, .. } => {
                return format!(
                    "start with --enable-v2 to serve them, or convert them to v3 keys with \
                     `quorate utl v2-to-v3 --data-dir {}`",
                    dir.display()
                )
                .into();
            }
            Self::Contradicted { dir, .. } => return read_later_writes(dir).into(),
            Self::KeysOfSeveral { .. } => {
                "stop all members, start this member with --force-new-cluster, and add the others \
                 again with new data directories; keep the old ones"
            }
            Self::PeersUnconfirmed(_) => "upgrade all members to etcd 3.5 first",
            Self::LogBeforeRestore(_) => {
                "move both aside, and restore again, with --wal-dir if the member has that flag"
            }
            Self::Unfinished(_) => {
                "start again with --restore-from, or move it elsewhere to restore offline or to \
                 start without data"
            }
            Self::NotAMember(_) | Self::DuplicateMember => LIST,
            Self::Interrupted => "move the directory aside and start again",
            Self::Removed(_) => {
                "keep the directory: use the flag on a member that was not removed, or create a \
                 new cluster from this directory with `quorate utl rescue`"
            }
            Self::Learner(_) => {
                "remove the flag, or create a new cluster from this directory with `quorate utl \
                 rescue`"
            }
        })
    }
}

fn read_later_writes(dir: &DataDir) -> String {
    let wal = match *dir == DataDir::new(dir.root()) {
        true => String::new(),
        false => format!(" --source-wal-dirs {}", dir.wal().display()),
    };
    format!(
        "keep this directory, which may have the only copy of some writes. To read them, run \
         `quorate utl rescue {}{wal} --output-dir NEW`, and start a member on NEW at unused \
         addresses. Then choose which history to keep (docs/tasks/recovery.md)",
        dir.root().display()
    )
}
