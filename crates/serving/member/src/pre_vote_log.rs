//! Summarizes repeated pre-vote messages in the log.
//!
//! A member that cannot reach a quorum starts a pre-vote after every election timeout. Its term
//! does not change, so raft produces the same few log lines each time, and they bury the cause.
//!
//! *Invariants.* Only exact repetitions are omitted: the first occurrence of a line is always
//! logged.

use std::collections::BTreeSet;
use std::time::Duration;

use base::Moment;
use base::go::format_duration;
use raft::LogLine;

/// The interval between two summaries.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(30);

/// The number of distinct lines that are remembered.
const LINES_MAX: usize = 64;

/// Filters raft's log lines. Replace the filter with a new one when a leader is elected.
#[derive(Debug, Default)]
pub(super) struct PreVoteLog {
    seen: BTreeSet<String>,
    /// The number of lines omitted since `counted_since`.
    omitted: u64,
    counted_since: Moment,
    last_line_at: Moment,
}

impl PreVoteLog {
    /// The line to log in place of `line`: the line itself, a summary, or nothing.
    pub(super) fn filter(&mut self, line: LogLine, now: Moment) -> Option<LogLine> {
        if !line.is_election_step {
            return Some(line);
        }
        // After a quiet period, the same line belongs to a new incident.
        if now.since(self.last_line_at) > SUMMARY_INTERVAL || self.seen.len() >= LINES_MAX {
            *self = Self::default();
        }
        self.last_line_at = now;
        if self.seen.is_empty() {
            self.counted_since = now;
        }
        if self.seen.insert(line.text.clone()) {
            return Some(line);
        }
        self.omitted += 1;
        let elapsed = now.since(self.counted_since);
        if elapsed < SUMMARY_INTERVAL {
            return None;
        }
        self.counted_since = now;
        let text = format!(
            "omitted {} repeated pre-vote lines in the last {}: a member keeps trying to elect a \
             leader; check that a majority of the members is running and can reach each other's \
             peer URLs",
            std::mem::take(&mut self.omitted),
            format_duration(Duration::from_secs(elapsed.as_secs())),
        );
        Some(LogLine { is_warning: true, text, ..line })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_pre_votes_are_logged_once_and_then_counted() {
        let mut log = PreVoteLog::default();
        let mut logged = |second: u64, text: &str| {
            let line = LogLine {
                is_warning: false,
                is_election_step: text != "a lost leader",
                text: text.to_owned(),
            };
            log.filter(line, Moment::from_nanos(second * 1_000_000_000)).map(|line| line.text)
        };
        let round = ["a is starting a new election at term 1", "a sent MsgPreVote request to b"];
        let mut lines = Vec::new();
        for second in 1..=61 {
            lines.extend(round.iter().filter_map(|text| logged(second, text)));
        }
        assert_eq!(lines.len(), 4, "{lines:?}");
        assert_eq!(lines[..2], round);
        assert!(lines[2].starts_with("omitted 59 repeated pre-vote lines in the last 30s: "));
        assert!(lines[3].starts_with("omitted 60 repeated pre-vote lines in the last 30s: "));

        assert!(logged(62, "a is starting a new election at term 2").is_some());
        assert!(logged(62, "a lost leader").is_some() && logged(62, "a lost leader").is_some());
        assert_eq!(logged(200, round[0]).as_deref(), Some(round[0]), "a new incident");
    }

    #[test]
    fn a_full_table_of_lines_starts_again() {
        let mut log = PreVoteLog::default();
        let mut is_logged = |number: usize| {
            let line =
                LogLine { is_warning: false, is_election_step: true, text: number.to_string() };
            log.filter(line, Moment::default()).is_some()
        };
        assert!((0..LINES_MAX).all(&mut is_logged));
        assert_eq!([0, 0].map(is_logged), [true, false]);
    }
}
