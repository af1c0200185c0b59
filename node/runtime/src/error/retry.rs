//! Retry hints for `busy` errors: `google.rpc.RetryInfo` in the status details, `grpc-retry-pushback-ms` for clients with a gRPC
//! retry policy, and the plain metadata field `retry-after-ms`.

use std::time::Duration;

use covey_proto::details::Detail;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// The metadata field with the delay in milliseconds.
const RETRY_AFTER_MS: &str = "retry-after-ms";
/// The metadata field for the retry policies of gRPC clients, also in milliseconds.
const PUSHBACK_MS: &str = "grpc-retry-pushback-ms";

/// A status that tells the client when to retry.
pub(super) fn busy(message: String, retry_after: Duration) -> Status {
    let details = Detail::RetryAfter(retry_after).encode_status(Code::ResourceExhausted, &message);
    let mut metadata = MetadataMap::new();
    let milliseconds = u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX);
    for field in [RETRY_AFTER_MS, PUSHBACK_MS] {
        metadata.insert(field, MetadataValue::from(milliseconds));
    }
    Status::with_details_and_metadata(Code::ResourceExhausted, message, details, metadata)
}

/// The delay before a retry, if the status has one.
pub(super) fn retry_after(status: &Status) -> Option<Duration> {
    let text = status.metadata().get(RETRY_AFTER_MS)?.to_str().ok()?;
    text.parse().ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_is_in_the_details_and_the_metadata() {
        let status = busy("the queue is full".to_owned(), Duration::from_millis(1_250));
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(retry_after(&status), Some(Duration::from_millis(1_250)));
        assert_eq!(status.metadata().get(PUSHBACK_MS).unwrap(), "1250");
        let details = Detail::RetryAfter(Duration::from_millis(1_250));
        assert_eq!(
            status.details(),
            details.encode_status(Code::ResourceExhausted, "the queue is full")
        );
    }
}
