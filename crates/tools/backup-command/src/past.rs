//! Restores a moment into a [`ScratchDir`], for the commands that only read it.

use std::path::Path;
use std::sync::Arc;

use backup::{Restored, Target, Timeline};
use cli::failure::Outcome;
use cli::flag::Values;
use cli::output::report;
use store::View;
use utl::backup_source::{ScratchDir, Source};

use crate::keys::Keys;
use crate::moment::Moment;

/// The state of the cluster at a past moment.
pub(crate) struct Past {
    view: Arc<View>,
    /// The database behind the view, with its revision and time.
    pub(crate) restored: Restored,
    _scratch: ScratchDir,
}

impl Past {
    /// Restores `moment`, and says on stderr which state that is. The command must have the flag
    /// `--scratch-dir`.
    pub(crate) fn restore(
        values: &Values,
        source: &Source,
        timeline: &Timeline,
        moment: &Moment,
    ) -> Outcome<Self> {
        Self::with(values, |file| moment.of_keys().restore(source, timeline, file))
    }

    /// Lets `restore` build a state in a temporary file.
    pub(crate) fn with(
        values: &Values,
        restore: impl FnOnce(&Path) -> Outcome<Restored>,
    ) -> Outcome<Self> {
        let scratch = ScratchDir::create(values)?;
        let restored = restore(&scratch.file())?;
        Ok(Self { view: restored.store.handle().view(), restored, _scratch: scratch })
    }

    /// The keys at this moment.
    pub(crate) fn keys(&self) -> Keys<'_> {
        Keys { view: &self.view, revision: self.restored.revision.0 }
    }

    /// The keys at an earlier moment, if that is a revision which this state has not compacted.
    /// This saves a restore. Says on stderr which state that is.
    pub(crate) fn recall(&self, timeline: &Timeline, moment: &Moment) -> Option<Keys<'_>> {
        let Target::Revision(revision) = moment.target else { return None };
        self.view.read_at(revision.0).ok()?;
        report(format!("Using timeline {} at revision {revision}.", timeline.id));
        Some(Keys { view: &self.view, revision: revision.0 })
    }
}
