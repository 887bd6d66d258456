//! The first states, and the mutants that each search must find.

use base::mutant::Mutant;
use node::start::{StampRecord, Stamps};

use super::machine::{Entry, Flags, MACHINES, Set};
use super::situation::{
    AGREED, BACKUP_REPORTED, FOUNDER_WAITS, FOUNDING_REFUSED, JOINED, OTHER_CLUSTER,
    OTHER_FOUNDING, OTHER_ORIGIN, PEER_REPORTED, REMOVED_WAITS, REPLICA_EXITS, RESTORED, SUCCESSOR,
    SUPERSEDED,
};
use super::world::{ANY, Bounds, Budget, Site};
use crate::{Search, Size, Start, replay};

/// The lists of a cluster that `a`, `b` and `c` found, and of one that `a` founds alone.
const THREE: [Set; MACHINES] = [Set::THREE, Set::THREE, Set::THREE, Set::ALL];
const ONE: [Set; MACHINES] = [Set::only(0), Set::THREE, Set::THREE, Set::ALL];

/// Each further step multiplies the time by about ten.
const SIX: Budget = Budget { steps: 6, edits: ANY, restores: ANY };

/// A first state, and what must be reached from it.
struct First {
    text: &'static str,
    lists: [Set; MACHINES],
    entry: Entry,
    /// The steps that lead to it from empty machines.
    script: &'static str,
    /// Whether those steps have left no stamps, as with etcd.
    has_no_stamps: bool,
    /// The machines that differ only in their names.
    twins: Set,
    /// The number of edits in the search of CI.
    quick_edits: u8,
    /// The bounds of the full search.
    full: Budget,
    situations: &'static [&'static str],
}

const PLAIN: First = First {
    text: "a, b and c run",
    lists: THREE,
    entry: Entry::New,
    script: "start a,b,c",
    has_no_stamps: false,
    twins: Set::THREE,
    quick_edits: 0,
    full: Budget { steps: 5, ..SIX },
    situations: &[FOUNDING_REFUSED, OTHER_FOUNDING, OTHER_ORIGIN, PEER_REPORTED, BACKUP_REPORTED],
};

const AUTOMATIC: First = First {
    text: "a, b and c run with --auto-join",
    entry: Entry::AutoJoin,
    situations: &[JOINED, AGREED, RESTORED, OTHER_CLUSTER, PEER_REPORTED, BACKUP_REPORTED],
    ..PLAIN
};

impl First {
    fn start(self, size: Size) -> Box<dyn Start> {
        let budget = match size {
            Size::Quick => Budget { steps: 4, edits: self.quick_edits, restores: 1 },
            Size::Full => self.full,
        };
        let flags = self.lists.map(|list| Flags { list, entry: self.entry, has_new_token: false });
        // The mutants show what the fewer steps of CI reach.
        let situations = if size == Size::Full { self.situations } else { &[BACKUP_REPORTED] };
        let bounds = Bounds { first: self.text, budget, situations };
        let mut site = match replay(&Site::new(flags, bounds), self.script) {
            Ok(site) => site,
            Err(violation) => return Box::new(violation),
        };
        for at in (0..MACHINES).filter(|_| self.has_no_stamps) {
            site.edit(at, |machine| {
                if let Some(own) = &mut machine.directory {
                    own.stamps = Stamps::resume(own.id, StampRecord::default());
                }
            });
        }
        Box::new(site.bounded(self.twins))
    }
}

