//! Chooses the database and the log from which the new cluster is built.
//!
//! ```text
//!  database of one member   entry 480 of term 3 ──┐
//!  log of any member                 ... 480 481 ─┴─► 523 of term 4   the last entry decides
//! ```
//!
//! The log whose last entry has the highest term wins; among equal terms, the longest wins. This is
//! raft's rule for elections: among the logs of a majority, the winner contains every committed
//! entry. A database counts as a log that ends at its last applied entry.
//!
//! *Invariants.*
//! 1. A database and a log are combined only if the log contains the database's last entry, or is
//!    known to continue from it.
//! 2. Two directories that disagree about a committed entry are rejected.
//! 3. A log is used without a database only if it holds the entire history. The log of a restored
//!    cluster does not.
//! 4. An entry counts as certain only if a directory proves that this entry was committed. A commit
//!    index alone is not enough, because another entry may have had the same index.
//! 5. The previous commit of a damaged database is used only if nothing else reaches as far.

use std::collections::BTreeSet;

use base::{LogIndex, MemberId, Term};
use cli::failure::{Failure, Outcome};
use proto::raftpb::{Entry, EntryType};
use storage::wal::Salvaged;
use store::Member;
use store::identity::FIRST_TERM;

use super::source::{Base, Commit, Position, Source};
use crate::fail;

/// The database and the log entries from which the new cluster is built.
pub(super) struct Choice<'a> {
    /// The database and its directory; `None` if the log is replayed from its first entry.
    pub(super) base: Option<(&'a Source, &'a Base)>,
    /// The directory whose log continues the database, if there is one.
    pub(super) log: Option<&'a Source>,
    /// The log entries to apply to the database.
    pub(super) tail: &'a [Entry],
    /// The position of the last entry in the result.
    pub(super) last: Position,
}

/// The position before the first log entry.
const START: Position = Position { term: Term(0), index: LogIndex(0) };

/// Picks the most up-to-date combination of a database and a log; `None` if nothing is usable.
pub(super) fn choose(sources: &[Source]) -> Outcome<Option<Choice<'_>>> {
    check_histories(sources)?;
    let mut bases: Vec<Option<(&Source, &Base)>> = Vec::new();
    for source in sources {
        bases.extend(source.bases.iter().map(|base| Some((source, base))));
    }
    // Every entry in an intact database was committed, so prefer choices that reach at least this
    // far.
    let least = bases.iter().flatten().map(|(_, base)| base.at.index).max();
    if !has_last_commit(sources) {
        bases.push(None);
    }
    let mut choices: Vec<Choice<'_>> = Vec::new();
    for base in bases {
        let at = base.map_or(START, |(own, base)| with_term(base.at, own, sources));
        if base.is_some() {
            choices.push(Choice { base, log: None, tail: &[], last: at });
        }
        for log in sources {
            let own = base.is_some_and(|(source, _)| std::ptr::eq(source, log));
            let tail = log.log.after(at.index);
            if let Some(last) = tail.last()
                && continues(log, at, tail, own)
            {
                let last = Position { term: Term(last.term()), index: LogIndex(last.index()) };
                choices.push(Choice { base, log: Some(log), tail, last });
            }
        }
    }
    let rank = |choice: &Choice<'_>| {
        let own = match (choice.base, choice.log) {
            (Some((source, _)), Some(log)) => std::ptr::eq(source, log),
            _ => true,
        };
        let commit = choice.base.map_or(Commit::Last, |(_, base)| base.commit);
        let reach = (Some(choice.last.index) >= least, choice.last);
        (reach, commit, own, std::cmp::Reverse(choice.tail.len()))
    };
    // On a tie, the directory that comes first on the command line wins.
    Ok(choices.into_iter().rev().max_by_key(rank))
}

/// Whether any database is intact up to its last commit.
fn has_last_commit(sources: &[Source]) -> bool {
    sources.iter().flat_map(|source| &source.bases).any(|base| base.commit == Commit::Last)
}

