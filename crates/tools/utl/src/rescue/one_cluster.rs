//! Checks that all logs and databases of a rescue belong to one cluster, and to one restore of it.

use std::collections::BTreeSet;

use base::{LogIndex, MemberId};
use cli::failure::Outcome;
use proto::raftpb::Entry;
use storage::disk::Real;
use store::identity::FIRST_TERM;
use worker::bootstrap::Identity;
use worker::origin::{self, Origin, Record};
use worker::staging::has_published;

use super::source::Source;
use crate::fail;

/// Rejects files whose log positions cannot be compared.
pub(super) fn check(sources: &[Source]) -> Outcome {
    check_cluster(sources)?;
    sources.iter().try_for_each(check_own_log)?;
    // After `--restore-from`, equal IDs already prove an equal origin.
    if sources.iter().any(has_unique_ids) { Ok(()) } else { check_origins(sources) }
}

fn has_unique_ids(source: &Source) -> bool {
    let identity = source.identity.map(|(member, cluster)| Identity { member, cluster });
    identity.is_some_and(|identity| has_published(&Real, &source.dir, identity))
}

/// Rejects directories that belong to different clusters.
fn check_cluster(sources: &[Source]) -> Outcome {
    let known = |source: &Source| source.identity.map(|(_, cluster)| cluster);
    let first = sources.iter().find_map(|source| Some((source, known(source)?)));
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
    for source in sources {
        let (dir, of) = (source.dir.root().display(), first.dir.root().display());
        match known(source) {
            Some(found) if found == cluster => {}
            Some(found) => {
                return Err(fail(format!(
                    "{dir} belongs to cluster {found}, but {of} belongs to cluster {cluster}"
                )));
            }
            // Without a log there is no cluster ID. A shared member ID is good enough evidence,
            // because two clusters are unlikely to have one in common.
            None if knows_members_of(source, sources) => {}
            None => {
                return Err(fail(format!(
                    "cannot verify that {dir} belongs to cluster {cluster}, as {of} does: it has \
                     no readable log, and its database lists no known member"
                )));
            }
        }
    }
    Ok(())
}

/// Whether the databases of `source` list a member whose log is among `sources`.
fn knows_members_of(source: &Source, sources: &[Source]) -> bool {
    let ids: BTreeSet<MemberId> =
        sources.iter().filter_map(|source| source.identity).map(|id| id.0).collect();
    // A directory without a database contributes no data, so it is harmless.
    source.bases.is_empty() || source.member_ids().any(|id| ids.contains(&id))
}

/// Rejects a directory whose log and database have no member in common.
fn check_own_log(source: &Source) -> Outcome {
    let states = source.log.survey.snapshots.iter().filter_map(|it| it.conf_state.as_ref());
    let voters = states.flat_map(|state| &state.voters).map(|id| MemberId(*id));
    let logged: BTreeSet<_> = voters.chain(source.identity.map(|it| it.0)).collect();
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

/// Rejects directories whose members would refuse each other. An offline restore can keep all IDs.
fn check_origins(sources: &[Source]) -> Outcome {
    // A damaged record says nothing, and neither does one that was lost with the database.
    let known = sources.iter().filter_map(|source| {
        let record = origin::read(&Real, &source.dir).ok()?;
        (record.is_some() || !source.bases.is_empty()).then_some((source, record))
    });
    let known: Vec<_> = known.collect();
    for (one, record) in known.iter().filter_map(|(it, record)| Some((it, record.as_ref()?))) {
        for (other, theirs) in &known {
            let holds = match theirs.as_ref().map(|it| it.origin).or_else(|| stored_origin(other)) {
                Some(it) if it != record.origin => format!("began with {it}"),
                None if !admits(one, record, other) && !share_a_request(one, other) => {
                    "has no record of that restore (if it was last used after that restore, copy \
                     member/origin into it)"
                        .to_owned()
                }
                _ => continue,
            };
            let (one, other) = (one.dir.root().display(), other.dir.root().display());
            return Err(fail(format!(
                "{one} began with a restore of {}, but {other} {holds}; keep both, compare their \
                 revisions with `quorate utl inspect`, and pass the directories of one side",
                record.origin
            )));
        }
    }
    Ok(())
}

/// Whether the member of `one` accepts that of `other` without an origin.
fn admits(one: &Source, record: &Record, other: &Source) -> bool {
    other.identity.is_some_and(|(id, _)| {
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