pub(in crate::worlds) const SEARCHES: &[Search] = &[
    Search {
        name: "identity-three",
        start: |size| First { full: SIX, ..PLAIN }.start(size),
        mutants: &[Mutant::StampsIgnored, Mutant::SuccessorVotes, Mutant::OriginIgnored],
    },
    Search {
        name: "identity-three-auto-join",
        start: |size| First { quick_edits: 1, full: SIX, ..AUTOMATIC }.start(size),
        mutants: &[Mutant::FoundBesideCluster],
    },
    Search {
        name: "identity-one",
        start: |size| {
            let situations = &[FOUNDER_WAITS, PEER_REPORTED, BACKUP_REPORTED];
            First {
                text: "a runs",
                lists: ONE,
                twins: Set(0b0110),
                script: "start a",
                situations,
                ..PLAIN
            }
            .start(size)
        },
        mutants: &[Mutant::FoundBesideCluster],
    },
    Search {
        name: "identity-one-auto-join",
        start: |size| {
            let (text, script) = ("a runs with --auto-join", "start a");
            let situations = &[JOINED, REMOVED_WAITS, RESTORED, BACKUP_REPORTED];
            First { text, lists: ONE, twins: Set(0b0110), script, situations, ..AUTOMATIC }
                .start(size)
        },
        mutants: &[Mutant::RemovalForgotten],
    },
    Search {
        name: "identity-nothing",
        start: |size| First { text: "all are empty", script: "", ..PLAIN }.start(size),
        mutants: &[Mutant::FoundBesideCluster],
    },
    Search {
        name: "identity-nothing-auto-join",
        start: |size| {
            let (text, situations) =
                ("all are empty, with --auto-join", &[AGREED, JOINED, RESTORED]);
            First { text, script: "", situations, quick_edits: 1, ..AUTOMATIC }.start(size)
        },
        mutants: &[Mutant::FoundBesideCluster],
    },
    Search {
        name: "identity-late-founder",
        start: |size| {
            let text = "a and b run, and the founder c has never started";
            First { text, script: "start a,b", twins: Set(0b0011), ..PLAIN }.start(size)
        },
        mutants: &[Mutant::StampsIgnored],
    },
    Search {
        name: "identity-without-stamps",
        start: |size| {
            let text = "a, b and c run, and were founded without stamps";
            First {
                text,
                has_no_stamps: true,
                full: Budget { edits: 1, restores: 1, ..SIX },
                ..PLAIN
            }
            .start(size)
        },
        mutants: &[Mutant::StampsIgnored, Mutant::SuccessorVotes],
    },
    Search {
        name: "identity-restored",
        start: |size| {
            let text = "a, b and c were restored; c has stopped, and b has never met it";
            let script = "start a,b,c
                stop a
                stop b
                stop c
                restore an old snapshot on a
                restore an old snapshot on b
                restore an old snapshot on c
                start a,b
                stop b
                start c
                stop c
                start b";
            let situations = &[FOUNDING_REFUSED, OTHER_ORIGIN, PEER_REPORTED, BACKUP_REPORTED];
            First { text, script, situations, twins: Set::default(), ..PLAIN }.start(size)
        },
        mutants: &[Mutant::EmptyFounderAdmitted],
    },
    Search {
        name: "identity-outdated-list",
        start: |size| {
            let text = "a and d run with --auto-join; b and c have left, and run another cluster";
            let script = "start a,b,c,d
                remove b at a
                remove c at a
                wipe b
                wipe c
                give b the list a,b,c, the new token and --auto-join
                give b the list a,b,c, the new token and state new
                give c the list a,b,c, the new token and --auto-join
                give c the list a,b,c, the new token and state new
                start b,c";
            let situations = &[REPLICA_EXITS, OTHER_CLUSTER, PEER_REPORTED, BACKUP_REPORTED];
            First { text, script, situations, twins: Set(0b0110), ..AUTOMATIC }.start(size)
        },
        mutants: &[Mutant::FoundBesideCluster],
    },
    Search {
        name: "identity-two-lost",
        start: |size| {
            let text = "a and b have lost their data, and have met c since";
            let script = "start a,b,c
                wipe a
                wipe b
                stop c
                start a,b,c";
            First { text, script, twins: Set(0b0011), ..PLAIN }.start(size)
        },
        mutants: &[Mutant::WitnessNeverLeaves],
    },
    Search {
        name: "identity-pair",
        start: |size| {
            let (text, script) = ("a and b run, and c was removed", "start a,b,c\nremove c at a");
            let situations = &[SUCCESSOR, PEER_REPORTED];
            First { text, script, situations, twins: Set(0b0011), ..PLAIN }.start(size)
        },
        mutants: &[Mutant::SuccessorVotes],
    },
    Search {
        name: "identity-grown",
        start: |size| {
            let text = "b and c have joined a, whose flags list only itself";
            let script = "start a
                give b the list a,b,c, the old token and --auto-join
                give c the list a,b,c, the old token and --auto-join
                start b,c";
            let situations = &[SUPERSEDED, PEER_REPORTED];
            First { text, lists: ONE, script, situations, twins: Set(0b0110), ..PLAIN }.start(size)
        },
        mutants: &[Mutant::SupersededServes],
    },
];
