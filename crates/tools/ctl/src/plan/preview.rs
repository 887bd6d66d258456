//! Lists the changes of a plan.
//!
//! *Invariants.* What destroys data comes first. Values appear only on a terminal or with `--diff`.

use bytes::Bytes;
use cli::failure::Outcome;
use cli::flag::Values;
use cli::output::Buffered;
use serde_json::{Value, json};

use super::apply::Applied;
use super::compare::Action;
use super::{Origin, Plan};
use crate::Printer;
use crate::explore::{encoded, failed};

impl Plan<'_> {
    pub(super) fn preview(&self, values: &Values) -> Outcome {
        let (show, printer, mut out) = (self.target.show, Printer::of(values), Buffered::default());
        let (create, overwrite) = match self.source.origin {
            Origin::Import(_) => ("create", "change"),
            Origin::History(_) | Origin::Backup(_) => ("re-create", "revert"),
        };
        // Unless the user asks for them, new values would only push the losses off the screen.
        let shows_new = values.changed("diff");
        for change in &self.changes {
            let verb = match change.action {
                Action::Delete => "delete",
                Action::Overwrite => overwrite,
                Action::Create => create,
            };
            out.print(format!("{verb} {}\n", show(&change.key)))?;
            if let Some(replaced) = &self.replaced
                && (shows_new || change.action != Action::Create)
            {
                let old = replaced.position(&change.key).map(|index| &replaced.entries[index]);
                let old = old.map(|entry| replaced.value(entry)).transpose().map_err(failed)?;
                let new = change.wanted.map(|entry| self.source.rows.value(entry));
                let new = new.transpose().map_err(failed)?;
                out.print(printer.difference(&change.key, old.as_deref(), new.as_deref()))?;
            }
        }
        for (key, reason) in &self.skipped {
            out.print(format!("skip {}: {reason}\n", show(key)))?;
        }
        let back = format!("From revision {} of the cluster back to revision", self.revision);
        let heading = match self.source.origin {
            Origin::Import(_) => format!("Under {}", show(&self.source.selection.prefix)),
            Origin::History(revision) => format!("{back} {revision}"),
            Origin::Backup(revision) => format!("{back} {revision} of the backup"),
        };
        let [created, overwritten, deleted] =
            [Action::Create, Action::Overwrite, Action::Delete].map(|it| self.keys(it).count());
        out.print(format!(
            "{heading}: {created} to {create}, {overwritten} to {overwrite}, {deleted} to delete, \
             {} equal, {} skipped, {} only in the cluster and left there.\n",
            self.equal,
            self.skipped.len(),
            self.others
        ))?;
        if self.without_lease > 0 {
            let count = self.without_lease;
            out.print(format!("Keys that lose their lease and will never expire: {count}.\n"))?;
        }
        out.finish()
    }

    /// The preview without values, and what has become of the changes.
    pub(super) fn json(&self, applied: &Applied) -> Value {
        fn list<'k>(keys: impl Iterator<Item = &'k Bytes>) -> Value {
            keys.map(|key| encoded(key)).collect()
        }
        json!({
            "prefix": encoded(&self.source.selection.prefix),
            "delete": list(self.keys(Action::Delete)),
            "change": list(self.keys(Action::Overwrite)),
            "create": list(self.keys(Action::Create)),
            "skip": list(self.skipped.iter().map(|(key, _)| key)),
            "equal": self.equal,
            "only_in_cluster": self.others,
            "written": applied.done,
            "transactions": applied.transactions,
            "failed": list(applied.skipped.iter().map(|(key, _)| key)),
            "unknown": list(applied.unknown.iter()),
        })
    }

    fn keys(&self, action: Action) -> impl Iterator<Item = &Bytes> {
        self.changes.iter().filter(move |change| change.action == action).map(|change| &change.key)
    }
}
