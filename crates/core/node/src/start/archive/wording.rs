//! What a finding says to an operator. No remedy deletes a timeline.

use std::fmt;
use std::time::Duration;

use super::{Finding, Relation, Timeline};

/// Says what the timeline holds, for a running member, a restore and a rescue alike.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Timeline { id, cluster, parent, last_revision, changed_ms, .. } = self.timeline;
        write!(f, "timeline {id:016x}")?;
        if let Some(cluster) = cluster {
            write!(f, " of cluster {cluster:x}")?;
        }
        match self.relation {
            Relation::Ahead => f.write_str(" has later writes")?,
            Relation::Lost => f.write_str(" has writes that this history has lost")?,
            Relation::Descendant => {
                let cause = parent.map_or("", |it| it.cause.name());
                write!(f, " ({cause}) has branched off this history")?;
            }
            Relation::Parallel => f.write_str(" has gone on separately from this history")?,
            Relation::Earlier => f.write_str(" has earlier data that this history may lack")?,
        }
        let time = base::time::from_unix(Duration::from_millis(changed_ms));
        write!(f, ", up to revision {last_revision} at {time:.3}")
    }
}

impl Finding {
    /// What the operator of a running cluster can do.
    pub(super) fn remedy(&self) -> String {
        let id = format!("{:016x}", self.timeline.id);
        let first = match self.relation {
            Relation::Descendant | Relation::Parallel => {
                "if the other cluster still runs, stop it or give it its own --backup-to; "
            }
            Relation::Ahead | Relation::Lost | Relation::Earlier => "",
        };
        format!(
            "{first}read that data with `quorate backup get --timeline {id}`; to return to it, \
             keep the data directories and restore with --restore-timeline {id}; to go on without \
             it, move the folder {id} out of the backup location, or give this cluster a new \
             --backup-to"
        )
    }
}