/// Fills in the term of a database's last entry from a log, if the database did not record it. The
/// database's own log is asked first. Other damaged logs come last, because they may contain
/// entries that were later overwritten.
fn with_term(at: Position, own: &Source, sources: &[Source]) -> Position {
    if at.term != Term(0) {
        return at;
    }
    let undamaged = sources.iter().filter(|source| source.is_undamaged());
    let mut logs = std::iter::once(own).chain(undamaged).chain(sources);
    let term = logs.find_map(|source| known_term(source, at.index));
    Position { term: term.unwrap_or_default(), ..at }
}

/// The term that a log records for `index`. A snapshot record is preferred, because it only covers
/// committed entries, while an entry may have been overwritten in a part of the log that is lost.
fn known_term(source: &Source, index: LogIndex) -> Option<Term> {
    let recorded = source.recorded().find(|found| found.index == index);
    let entry = || source.log.entry(index).map(|entry| Term(entry.term()));
    recorded.map(|found| found.term).or_else(entry)
}

/// Whether `tail` continues the history that ends at `at`. `own` means that the log and the
/// database are from the same directory.
fn continues(log: &Source, at: Position, tail: &[Entry], own: bool) -> bool {
    match known_term(log, at.index) {
        _ if at.index == START.index => has_entire_history(log, tail),
        Some(term) => term == at.term || at.term == Term(0),
        // The log no longer has the entry. Either it was compacted, which implies that it was
        // committed, or it was lost to damage.
        None => {
            let follows = tail.first().is_some_and(|first| Term(first.term()) >= at.term);
            follows && (own || log.is_undamaged())
        }
    }
}

/// Whether a log that starts at index 1 holds the entire history. The log of a restored cluster
/// does not: it starts with one entry for each member, followed by a snapshot record that stands
/// for all the data in the restored database.
fn has_entire_history(log: &Source, entries: &[Entry]) -> bool {
    let is_member = |entry: &&Entry| entry.r#type() == EntryType::EntryConfChange;
    let members = entries.iter().take_while(is_member).count();
    let mut recorded = log.log.survey.snapshots.iter().map(|found| found.index());
    let restored = recorded.any(|index| (1..=members as u64).contains(&index));
    // If a damaged log ends right after the member entries, the snapshot record may be the lost
    // part.
    !restored && (members < entries.len() || log.log_is_complete())
}

/// Rejects directories that disagree about a committed entry, because their histories have
/// diverged.
fn check_histories(sources: &[Source]) -> Outcome {
    // Skip damaged logs: they may contain entries that were later overwritten.
    let logs: Vec<&Source> = sources.iter().filter(|source| source.is_undamaged()).collect();
    for (number, one) in logs.iter().enumerate() {
        for other in &logs[number + 1..] {
            let agreed = one.commit().min(other.commit());
            let both = one.log.entries.iter().take_while(|entry| entry.index() <= agreed.0);
            for entry in both {
                let index = LogIndex(entry.index());
                if other.log.entry(index).is_some_and(|found| found != entry) {
                    return Err(diverged(one, other, index));
                }
            }
        }
        for source in sources {
            for base in source.bases.iter().filter(|base| base.at.index <= one.commit()) {
                let entry = one.log.entry(base.at.index);
                if base.at.term != Term(0)
                    && entry.is_some_and(|entry| Term(entry.term()) != base.at.term)
                {
                    return Err(diverged(source, one, base.at.index));
                }
            }
        }
    }
    Ok(())
}

fn diverged(one: &Source, other: &Source, index: LogIndex) -> Failure {
    let (one, other) = (one.dir.root().display(), other.dir.root().display());
    fail(format!(
        "{one} and {other} have different committed entries at index {index}, so their histories \
         have diverged (was one member started with --force-new-cluster?); pass only the \
         directories of one side"
    ))
}

