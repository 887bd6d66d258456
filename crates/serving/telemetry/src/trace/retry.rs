//! Decides which errors from a trace collector are retried.
//!
//! *Contract.* The sections "OTLP/gRPC Response" and "OTLP/gRPC Throttling" of OTLP 1.10.

use std::time::Duration;

use proto::otlp::{Refusal, RetryInfo};
use tonic::{Code, Status};

/// The type of the error detail that carries a retry delay. It is the last segment of the detail's
/// type URL.
const RETRY_INFO: &str = "google.rpc.RetryInfo";

/// Returns the minimum pause before a retry, or `None` if the error is permanent.
pub(super) fn pause(status: &Status) -> Option<Duration> {
    let asked = requested_delay(status.details());
    match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => Some(asked.unwrap_or_default()),
        // This error is retried only if the collector sends a delay, which signals that it expects
        // to recover.
        Code::ResourceExhausted => asked,
        _ => None,
    }
}

/// Extracts the retry delay that the collector requests in its error details.
fn requested_delay(details: &[u8]) -> Option<Duration> {
    let refusal: Refusal = prost::Message::decode(details).ok()?;
    let is_retry_info = |url: &str| url.rsplit('/').next() == Some(RETRY_INFO);
    let detail = refusal.details.into_iter().find(|detail| is_retry_info(&detail.type_url))?;
    let info: RetryInfo = prost::Message::decode(detail.value).ok()?;
    let delay = info.retry_delay.unwrap_or_default();
    let seconds = Duration::from_secs(u64::try_from(delay.seconds).unwrap_or(0));
    Some(seconds + Duration::from_nanos(u64::try_from(delay.nanos).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::otlp::{Detail, retry_info::Delay};

    use super::*;

    fn refused(code: Code, delay: Option<Delay>) -> Status {
        let info = RetryInfo { retry_delay: delay };
        let type_url = format!("type.googleapis.com/{RETRY_INFO}");
        let detail = Detail { type_url, value: info.encode_to_vec().into() };
        let other =
            Detail { type_url: "type.googleapis.com/google.rpc.Help".into(), ..<_>::default() };
        let refusal = Refusal { details: vec![other, detail] };
        Status::with_details(code, "", refusal.encode_to_vec().into())
    }

    #[test]
    fn temporary_errors_are_retried() {
        let delay = Some(Delay { seconds: 2, nanos: 500_000_000 });
        let delayed = Duration::from_millis(2_500);
        for number in 1..=16 {
            let code = Code::from_i32(number);
            let is_transient = [1, 4, 10, 11, 14, 15].contains(&number);
            let plain = pause(&Status::new(code, "busy"));
            assert_eq!(plain, is_transient.then_some(Duration::ZERO), "{code:?}");
            let asked = pause(&refused(code, delay));
            assert_eq!(asked, (is_transient || number == 8).then_some(delayed), "{code:?}");
        }
        let negative = Some(Delay { seconds: -1, nanos: -1 });
        assert_eq!(pause(&refused(Code::Unavailable, negative)), Some(Duration::ZERO));
        let nonsense = Status::with_details(Code::ResourceExhausted, "", vec![0xff; 3].into());
        assert_eq!(pause(&nonsense), None);
    }
}
