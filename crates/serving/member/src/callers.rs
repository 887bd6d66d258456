//! Remembers the members of other histories whose raft requests were refused.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::{ClusterId, MemberId};
use node::start::Caller;

/// The number of callers that are remembered. Further ones appear only in the log.
const CALLERS_MAX: usize = 32;

/// The number of characters that are retained of a caller's peer URLs.
const URLS_CHARS_MAX: usize = 1_024;

/// How long a caller is remembered. It calls several times a second while it runs.
const MEMORY: Duration = Duration::from_secs(10);

/// The refused callers by their IDs, each with the time of its last call.
#[derive(Default)]
pub(super) struct Callers(BTreeMap<(ClusterId, MemberId), (Caller, Instant)>);

impl Callers {
    pub(super) fn note(&mut self, ids: (ClusterId, MemberId), caller: Caller, now: Instant) {
        let urls = match caller.urls.as_str() {
            "" => format!("member {}", ids.1),
            urls => urls.chars().take(URLS_CHARS_MAX).collect(),
        };
        self.0.retain(|key, (_, at)| *key != ids && now - *at < MEMORY);
        if self.0.len() < CALLERS_MAX {
            self.0.insert(ids, (Caller { urls, ..caller }, now));
        }
    }

    /// Forgets a caller whose IDs have just been accepted.
    pub(super) fn forget(&mut self, ids: (ClusterId, MemberId)) {
        self.0.remove(&ids);
    }

    pub(super) fn recent(&self, now: Instant) -> Vec<Caller> {
        let recent = self.0.values().filter(|(_, at)| now - *at < MEMORY);
        recent.map(|(caller, _)| caller.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use node::start::{Difference, History};

    use super::*;

    #[test]
    fn a_flood_of_callers_displaces_none_and_is_forgotten() {
        let (mut callers, begun) = (Callers::default(), Instant::now());
        let mut call = |id, urls: String, now| {
            let caller =
                Caller { urls, history: History::default(), difference: Difference::Cluster };
            callers.note((ClusterId(1), MemberId(id)), caller, now);
            callers.recent(now)
        };
        call(1, String::new(), begun);
        let flood =
            Vec::from_iter((2..100).map(|id| call(id, "x".repeat(5_000), begun))).remove(97);
        assert_eq!((flood[0].urls.as_str(), flood[1].urls.len()), ("member 1", URLS_CHARS_MAX));
        assert_eq!(flood.len(), CALLERS_MAX);
        assert_eq!(call(200, String::new(), begun + MEMORY).len(), 1);
    }
}
