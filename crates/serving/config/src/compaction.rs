//! Interprets the flags for automatic compaction.

use std::time::Duration;

use base::Retention;

use super::Config;

impl Config {
    /// How much history automatic compaction keeps; `None` disables it. A number without a unit
    /// means hours in periodic mode and revisions in revision mode.
    pub fn retention(&self) -> Result<Option<Retention>, String> {
        let text = self.auto_compaction_retention.as_str();
        let is_periodic = self.auto_compaction_mode != "revision";
        let amount = match text.parse::<u64>() {
            Ok(revisions) if !is_periodic => Duration::from_nanos(revisions),
            Ok(hours) => Duration::from_secs(hours.saturating_mul(3_600)),
            Err(_) => base::go::parse_duration(text).map_err(|reason| {
                let form = match is_periodic {
                    true => "a number of hours, or a duration such as 30m or 24h",
                    false => "a number of revisions",
                };
                let error = format!("error parsing CompactionRetention: {reason}; expected {form}");
                self.locate("auto-compaction-retention", &error)
            })?,
        };
        Ok(match amount {
            Duration::ZERO => None,
            // In revision mode, etcd uses a duration's nanoseconds as the number of revisions.
            amount if !is_periodic => {
                Some(Retention::Revisions(i64::try_from(amount.as_nanos()).unwrap_or(i64::MAX)))
            }
            amount => Some(Retention::Period(amount)),
        })
    }
}
