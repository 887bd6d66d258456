//! Restores a moment into a [`ScratchDir`], for the commands that only read it.

use std::sync::Arc;

use backup::{Restored, Timeline};
use cli::failure::Outcome;
use cli::flag::Values;
use store::View;
use utl::backup_source::{ScratchDir, Source};

use crate::moment::Moment;

/// The state of the cluster at a past moment.
pub(crate) struct Past {
    /// The keys.
    pub(crate) view: Arc<View>,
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
        let scratch = ScratchDir::create(values)?;
        let restored = moment.of_keys().restore(source, timeline, &scratch.file())?;
        Ok(Self { view: restored.store.handle().view(), restored, _scratch: scratch })
    }
}
