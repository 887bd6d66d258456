//! The refusals of a data directory.
//!
//! *Invariants.* A refusal becomes a `StartError` only together with its remedy, and the match
//! that chooses the remedy has no catch-all. Each remedy keeps the data.

use std::borrow::Cow;
use std::io;
use std::path::PathBuf;

use base::MemberId;
use process::directory::Unusable;
use storage::{REMEDY, io_remedy};
use worker::bootstrap::StartError as OpenError;

/// Why a member does not start on its data directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal<'a> {
    #[error("{0}")]
    Path(Unusable),
    #[error("{0}")]
    Open(&'a OpenError),
    /// etcd detects this state only with `--force-new-cluster`, so the text begins with etcd's.
    #[error("adjusted commit index is ahead of the last WAL entry: {0}")]
    ForcedBehind(&'a OpenError),
    #[error("failed to list data directory {0}: {1}")]
    Unlisted(&'a str, io::Error),
    #[error("{}: cannot {}: {}", .0.display(), .1, .2)]
    File(PathBuf, &'static str, io::Error),
    #[error("invalid datadir; both member and proxy directories exist")]
    MemberAndProxy,
    #[error("{0} failed to fetch hash ({1})")]
    NoHash(MemberId, String),
    #[error("{0} found data inconsistency with peers")]
    Diverged(MemberId),
    #[error("{0}")]
    Witness(node::start::Refusal),
    #[error("--restore-from: {0}")]
    Restore(String),
    #[error("--restore-from needs an empty data directory, but this member has data{from}")]
    RestoreOverData { from: String, paths: String },
}

impl Refusal<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn remedy(&self) -> Cow<'_, str> {
        match self {
            Self::Path(unusable) => unusable.remedy.as_str().into(),
            Self::Open(error) | Self::ForcedBehind(error) => error.remedy(),
            Self::Unlisted(_, error) | Self::File(_, _, error) => io_remedy(error).into(),
            Self::MemberAndProxy => {
                "move the subdirectory `proxy` aside to run the member, or give the proxy another \
                 --data-dir"
                    .into()
            }
            Self::NoHash(..) => REMEDY.into(),
            Self::Diverged(_) => {
                "keep the directory, because either side may be right: run `quorate ctl doctor` \
                 on the other members, and see docs/tasks/recovery.md"
                    .into()
            }
            Self::Witness(refusal) => refusal.remedy().into(),
            Self::Restore(_) => "the source is unchanged: remove the cause, and start again".into(),
            Self::RestoreOverData { paths, .. } => format!(
                "to restore, move {paths} aside and keep that copy; to use the data, remove \
                 --restore-from"
            )
            .into(),
        }
    }

    /// The cause and the remedy, in one line.
    pub(super) fn line(&self) -> String {
        let (cause, remedy) = (self.to_string(), self.remedy());
        // Errors that tools print too have their remedy already.
        if cause.contains(&*remedy) { cause } else { format!("{cause}; {remedy}") }
    }
}

#[cfg(test)]
mod tests {
    use base::LogIndex;

    use super::*;

    #[test]
    fn a_refusal_ends_with_its_remedy_once() {
        let (dir, index) = (PathBuf::from("d"), LogIndex(1));
        let full = io::Error::from(io::ErrorKind::StorageFull);
        for (error, word) in [
            (OpenError::DatabaseBehind { database: index, snapshot: index }, "utl rescue"),
            (OpenError::LogBehind { dir: dir.clone(), last: index, database: index }, "utl rescue"),
            (OpenError::Removed(MemberId(1)), "utl rescue"),
            (OpenError::Learner(MemberId(1)), "utl rescue"),
            (OpenError::Unfinished(dir.clone()), "--restore-from"),
            (OpenError::Interrupted, "aside"),
            (OpenError::Directory { path: dir, action: "write", source: full }, "make room"),
        ] {
            let line = Refusal::Open(&error).line();
            assert!(line.ends_with(&*error.remedy()) && line.matches(word).count() == 1, "{line}");
        }
    }
}
