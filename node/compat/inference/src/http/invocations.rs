//! The route `/invocations` of a deployment, which takes the requests of `mlflow models serve`.

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use covey_http::admission::Guard;
use covey_http::body::{error_response, json_error, receive, text, with_length};
use covey_runtime::caller::Caller;
use serde_json::json;
use tonic::{Code, Status};

use super::Model;
use super::predict::estimate_elements;
use crate::InferenceApi;
use crate::invocations::{Format, Invoked};

/// Lists the fields, columns and parameters of the request that had no effect.
const IGNORED: HeaderName = HeaderName::from_static("covey-ignored");
/// The maximum length of that list, which proxies must accept as a header.
const IGNORED_BYTES_MAX: usize = 2_000;

pub(super) async fn invoke(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    Model { model, .. }: Model,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Response {
    let content_type = text(&headers, &CONTENT_TYPE);
    let Some(format) = Format::of(content_type) else {
        let reason = format!(
            "content type `{content_type}` is not supported; send application/json or text/csv in UTF-8"
        );
        return mlflow_error(
            &Status::invalid_argument(reason),
            Some(StatusCode::UNSUPPORTED_MEDIA_TYPE),
        );
    };
    let invoked = async {
        let body = receive(&api.context, &caller, &headers, body).await?;
        let lines = body.split(|byte| *byte == b'\n').count();
        let elements = estimate_elements(&body, None) + lines;
        api.invoke(
            &caller,
            &Guard::pii_policy(&extensions),
            &model,
            format,
            body,
            elements,
        )
        .await
    };
    match invoked.await {
        Ok(Invoked { body, ignored }) => {
            let mut response = with_length("application/json", body.into_bytes());
            let names = ignored.join(", ");
            let names: String = names.escape_default().take(IGNORED_BYTES_MAX).collect();
            if let Some(names) = HeaderValue::try_from(names).ok().filter(|it| !it.is_empty()) {
                response.headers_mut().insert(IGNORED, names);
            }
            response
        }
        Err(status) => mlflow_error(&status, None),
    }
}

/// An error in MLflow's format.
fn mlflow_error(status: &Status, code: Option<StatusCode>) -> Response {
    let name = match status.code() {
        Code::NotFound => "RESOURCE_DOES_NOT_EXIST",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded => "TEMPORARILY_UNAVAILABLE",
        Code::Internal | Code::DataLoss | Code::Unknown => "INTERNAL_ERROR",
        _ => "BAD_REQUEST",
    };
    let code = code.unwrap_or_else(|| error_response(status).status());
    json_error(
        status,
        code,
        &json!({ "error_code": name, "message": status.message() }),
    )
}
