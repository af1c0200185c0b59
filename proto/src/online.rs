//! Online reads: their paths, the errors of single requests on a stream, and the `Features` server without them.

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::metadata::CODE;
use crate::v1::RequestError;

/// The `Features` service without the online reads, which have their own routes.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod others {
    include!(concat!(env!("OUT_DIR"), "/others/covey.v1.rs"));
}

/// The path of the unary call.
pub const UNARY_PATH: &str = "/covey.v1.Features/GetOnlineFeatures";
/// The path of the streaming call.
pub const STREAM_PATH: &str = "/covey.v1.Features/StreamOnlineFeatures";
/// Both paths.
pub const PATHS: [&str; 2] = [UNARY_PATH, STREAM_PATH];

/// The metadata field with the retry delay of a `busy` error.
const RETRY_AFTER_MS: &str = "retry-after-ms";

impl From<&Status> for RequestError {
    fn from(status: &Status) -> Self {
        let text = |key: &'static str| status.metadata().get(key).and_then(|value| value.to_str().ok());
        Self {
            code: status.code() as i32,
            message: status.message().to_owned(),
            name: text(CODE).unwrap_or_default().to_owned(),
            retry_after_ms: text(RETRY_AFTER_MS).and_then(|millis| millis.parse().ok()),
            details: status.details().to_vec().into(),
        }
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        let mut metadata = MetadataMap::new();
        if let Ok(name) = error.name.parse() {
            metadata.insert(CODE, name);
        }
        if let Some(millis) = error.retry_after_ms {
            metadata.insert(RETRY_AFTER_MS, MetadataValue::from(millis));
        }
        Self::with_details_and_metadata(Code::from_i32(error.code), error.message, error.details, metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_error_round_trips_through_a_status() {
        let error = RequestError {
            code: Code::ResourceExhausted as i32,
            message: "try again".to_owned(),
            name: "busy".to_owned(),
            retry_after_ms: Some(250),
            details: vec![1_u8, 2].into(),
        };
        assert_eq!(RequestError::from(&Status::from(error.clone())), error);
    }
}
