//! Errors in the Feast client's format: a JSON string containing JSON that names the exception to raise.

use axum::response::{IntoResponse, Response};
use covey_http::body::{error_response, json_error};
use covey_runtime::error::Failure;
use serde_json::{Value as Json, json};
use tonic::Status;

/// The fallback exception.
const DEFAULT_EXCEPTION: &str = "FeastError";

/// An error response.
pub(super) struct FeastError {
    /// An exception in Feast's module `feast.errors`.
    class: &'static str,
    status: Status,
}

impl From<Status> for FeastError {
    fn from(status: Status) -> Self {
        Self {
            class: DEFAULT_EXCEPTION,
            status,
        }
    }
}

impl From<Failure> for FeastError {
    fn from(failure: Failure) -> Self {
        let class = match &failure {
            Failure::NotFound { kind: "view", .. } => "FeatureViewNotFoundException",
            Failure::NotFound { kind: "service", .. } => "FeatureServiceNotFoundException",
            _ => DEFAULT_EXCEPTION,
        };
        Self {
            class,
            status: failure.into(),
        }
    }
}

impl IntoResponse for FeastError {
    fn into_response(self) -> Response {
        let Self { class, status } = self;
        let detail = json!({"module": "feast.errors", "class": class, "message": status.message()});
        // Uses the same status codes as HTTP inference.
        let code = error_response(&status).status();
        json_error(&status, code, &Json::String(detail.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn error_is_double_encoded_json_with_the_exception_name() {
        for (failure, code, class) in [
            (
                Failure::not_found("view", "rides"),
                404,
                "FeatureViewNotFoundException",
            ),
            (
                Failure::not_found("service", "rides"),
                404,
                "FeatureServiceNotFoundException",
            ),
            (Failure::invalid("df", "empty"), 400, DEFAULT_EXCEPTION),
        ] {
            let response = FeastError::from(failure).into_response();
            assert_eq!(response.status(), code);
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let text: String = serde_json::from_slice(&body).unwrap();
            let detail: Json = serde_json::from_str(&text).unwrap();
            assert_eq!(
                (&detail["module"], &detail["class"]),
                (&json!("feast.errors"), &json!(class))
            );
        }
    }
}
