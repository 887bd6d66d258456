//! Checks that the disk image after a crash has all acknowledged data.

use std::sync::Arc;

use base::Rng;
use storage::disk::{Image, SimDisk};

use crate::driver::{self, History, Member, OpenFailure, Settings, Time, own_id};
use crate::oracle::{Oracle, Summary, summary};

/// Compares disk images with the state that a replay of the log produces.
pub(crate) struct Judge {
    settings: Settings,
    time: Arc<Time>,
    /// The replay of the log of the image that was checked last.
    pub(crate) oracle: Oracle,
}

impl Judge {
    pub(crate) fn new(settings: Settings, time: Arc<Time>) -> Self {
        let oracle = Oracle::new(settings.store(own_id()));
        Self { settings, time, oracle }
    }

    /// Starts a member on `image`, and fails if its state is wrong. Returns `None` if the image
    /// predates the creation of the member.
    pub(crate) fn check(
        &mut self,
        image: &Image,
        history: &History,
        rng: &mut Rng,
    ) -> Result<Option<Summary>, String> {
        let disk = SimDisk::from_image(image, 1).map_err(|error| error.to_string())?;
        if !driver::is_initialized(&disk) {
            if history.applied > 0 {
                return Err("the member is gone".into());
            }
            return Ok(None);
        }
        driver::verify_order(&disk)?;
        let disk = SimDisk::from_image(image, 1).map_err(|error| error.to_string())?;
        driver::create(&disk, &self.settings).map_err(|error| error.to_string())?;
        let mut after = history.clone();
        let seed = rng.next_u64();
        let opened = Member::open(&disk, &self.settings, &self.time, &mut after, seed);
        let mut member = opened.map_err(|error| match error {
            OpenFailure::Refused(error) => error.to_string(),
            OpenFailure::Wrong(what) => what,
        })?;
        let recovered = member.recovered as usize;
        let entries = after.entries[..recovered].to_vec();
        let hashes = member.settle(rng, &mut after)?;
        let found = summary(&member.shared())?;
        let expected = self.oracle.replay(&entries, &history.answers)?;
        let expected = summary(&expected)?;
        if found != expected {
            let (found, log) = (found.difference(&expected), expected.difference(&found));
            return Err(format!("found {found}, the log says {log}"));
        }
        if let Some(early) = hashes.iter().find(|early| **early != expected.hash) {
            return Err(format!("{early:?} before compactions had removed their rows"));
        }
        let (revision, acknowledged) = (found.hash.hash_revision, history.acknowledged);
        if revision < acknowledged {
            return Err(format!("revision {revision}, {acknowledged} was acknowledged"));
        }
        Ok(Some(found))
    }
}
