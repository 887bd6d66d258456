//! Makes the keys of a cluster equal to a source, for `import`, `undo` and `quorate backup undo`.
//!
//! ```text
//!  export, directory, history or backup ─► selection ─► source ─┬─► plan ─► preview
//!  cluster, at one revision ────────────────────────────────────┘              │
//!                                      guarded transactions ◄─ confirmation ◄──┘
//! ```
//!
//! *Invariants.*
//! 1. The source is read once and entirely before the first write.
//! 2. Only previewed changes are made, and only after a confirmation.
//! 3. Afterwards each selected key equals the source or was reported, and no other key has changed.
//!
//! *Absent.* Old revision numbers, and leases that have ended, cannot be brought back.

mod apply;
mod compare;
pub(crate) mod confirm;
mod preview;
pub(crate) mod selection;

use std::sync::Arc;

use cli::command::Call;
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::{Flag, Kind, Values};
use cli::output::print_line;
use explore::{Explorer, Sorted, Subtree};

use crate::Requester;
use crate::explore::printer::{SHOW_MANAGED_FIELDS, SHOW_SECRETS};
use crate::explore::{Context, QUOTED, failed, text};
pub use compare::Plan;
pub use confirm::is_dry_run;
use confirm::not_printed;
pub use selection::{PREFIX, Selection};

/// The flags of every command that carries out a plan.
pub static FLAGS: [Flag; 14] = [
    Flag::bool("atomic", "Make all changes in one transaction, or none"),
    Flag::bool("diff", "Show the differences of the values; the default on a terminal"),
    confirm::DRY_RUN,
    confirm::EXIT_CODE,
    Flag::bool("include-leased", "Also change and delete the keys of leases that still exist"),
    selection::MATCH,
    Flag::new("max-txn-ops", Kind::Uint, "128", "Most changes in one transaction"),
    selection::ONLY_KEY,
    selection::ONLY_PREFIX,
    QUOTED,
    SHOW_MANAGED_FIELDS,
    SHOW_SECRETS,
    Flag::bool("without-leases", "Also write the keys whose lease is gone, without a lease"),
    confirm::YES,
];

/// The flag with which an undo deletes nothing.
pub const KEEP_NEW: Flag = Flag::bool("keep-new", "Leave the keys that did not exist then");

/// Where the wanted keys come from.
pub enum Origin {
    /// An export or a directory, whose leases mean nothing in the cluster. An export has the
    /// selection that it was made with, outside of which it says nothing about keys.
    Import(Option<Selection>),
    /// The cluster's history at this revision.
    History(i64),
    /// A backup at this revision.
    Backup(i64),
}

/// The wanted state of some keys.
pub struct Source {
    /// Where it comes from.
    pub origin: Origin,
    /// The keys of the cluster that may change.
    pub selection: Selection,
    /// The selected keys that should exist.
    pub rows: Sorted,
    /// Whether the other selected keys should be deleted.
    pub deletes: bool,
}

/// The cluster to change, and the form of the output.
pub struct Target {
    cluster: Arc<Requester>,
    /// Reads the cluster.
    pub explorer: Explorer,
    is_json: bool,
    show: fn(&[u8]) -> String,
}

impl Target {
    /// Connects with the global flags of `call`.
    pub async fn connect(call: &mut Call) -> Outcome<Target> {
        let Context { cluster, is_json, is_hex, .. } = Context::open(call, "").await?;
        let show = if is_hex { text::hex } else { text::word };
        Ok(Target { explorer: Explorer::new(cluster.clone()), cluster, is_json, show })
    }

    /// Opens the ranges of `selection` at `revision`, where 0 means the current one.
    pub async fn open(&self, selection: &Selection, revision: i64) -> Outcome<Subtree<'_>> {
        self.explorer.spans(selection.spans(), revision, false).await.map_err(failed)
    }
}

/// Fails unless the caller may read all of `subtree`.
pub(crate) fn require_all(subtree: &Subtree<'_>) -> Outcome {
    let reason = "nothing was changed: you may read only a part of the selected keys; name a \
                  prefix that your roles cover, or log in as another user";
    if subtree.is_restricted { Err(fail(reason)) } else { Ok(()) }
}

impl Plan<'_> {
    /// Previews the changes, and makes them after a confirmation. The inner failure is a result
    /// with the exit code 1: drift, or keys that were skipped.
    pub async fn carry_out(&self, values: &Values) -> Outcome<Outcome> {
        let (is_json, total) = (self.target.is_json, self.changes.len());
        let is_idle = total == 0 || is_dry_run(values);
        let limits = apply::Limits::of(values)?;
        if is_json && !is_idle && !values.bool(confirm::YES.name) {
            return Err(bad_args("with -w json, pass --dry-run or --yes"));
        } else if !is_json {
            self.preview(values).map_err(|failure| match is_idle {
                true => failure,
                false => not_printed("nothing was changed: cannot print the preview", &failure),
            })?;
        }
        if !limits.fit(self) {
            let cause = format!("{total} changes do not fit into one transaction");
            if limits.is_atomic {
                return Err(fail(format!(
                    "nothing was changed: the {cause}; select fewer keys, raise --max-txn-ops here \
                     and in the cluster, or omit --atomic"
                )));
            } else if !is_json {
                print_line(format!("The {cause}, so they take several, deletions first."))?;
            }
        }
        if is_json && is_idle {
            print_line(self.json(&apply::Applied::default()))?;
        } else if confirm::ask(values, total > 0).await? {
            let applied = apply::apply(self, limits).await;
            let printed = match is_json {
                true => print_line(self.json(&applied)),
                false => applied.print(total, self.target.show),
            };
            return applied.outcome(total, printed);
        }
        Ok(confirm::drift(values, total > 0))
    }
}
