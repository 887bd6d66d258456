//! Newtypes for IDs and counters, so that the compiler rejects code that mixes them up.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns the underlying integer, for encoding and for arithmetic.
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "(", $format, ")"), self.0)
            }
        }
    };
}

number! {
    /// The ID of a cluster member. A real member never has ID 0. It prints as unpadded hex.
    MemberId(u64), "{:x}"
}
number! {
    /// The ID of a cluster, chosen when the cluster is bootstrapped. It prints as unpadded hex.
    ClusterId(u64), "{:x}"
}
number! {
    /// A raft term. The term is 0 before the first election.
    Term(u64), "{}"
}
number! {
    /// The index of an entry in the raft log. The first entry has index 1.
    LogIndex(u64), "{}"
}
number! {
    /// A main revision of the key-value store. An empty store is at revision 1, and a compaction
    /// revision of -1 means "never compacted".
    Revision(i64), "{}"
}
number! {
    /// The ID of a lease: any non-zero number. It prints as unpadded two's complement hex.
    LeaseId(i64), "{:x}"
}
number! {
    /// The ID of a proposal, unique across members and restarts (see [`crate::RequestIds`]).
    RequestId(u64), "{}"
}
number! {
    /// The ID of a watcher within its watch stream, chosen by the client or by the server.
    WatchId(i64), "{}"
}
number! {
    /// Names a database file of a running member: the number of snapshots that the process had
    /// installed when the file became its database.
    Generation(u32), "{}"
}

impl Generation {
    /// Stands for whichever file is the member's database when the value is compared.
    pub const NEWEST: Self = Self(u32::MAX);
}

impl MemberId {
    /// The ID that means "no member", for example when the leader is unknown or no vote was cast.
    pub const NONE: Self = Self(0);
}

impl LogIndex {
    /// Returns the following log index.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Term {
    /// Returns the following term.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Revision {
    /// The compaction revision of a store that has never been compacted.
    pub const NEVER: Self = Self(-1);

    /// Returns the following revision.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
