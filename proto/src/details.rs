//! Machine-readable error details: the standard `google.rpc` messages that gRPC and Connect clients understand.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost_types::Any;
use serde_json::{Value as Json, json};
use tonic::{Code, Status};

use crate::convert::InvalidField;

const RETRY_INFO: &str = "type.googleapis.com/google.rpc.RetryInfo";
const BAD_REQUEST: &str = "type.googleapis.com/google.rpc.BadRequest";

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.rpc.RetryInfo`.
#[derive(Clone, PartialEq, Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<prost_types::Duration>,
}

/// `google.rpc.BadRequest`.
#[derive(Clone, PartialEq, Message)]
struct BadRequest {
    #[prost(message, repeated, tag = "1")]
    field_violations: Vec<FieldViolation>,
}

/// `google.rpc.BadRequest.FieldViolation`.
#[derive(Clone, PartialEq, Message)]
struct FieldViolation {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    description: String,
}

/// An error detail that Covey returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detail {
    /// When to try again.
    RetryAfter(Duration),
    Field(InvalidField),
}

impl Detail {
    /// Encodes this detail in a `google.rpc.Status`, which repeats the code and message.
    pub fn encode_status(&self, code: Code, message: &str) -> Bytes {
        let status = RpcStatus {
            code: code as i32,
            message: message.to_owned(),
            details: vec![self.to_any()],
        };
        status.encode_to_vec().into()
    }

    fn to_any(&self) -> Any {
        let (type_url, value) = match self {
            Self::RetryAfter(delay) => {
                let retry_delay = prost_types::Duration::try_from(*delay).ok();
                (RETRY_INFO, RetryInfo { retry_delay }.encode_to_vec())
            }
            Self::Field(invalid) => {
                let violation = FieldViolation {
                    field: invalid.field.clone(),
                    description: invalid.reason.clone(),
                };
                let field_violations = vec![violation];
                (BAD_REQUEST, BadRequest { field_violations }.encode_to_vec())
            }
        };
        Any {
            type_url: type_url.to_owned(),
            value,
        }
    }

    /// Decodes a detail; `None` if its type is unknown.
    pub fn from_any(detail: &Any) -> Option<Self> {
        let value = detail.value.as_slice();
        match detail.type_url.as_str() {
            RETRY_INFO => {
                let delay = RetryInfo::decode(value).ok()?.retry_delay?;
                Duration::try_from(delay).ok().map(Self::RetryAfter)
            }
            BAD_REQUEST => {
                let violation = BadRequest::decode(value).ok()?.field_violations.pop()?;
                let FieldViolation { field, description } = violation;
                Some(Self::Field(InvalidField::new(field, description)))
            }
            _ => None,
        }
    }

    /// The detail in the protobuf JSON mapping.
    pub(crate) fn to_json(&self) -> Json {
        match self {
            Self::RetryAfter(delay) => json!({ "retryDelay": format!("{}s", delay.as_secs_f64()) }),
            Self::Field(invalid) => {
                json!({ "fieldViolations": [{ "field": invalid.field, "description": invalid.reason }] })
            }
        }
    }
}

/// The details of a status.
pub(crate) fn from_status(status: &Status) -> Vec<Any> {
    RpcStatus::decode(status.details()).unwrap_or_default().details
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_round_trip() {
        let delay = Detail::RetryAfter(Duration::from_millis(1_250));
        let field = Detail::Field(InvalidField::new("view", "it is empty"));
        for detail in [delay, field] {
            let details = detail.encode_status(Code::ResourceExhausted, "busy");
            let status = Status::with_details(Code::ResourceExhausted, "busy", details);
            let read: Vec<_> = from_status(&status).iter().filter_map(Detail::from_any).collect();
            assert_eq!(read, [detail]);
        }
        assert!(from_status(&Status::internal("no details")).is_empty());
    }

    #[test]
    fn retry_delay_is_formatted_in_seconds() {
        let delay = Detail::RetryAfter(Duration::from_millis(1_250));
        assert_eq!(delay.to_json(), json!({ "retryDelay": "1.25s" }));
    }
}
