//! What the comparisons of the members' data have found. `corruption::comparison` runs them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use base::MemberId;
use parking_lot::Mutex;
use telemetry::metrics::{Kind, Page};

/// The results of the comparisons.
#[derive(Default)]
pub(crate) struct Divergence {
    pub(crate) reported: Mutex<BTreeSet<MemberId>>,
    pub(crate) complete_rounds: AtomicU64,
}

impl Divergence {
    /// The hexadecimal IDs of the members whose data differs.
    pub(crate) fn ids(&self) -> Vec<String> {
        self.reported.lock().iter().map(MemberId::to_string).collect()
    }

    pub(crate) fn show(&self, members: &[store::Member], page: &mut Page) {
        let help = "Comparisons that have covered the data of all members.";
        let rounds = self.complete_rounds.load(Ordering::Relaxed);
        page.count("quorate_data_comparisons_total", help, &[], rounds);
        for member in members {
            let help = "1 if a comparison has found that the data of this member differs.";
            let (id, value) = (member.id.to_string(), self.reported.lock().contains(&member.id));
            page.sample(
                "quorate_data_diverged",
                help,
                Kind::Gauge,
                &[("server_id", &id)],
                value.into(),
            );
        }
    }
}
