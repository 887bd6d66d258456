//! Decides which of the announced objects are downloaded ahead of time.

use std::collections::VecDeque;

/// The maximum number of downloads that run ahead. Each buffers at most 4 MiB.
pub(super) const PREFETCHED_MAX: usize = 8;

/// The announced names in order. The first few have a download `D`, which ends when it is dropped.
pub(super) struct Prefetch<D> {
    started: VecDeque<(String, Option<D>)>,
    waiting: VecDeque<String>,
}

impl<D> Prefetch<D> {
    pub(super) fn new() -> Self {
        Self { started: VecDeque::new(), waiting: VecDeque::new() }
    }

    /// Replaces the announcement. Downloads that are still among the first continue.
    pub(super) fn announce(&mut self, names: VecDeque<String>, start: impl Fn(&str) -> Option<D>) {
        let mut before = std::mem::take(&mut self.started);
        before.retain(|(name, _)| names.iter().take(PREFETCHED_MAX).any(|next| next == name));
        self.waiting = names;
        self.refill(|name| match before.iter_mut().find(|(started, _)| started == name) {
            Some((_, download)) => download.take(),
            None => start(name),
        });
    }

    /// Returns the download of `name`, if it has started. Objects that were announced before it
    /// count as skipped.
    pub(super) fn take(&mut self, name: &str, start: impl Fn(&str) -> Option<D>) -> Option<D> {
        let download = match self.started.iter().position(|(started, _)| started == name) {
            Some(at) => self.started.drain(..=at).next_back().and_then(|(_, download)| download),
            None => {
                let at = self.waiting.iter().position(|waiting| waiting == name)?;
                self.started.clear();
                self.waiting.drain(..=at);
                None
            }
        };
        self.refill(start);
        download
    }

    fn refill(&mut self, mut start: impl FnMut(&str) -> Option<D>) {
        while self.started.len() < PREFETCHED_MAX
            && let Some(name) = self.waiting.pop_front()
        {
            let download = start(&name);
            self.started.push_back((name, download));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn the_window_follows_the_reader() {
        let log = RefCell::new(Vec::new());
        let start = |name: &str| {
            log.borrow_mut().push(name.to_owned());
            Some(name.to_owned())
        };
        let started = || log.take().join(" ");
        let names = |first: u32| (first..40).map(|number| number.to_string()).collect();
        let mut prefetch = Prefetch::new();
        prefetch.announce(names(0), start);
        assert_eq!(started(), "0 1 2 3 4 5 6 7");
        assert_eq!((prefetch.take("0", start), started()), (Some("0".into()), "8".into()));
        assert_eq!((prefetch.take("other", start), started()), (None, String::new()));
        assert_eq!((prefetch.take("2", start), started()), (Some("2".into()), "9 10".into()));
        prefetch.announce(names(4), start);
        assert_eq!(started(), "11");
        assert_eq!((prefetch.take("36", start), started()), (None, "37 38 39".into()));
        prefetch.announce(VecDeque::new(), start);
        assert_eq!(prefetch.take("37", start), None);
    }
}
