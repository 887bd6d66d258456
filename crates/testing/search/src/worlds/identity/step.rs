//! The steps of an operator.

use std::fmt;

use super::machine::{Entry, Flags, Set, name};

/// The file that an offline restore reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshot {
    /// The newest state in the backup.
    New,
    /// The state after the very first write.
    Old,
}

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Starts these machines at once.
    Start(Set),
    /// Starts these empty machines at once, with `--restore-from` and the backup location.
    RestoreFrom(Set),
    Stop(usize),
    /// Stops the machine if necessary, and deletes its data.
    Wipe(usize),
    /// Changes one flag of a stopped machine.
    Edit(usize, Flags),
    /// Removes the member on `machine` through the member on `by`.
    Remove {
        machine: usize,
        by: usize,
    },
    /// Replaces the directory of a stopped machine, with `snapshot restore` and its flags.
    Restore(usize, Snapshot),
    /// Replaces the directory of a stopped machine with a rescue of that directory, and of all
    /// stopped ones that the comparison accepts.
    Rescue(usize),
}

impl Step {
    pub(super) const fn is_restore(self) -> bool {
        matches!(self, Self::RestoreFrom(_) | Self::Restore(..) | Self::Rescue(_))
    }

    /// The machines that the step is about.
    pub(super) const fn machines(self) -> Set {
        match self {
            Self::Start(machines) | Self::RestoreFrom(machines) => machines,
            Self::Stop(at)
            | Self::Wipe(at)
            | Self::Edit(at, _)
            | Self::Remove { machine: at, .. }
            | Self::Restore(at, _)
            | Self::Rescue(at) => Set::only(at),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let machines = self.machines();
        match *self {
            Self::Start(_) => write!(f, "start {machines}"),
            Self::RestoreFrom(_) => write!(f, "start {machines} with --restore-from"),
            Self::Stop(_) => write!(f, "stop {machines}"),
            Self::Wipe(_) => write!(f, "wipe {machines}"),
            Self::Edit(_, flags) => {
                let entry = match flags.entry {
                    Entry::New => "state new",
                    Entry::Existing => "state existing",
                    Entry::AutoJoin => "--auto-join",
                    Entry::Replica => "--replica",
                };
                let (list, token) = (flags.list, flags.token());
                write!(f, "give {machines} the list {list}, the {token} token and {entry}")
            }
            Self::Remove { by, .. } => write!(f, "remove {machines} at {}", name(by)),
            Self::Restore(_, Snapshot::New) => write!(f, "restore a new snapshot on {machines}"),
            Self::Restore(_, Snapshot::Old) => write!(f, "restore an old snapshot on {machines}"),
            Self::Rescue(_) => write!(f, "rescue on {machines}"),
        }
    }
}
