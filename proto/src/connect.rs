//! The Connect protocol for unary calls: request headers and error responses.
//!
//! Connect uses the gRPC status codes under its own names, each mapped to an HTTP status.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::{Value as Json, json};
use tonic::{Code, Status};

use crate::details::{self, Detail};

/// The protocol version, which is optional in requests.
pub const VERSION: &str = "1";
/// The protocol version header.
pub const VERSION_HEADER: &str = "connect-protocol-version";
/// The request timeout header, in milliseconds.
pub const TIMEOUT_HEADER: &str = "connect-timeout-ms";

/// The encoding of a message body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    /// JSON, as implemented in `crate::json`.
    Json,
    /// Binary protobuf, without the gRPC frame header.
    Proto,
}

impl Codec {
    pub fn from_content_type(content_type: &str) -> Option<Self> {
        let (name, charset) = content_type.split_once(';').unwrap_or((content_type, ""));
        let charset = charset.trim().to_ascii_lowercase();
        let is_utf8 = ["", "charset=utf-8", "charset=\"utf-8\""].contains(&charset.as_str());
        match name.trim().to_ascii_lowercase().as_str() {
            "application/json" if is_utf8 => Some(Self::Json),
            "application/proto" => Some(Self::Proto),
            _ => None,
        }
    }

    /// The response content type for this codec.
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Proto => "application/proto",
        }
    }
}

/// Parses a timeout header value of up to ten digits.
pub fn parse_timeout(millis: &str) -> Option<Duration> {
    let is_number = (1..=10).contains(&millis.len()) && millis.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number {
        return None;
    }
    let millis = millis.parse().ok()?;
    Some(Duration::from_millis(millis))
}

/// The name of a code and its HTTP status.
pub const fn name_and_http_status(code: Code) -> (&'static str, u16) {
    match code {
        Code::Ok => ("ok", 200),
        Code::Cancelled => ("canceled", 499),
        Code::Unknown => ("unknown", 500),
        Code::InvalidArgument => ("invalid_argument", 400),
        Code::DeadlineExceeded => ("deadline_exceeded", 504),
        Code::NotFound => ("not_found", 404),
        Code::AlreadyExists => ("already_exists", 409),
        Code::PermissionDenied => ("permission_denied", 403),
        Code::ResourceExhausted => ("resource_exhausted", 429),
        Code::FailedPrecondition => ("failed_precondition", 400),
        Code::Aborted => ("aborted", 409),
        Code::OutOfRange => ("out_of_range", 400),
        Code::Unimplemented => ("unimplemented", 501),
        Code::Internal => ("internal", 500),
        Code::Unavailable => ("unavailable", 503),
        Code::DataLoss => ("data_loss", 500),
        Code::Unauthenticated => ("unauthenticated", 401),
    }
}

/// Builds the error response body, which is JSON for both codecs.
pub fn error_body(status: &Status) -> Json {
    let (code, _) = name_and_http_status(status.code());
    let mut error = json!({ "code": code, "message": status.message() });
    let details: Vec<Json> = details::from_status(status)
        .iter()
        .map(|detail| {
            let name = detail.type_url.rsplit('/').next().unwrap_or_default();
            let mut entry = json!({ "type": name, "value": STANDARD_NO_PAD.encode(&detail.value) });
            if let Some(known) = Detail::from_any(detail) {
                entry["debug"] = known.to_json();
            }
            entry
        })
        .collect();
    if !details.is_empty() {
        error["details"] = Json::Array(details);
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::InvalidField;

    #[test]
    fn content_type_selects_the_codec() {
        for (content_type, codec) in [
            ("application/json", Some(Codec::Json)),
            ("Application/JSON; charset=UTF-8", Some(Codec::Json)),
            ("application/json; charset=latin1", None),
            ("application/proto", Some(Codec::Proto)),
            ("application/connect+json", None),
            ("text/plain", None),
            ("", None),
        ] {
            assert_eq!(Codec::from_content_type(content_type), codec, "{content_type}");
        }
    }

    #[test]
    fn a_timeout_is_up_to_ten_digits() {
        assert_eq!(parse_timeout("250"), Some(Duration::from_millis(250)));
        for invalid in ["", "+5", "-1", "1.5", "12345678901", "5s"] {
            assert_eq!(parse_timeout(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn error_names_the_invalid_field_in_message_and_details() {
        let invalid = InvalidField::new("rows.columns[0].name", "it is empty");
        let text = invalid.to_string();
        let details = Detail::Field(invalid).encode_status(Code::InvalidArgument, &text);
        let error = error_body(&Status::with_details(Code::InvalidArgument, &text, details));
        assert_eq!(error["code"], "invalid_argument");
        assert_eq!(error["message"], "rows.columns[0].name is invalid: it is empty");
        let detail = &error["details"][0];
        assert_eq!(detail["type"], "google.rpc.BadRequest");
        assert!(!detail["value"].as_str().unwrap_or("=").contains('='));
        let violation = &detail["debug"]["fieldViolations"][0];
        assert_eq!(violation["field"], "rows.columns[0].name");
        assert_eq!(violation["description"], "it is empty");
    }

    #[test]
    fn error_without_details_omits_the_key() {
        let error = error_body(&Status::not_found("model `x` does not exist"));
        assert_eq!(
            error,
            json!({ "code": "not_found", "message": "model `x` does not exist" })
        );
    }
}