/// The highest index that any directory proves to be committed.
pub(super) fn committed(sources: &[Source]) -> LogIndex {
    sources.iter().map(Source::committed).max().unwrap_or_default()
}

/// The last chosen entry that is known to be committed, together with all entries before it.
pub(super) fn certain(choice: &Choice<'_>, sources: &[Source]) -> LogIndex {
    let mut certain = choice.base.map(|(_, base)| base.at.index).unwrap_or_default();
    let Some(log) = choice.log else { return certain };
    let is_proven = |entry: &&Entry| sources.iter().any(|source| proves_committed(source, entry));
    let is_doubtful = |entry: &Entry| log.log.is_doubtful(LogIndex(entry.index()));
    // A committed entry proves the entries before it, but only back to the previous gap in the log.
    for part in choice.tail.chunk_by(|_, next| !is_doubtful(next)) {
        let Some(proven) = part.iter().rfind(is_proven) else { break };
        certain = LogIndex(proven.index());
        if part.last() != Some(proven) {
            break;
        }
    }
    certain
}

/// Whether a directory has this entry, with the same term, and proves that it was committed.
fn proves_committed(source: &Source, entry: &Entry) -> bool {
    let at = Position { term: Term(entry.term()), index: LogIndex(entry.index()) };
    let has = || source.log.entry(at.index).is_some_and(|found| found.term() == at.term.0);
    source.snapshot == at
        || source.bases.iter().any(|base| base.at == at)
        || source.recorded().any(|found| found == at)
        || source.log.agreed(at.index) && has()
}

/// The directories that no chain of overlaps links to the chosen history. Their IDs prove nothing:
/// a member that starts empty gets them again, with the same entries of the first term.
pub(super) fn unrelated<'a>(choice: &Choice<'a>, sources: &'a [Source]) -> Vec<&'a Source> {
    let mut linked = Vec::from_iter(choice.base.map(|(it, _)| it).into_iter().chain(choice.log));
    let mut rest = Vec::from_iter(sources);
    while let Some(known) = linked.pop() {
        linked.extend(rest.extract_if(.., |it| std::ptr::eq(*it, known) || overlap(it, known)));
    }
    rest
}

/// Whether one directory has the entry with which the other ends, and a leader has written it.
fn overlap(one: &Source, other: &Source) -> bool {
    let term = |it: &Source, index| {
        let stored = it.bases.iter().find(|base| base.at.index == index);
        known_term(it, index).or(stored.map(|base| base.at.term))
    };
    let mut ends = [one, other].into_iter().flat_map(|it| [it.committed(), it.log_end().index]);
    ends.any(|at| term(one, at) > Some(FIRST_TERM) && term(one, at) == term(other, at))
}

/// Returns the number of voters among these directories, and the most advanced end of their logs.
pub(super) fn complete_voters(complete: &[&Source], members: &[Member]) -> (usize, Position) {
    let is_voter = |id| members.iter().any(|member| member.id == id && !member.is_learner);
    let complete =
        complete.iter().filter_map(|source| Some((source.identity?.member, source.log_end())));
    let (ids, ends): (BTreeSet<MemberId>, Vec<Position>) =
        complete.filter(|(id, _)| is_voter(*id)).unzip();
    (ids.len(), ends.into_iter().max().unwrap_or_default())
}

/// The first log index to hold in memory. Earlier entries are in every intact database.
pub(super) fn floor(sources: &[Source]) -> LogIndex {
    let bases = sources.iter().flat_map(|source| &source.bases);
    let lowest = bases.map(|base| base.at.index).min();
    lowest.filter(|_| has_last_commit(sources)).unwrap_or_default()
}

/// The indexes of the first and the last entry of a log.
pub(super) fn extent(log: &Salvaged) -> Option<(LogIndex, LogIndex)> {
    let first = log.survey.segments.iter().filter_map(|segment| segment.entries).map(|at| at.0);
    Some((first.min()?, log.last?.0))
}
