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
    /// The invalid field.
    Field(InvalidField),
}

impl Detail {
    /// Encodes this detail in a `google.rpc.Status`, which repeats the code and message.
    pub fn within(&self, code: Code, message: &str) -> Bytes {
        let status = RpcStatus {
            code: code as i32,
            message: message.to_owned(),
            details: vec![self.written()],
        };
        status.encode_to_vec().into()
    }

    fn written(&self) -> Any {
        let (type_url, value) = match self {
            Self::RetryAfter(pause) => {
                let retry_delay = prost_types::Duration::try_from(*pause).ok();
                (RETRY_INFO, RetryInfo { retry_delay }.encode_to_vec())
            }
            Self::Field(fault) => {
                let violation = FieldViolation {
                    field: fault.field.clone(),
                    description: fault.reason.clone(),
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
    pub fn read(detail: &Any) -> Option<Self> {
        let value = detail.value.as_slice();
        match detail.type_url.as_str() {
            RETRY_INFO => {
                let pause = RetryInfo::decode(value).ok()?.retry_delay?;
                Duration::try_from(pause).ok().map(Self::RetryAfter)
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
    pub(crate) fn shown(&self) -> Json {
        match self {
            Self::RetryAfter(pause) => json!({ "retryDelay": format!("{}s", pause.as_secs_f64()) }),
            Self::Field(fault) => {
                json!({ "fieldViolations": [{ "field": fault.field, "description": fault.reason }] })
            }
        }
    }
}

/// The details of a status.
pub(crate) fn of(status: &Status) -> Vec<Any> {
    RpcStatus::decode(status.details()).unwrap_or_default().details
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_read_as_they_were_written() {
        let pause = Detail::RetryAfter(Duration::from_millis(1_250));
        let field = Detail::Field(InvalidField::new("view", "it is empty"));
        for detail in [pause, field] {
            let details = detail.within(Code::ResourceExhausted, "busy");
            let status = Status::with_details(Code::ResourceExhausted, "busy", details);
            let read: Vec<_> = of(&status).iter().filter_map(Detail::read).collect();
            assert_eq!(read, [detail]);
        }
        assert!(of(&Status::internal("no details")).is_empty());
    }

    #[test]
    fn a_pause_is_shown_in_seconds() {
        let pause = Detail::RetryAfter(Duration::from_millis(1_250));
        assert_eq!(pause.shown(), json!({ "retryDelay": "1.25s" }));
    }
}
