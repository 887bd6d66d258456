//! Checks that all logs and databases of a rescue belong to one history of one cluster.

use std::collections::BTreeSet;

use base::{LogIndex, MemberId, Term};
use cli::failure::Outcome;
use node::start::{Difference, Founding, History, Stamps};
use proto::raftpb::Entry;
use storage::disk::Real;
use store::identity::FIRST_TERM;
use worker::origin::{self, Origin, Record};
use worker::staging::has_published;

use super::source::Source;
use crate::fail;

/// Rejects files whose log positions cannot be compared.
pub(super) fn check(sources: &[Source]) -> Outcome {
    check_identified(sources)?;
    sources.iter().try_for_each(check_own_log)?;
    // After `--restore-from`, equal IDs already prove an equal origin.
    let has_unique_ids = sources.iter().any(has_unique_ids);
    let origins = sources.iter().map(|it| known_origin(it).filter(|_| !has_unique_ids));
    let sides = Vec::from_iter(sources.iter().zip(origins));
    for (at, one) in sides.iter().enumerate() {
        sides[..at].iter().try_for_each(|other| compare(one, other))?;
    }
    Ok(())
}

fn has_unique_ids(source: &Source) -> bool {
    source.identity.is_some_and(|identity| has_published(&Real, &source.dir, identity))
}

/// Rejects a directory without a log, unless its database shows that it is of the same cluster.
fn check_identified(sources: &[Source]) -> Outcome {
    let first = sources.iter().find_map(|source| Some((source, source.identity?.cluster)));
    let Some((first, cluster)) = first else {
        return match sources {
            [_] => Ok(()),
            _ => Err(fail(
                "no log is readable, so the directories may belong to different clusters; if the \
                 members had --wal-dir, pass --source-wal-dirs; if the logs are lost, pass only \
                 one directory",
            )),
        };
    };
    // A shared member ID is good enough evidence, because two clusters rarely have one in common.
    match sources.iter().find(|it| it.identity.is_none() && !knows_members_of(it, sources)) {
        Some(source) => Err(fail(format!(
            "cannot verify that {} belongs to cluster {cluster}, as {} does: it has no readable \
             log, and its database lists no known member",
            source.dir.root().display(),
            first.dir.root().display()
        ))),
        None => Ok(()),
    }
}

/// Whether the databases of `source` list a member whose log is among `sources`.
fn knows_members_of(source: &Source, sources: &[Source]) -> bool {
    let ids: BTreeSet<MemberId> =
        sources.iter().filter_map(|source| source.identity).map(|it| it.member).collect();
    // A directory without a database contributes no data, so it is harmless.
    source.bases.is_empty() || source.member_ids().any(|id| ids.contains(&id))
}

/// Rejects a directory whose log and database have no member in common.
fn check_own_log(source: &Source) -> Outcome {
    let states = source.log.survey.snapshots.iter().filter_map(|it| it.conf_state.as_ref());
    let voters = states.flat_map(|state| &state.voters).map(|id| MemberId(*id));
    let logged: BTreeSet<_> = voters.chain(source.identity.map(|it| it.member)).collect();
    let stored: BTreeSet<_> = source.member_ids().collect();
    if logged.is_empty() || stored.is_empty() || !logged.is_disjoint(&stored) || is_joining(source)
    {
        return Ok(());
    }
    let (log, database) = (source.dir.wal().display(), source.dir.database());
    Err(fail(format!(
        "{log} belongs to another cluster than {}; name the matching log in --source-wal-dirs",
        database.display()
    )))
}

/// Whether the log may be that of a new member, whose database does not list it yet.
fn is_joining(source: &Source) -> bool {
    source.log.survey.snapshots.iter().all(|it| it.conf_state.is_none())
        && matches!(origin::read(&Real, &source.dir), Ok(None))
}

/// A directory with its record of a restore and its origin, unless those are unknown.
type Side<'a> = (&'a Source, Option<(Option<Record>, Option<Origin>)>);

/// A damaged record says nothing, and neither does one that was lost with the database.
fn known_origin(source: &Source) -> Option<(Option<Record>, Option<Origin>)> {
    let record = origin::read(&Real, &source.dir).ok()?;
    let origin = record.as_ref().map(|it| it.origin).or_else(|| stored_origin(source));
    (record.is_some() || !source.bases.is_empty()).then_some((record, origin))
}

/// Rejects two directories whose members would refuse each other.
fn compare(one: &Side<'_>, other: &Side<'_>) -> Outcome {
    let (ours, theirs) = (history(one, other), history(other, one));
    let Err(difference) = ours.compare(&theirs) else { return Ok(()) };
    let describe = |(source, _): &Side<'_>, history: &History| {
        let holds = match (difference, history.origin) {
            (Difference::Origin, None) => "has no record of that restore (if it was last used \
                                           after that restore, copy member/origin into it)"
                .to_owned(),
            _ => history.holds(difference),
        };
        format!("{} {holds}", source.dir.root().display())
    };
    let mut sides = [describe(one, &ours), describe(other, &theirs)];
    if difference == Difference::Origin && ours.origin.is_none() {
        sides.reverse();
    }
    Err(fail(format!(
        "{}, so they are not one cluster; keep both, compare their revisions with `quorate utl \
         inspect`, and pass the directories of one side",
        sides.join(", but ")
    )))
}

/// What the member of one directory would show to the member of another.
fn history((source, restore): &Side<'_>, (other, theirs): &Side<'_>) -> History {
    let (record, origin) = restore.as_ref().map_or((None, None), |it| (it.0.as_ref(), it.1));
    let is_related = share_a_request(source, other);
    let is_required = record.is_some_and(|it| theirs.is_some() && !admits(source, it, other));
    History {
        cluster: source.identity.map(|it| it.cluster.get()),
        origin,
        is_required: is_required && !is_related,
        founding: founding(source).filter(|_| !is_related),
        ..History::default()
    }
}

/// The stamps of a directory. A blank one has no data, and so no history to compare.
fn founding(source: &Source) -> Option<Founding> {
    let member = source.identity?.member;
    let record = worker::stamps::read(&Real, &source.dir).ok()?;
    let members = source.bases.first().map_or(&[][..], |it| &it.members);
    let is_blank = Term(source.log.survey.hard_state.term()) == FIRST_TERM;
    (!is_blank).then(|| Stamps::resume(member, record).founding(members))
}

/// Whether the member of `one` accepts that of `other` without an origin.
fn admits(one: &Source, record: &Record, other: &Source) -> bool {
    other.identity.map(|it| it.member).is_some_and(|id| {
        let listed = one.bases.iter().flat_map(|base| &base.members).find(|it| it.id == id);
        !record.is_required_of(id, listed)
    })
}

/// Whether both logs have the same request. Its unique ID shows that they had the same leader.
fn share_a_request(one: &Source, other: &Source) -> bool {
    let is_request = |it: &&Entry| it.term() > FIRST_TERM.0 && !it.data().is_empty();
    let mut requests = one.log.entries.iter().filter(is_request);
    requests.any(|it| other.log.entry(LogIndex(it.index())) == Some(it))
}

/// The origin of a database that has applied nothing since its restore.
fn stored_origin(source: &Source) -> Option<Origin> {
    let base = source.bases.first().filter(|it| it.at.term == FIRST_TERM)?;
    source.recorded().find(|at| *at == base.at)?;
    let digest = store::history(base.view.clone()).ok()?.digest().ok()?.0;
    Some(Origin { revision: base.revision, digest })
}
