//! Errors in the Feast client's format: a JSON string containing JSON that names the exception to raise.

use axum::response::{IntoResponse, Response};
use covey_http::body::{refusal, refused};
use covey_runtime::error::Failure;
use serde_json::{Value as Json, json};
use tonic::Status;

/// The fallback exception.
const ANY: &str = "FeastError";

/// An error response.
pub(super) struct Refused {
    /// An exception in Feast's module `feast.errors`.
    class: &'static str,
    status: Status,
}

impl From<Status> for Refused {
    fn from(status: Status) -> Self {
        Self { class: ANY, status }
    }
}

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Self {
        let class = match &failure {
            Failure::NotFound { kind: "view", .. } => "FeatureViewNotFoundException",
            Failure::NotFound { kind: "service", .. } => "FeatureServiceNotFoundException",
            _ => ANY,
        };
        Self {
            class,
            status: failure.into(),
        }
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let Self { class, status } = self;
        let detail = json!({"module": "feast.errors", "class": class, "message": status.message()});
        // Uses the same status codes as HTTP inference.
        let code = refusal(&status).status();
        refused(&status, code, &Json::String(detail.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn a_refusal_is_json_within_a_json_string_and_names_the_exception() {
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
            (Failure::invalid("df", "empty"), 400, ANY),
        ] {
            let response = Refused::from(failure).into_response();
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
