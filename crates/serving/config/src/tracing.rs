//! The flags for distributed tracing.

use super::groups::group;

group! {
    tracing:
    /// The values of the distributed tracing flags.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Tracing {
        /// Whether spans are exported.
        pub enabled: bool,
        /// The `host:port` of the OTLP collector.
        pub address: String,
        /// The `service.name` attribute of the exported spans.
        pub service_name: String,
        /// The `service.instance.id` attribute, which identifies this member.
        pub instance_id: String,
        /// The number of requests to sample per million.
        pub sampling_rate: i64,
    }
}

impl Tracing {
    /// The sampling rate that samples every request.
    pub const RATE_MAX: i64 = 1_000_000;

    /// The errors have the same text as etcd's, including its typo.
    pub(crate) fn check(&self) -> Result<(), String> {
        let expected = match self.sampling_rate {
            _ if !self.enabled => return Ok(()),
            0..=Self::RATE_MAX => return Ok(()),
            ..0 => "positive".to_owned(),
            _ => format!("less than {}", Self::RATE_MAX),
        };
        let reason = format!("tracing sampling rate must be {expected}");
        Err(format!("distributed tracing configurition is not valid: ({reason})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_rate_is_rejected_with_etcds_error() {
        let check = |enabled, sampling_rate| {
            Tracing { enabled, sampling_rate, ..Tracing::default() }.check()
        };
        assert_eq!(check(false, -1), Ok(()));
        assert_eq!(check(true, 0), Ok(()));
        assert_eq!(check(true, 1_000_000), Ok(()));
        let refusal = |reason: &str| {
            Err(format!("distributed tracing configurition is not valid: ({reason})"))
        };
        assert_eq!(check(true, -1), refusal("tracing sampling rate must be positive"));
        let high = refusal("tracing sampling rate must be less than 1000000");
        assert_eq!(check(true, 1_000_001), high);
    }
}
