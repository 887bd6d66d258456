//! Finds a key of the cluster that the backup's history cannot have.
//!
//! A key that the cluster created at or before a revision has existed ever since, so a backup of
//! that cluster has it at that revision. If the key has not changed since, the two are equal.

use cli::failure::Outcome;
use ctl::plan::Target;
use proto::mvccpb::KeyValue;

use super::ancestry::{CHECK_FLAGS, Doubt};
use crate::keys::Keys;

/// How many keys are compared besides the selected ones, of which the cluster may have none.
const SAMPLE_KEYS: usize = 256;

pub(super) struct Witness<'a> {
    /// The newest state that the cluster must share with the backup.
    pub(super) keys: Keys<'a>,
    pub(super) doubt: Option<Doubt>,
}

impl Witness<'_> {
    /// Compares a key of the cluster with the backup.
    pub(super) fn inspect(&mut self, live: &KeyValue) -> Outcome {
        let end = self.keys.revision;
        if self.doubt.is_some() || live.create_revision > end {
            return Ok(());
        }
        let is_unchanged = live.mod_revision <= end;
        let agrees = self.keys.get(&live.key)?.is_some_and(|stored| match is_unchanged {
            true => stored == *live,
            false => stored.create_revision == live.create_revision,
        });
        if !agrees {
            let revision = if is_unchanged { live.mod_revision } else { live.create_revision };
            self.doubt = Some(Doubt::Cluster(format!(
                "the key {} contradicts the backup at revision {revision}, so this cluster has \
                 another history; {CHECK_FLAGS}",
                ctl::word(&live.key)
            )));
        }
        Ok(())
    }

    /// Compares the first keys that the caller may read, if the cluster lists them.
    pub(super) async fn sample(&mut self, target: &Target) -> Outcome {
        let Ok(all) = target.explorer.subtree(b"", 0, false).await else { return Ok(()) };
        let mut rows = all.rows();
        for _ in 0..SAMPLE_KEYS {
            let Ok(Some(live)) = rows.next().await else { break };
            self.inspect(&live)?;
        }
        Ok(())
    }
}
