//! Errors in the MLflow client's format: a named error code, and a message whose prefix callers match on.
//!
//! Clients retry create calls only after 429, because MLflow's own server may have applied a request that returns 503. So 429
//! guarantees that the request had no effect here too.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use covey_http::body::json_error;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use serde_json::json;
use tonic::{Code, Status};

/// An error response.
#[derive(Debug)]
pub(super) struct MlflowError {
    code: ErrorCode,
    status: Status,
}

/// The MLflow error codes that this node returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorCode {
    BadRequest,
    InvalidParameterValue,
    ResourceAlreadyExists,
    Unauthenticated,
    PermissionDenied,
    ResourceDoesNotExist,
    EndpointNotFound,
    ResourceConflict,
    RequestLimitExceeded,
    InternalError,
    NotImplemented,
    TemporarilyUnavailable,
    DeadlineExceeded,
}

impl ErrorCode {
    /// The code for a gRPC status.
    fn from_status(status: &Status) -> Self {
        match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                Self::InvalidParameterValue
            }
            Code::AlreadyExists => Self::ResourceAlreadyExists,
            Code::Unauthenticated => Self::Unauthenticated,
            Code::PermissionDenied => Self::PermissionDenied,
            Code::NotFound => Self::ResourceDoesNotExist,
            Code::Aborted => Self::ResourceConflict,
            Code::ResourceExhausted => Self::RequestLimitExceeded,
            Code::Unimplemented => Self::NotImplemented,
            Code::Unavailable => Self::TemporarilyUnavailable,
            Code::DeadlineExceeded => Self::DeadlineExceeded,
            Code::Cancelled => Self::BadRequest,
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => Self::InternalError,
        }
    }

    /// The code's name and HTTP status.
    const fn name_and_status(self) -> (&'static str, StatusCode) {
        match self {
            Self::BadRequest => ("BAD_REQUEST", StatusCode::BAD_REQUEST),
            Self::InvalidParameterValue => ("INVALID_PARAMETER_VALUE", StatusCode::BAD_REQUEST),
            Self::ResourceAlreadyExists => ("RESOURCE_ALREADY_EXISTS", StatusCode::BAD_REQUEST),
            Self::Unauthenticated => ("UNAUTHENTICATED", StatusCode::UNAUTHORIZED),
            Self::PermissionDenied => ("PERMISSION_DENIED", StatusCode::FORBIDDEN),
            Self::ResourceDoesNotExist => ("RESOURCE_DOES_NOT_EXIST", StatusCode::NOT_FOUND),
            Self::EndpointNotFound => ("ENDPOINT_NOT_FOUND", StatusCode::NOT_FOUND),
            Self::ResourceConflict => ("RESOURCE_CONFLICT", StatusCode::CONFLICT),
            Self::RequestLimitExceeded => ("REQUEST_LIMIT_EXCEEDED", StatusCode::TOO_MANY_REQUESTS),
            Self::InternalError => ("INTERNAL_ERROR", StatusCode::INTERNAL_SERVER_ERROR),
            Self::NotImplemented => ("NOT_IMPLEMENTED", StatusCode::NOT_IMPLEMENTED),
            Self::TemporarilyUnavailable => ("TEMPORARILY_UNAVAILABLE", StatusCode::SERVICE_UNAVAILABLE),
            Self::DeadlineExceeded => ("DEADLINE_EXCEEDED", StatusCode::GATEWAY_TIMEOUT),
        }
    }
}

impl MlflowError {
    /// A field has a value that is not allowed.
    pub(super) fn invalid(reason: impl Into<String>) -> Self {
        Status::invalid_argument(reason).into()
    }

    /// The resource does not exist.
    pub(super) fn not_found(reason: impl Into<String>) -> Self {
        Status::not_found(reason).into()
    }

    /// The resource already exists.
    pub(super) fn already_exists(reason: impl Into<String>) -> Self {
        Status::already_exists(reason).into()
    }

    /// The operation is not supported.
    pub(super) fn unsupported(reason: impl Into<String>) -> Self {
        Status::unimplemented(reason).into()
    }

    /// The endpoint does not exist. Some client releases then fall back to another.
    pub(super) fn no_endpoint(reason: impl Into<String>) -> Self {
        Self {
            code: ErrorCode::EndpointNotFound,
            status: Status::not_found(reason),
        }
    }

    /// The error message.
    pub(super) fn reason(&self) -> &str {
        self.status.message()
    }

    /// Whether the resource does not exist.
    pub(super) fn is_not_found(&self) -> bool {
        self.code == ErrorCode::ResourceDoesNotExist
    }
}

impl From<Status> for MlflowError {
    fn from(status: Status) -> Self {
        Self {
            code: ErrorCode::from_status(&status),
            status,
        }
    }
}

impl From<Failure> for MlflowError {
    fn from(failure: Failure) -> Self {
        let message = mlflow_message(&failure);
        let status = Status::from(failure);
        match message {
            Some(message) => Status::with_metadata(status.code(), message, status.metadata().clone()).into(),
            None => status.into(),
        }
    }
}

impl IntoResponse for MlflowError {
    fn into_response(self) -> Response {
        let (name, code) = self.code.name_and_status();
        let body = json!({"error_code": name, "message": self.status.message()});
        json_error(&self.status, code, &body)
    }
}

/// MLflow's wording for a failure, where callers match on it.
fn mlflow_message(failure: &Failure) -> Option<String> {
    let (kind, name) = match failure {
        Failure::NotFound { kind, name } => (*kind, name),
        Failure::Rejected(Rejection::NotFound { kind, name }) => (kind.as_str(), name),
        Failure::Rejected(Rejection::Exists { kind, name }) => {
            return match kind.as_str() {
                "experiment" => Some(format!(
                    "Experiment(name={name}) already exists, or is deleted and can be restored."
                )),
                "model" => Some(format!("Registered Model (name={name}) already exists.")),
                _ => None,
            };
        }
        Failure::Rejected(Rejection::WrongState { kind, name, .. }) => {
            return match kind.as_str() {
                "run" => Some(format!(
                    "The run {name} must be in the 'active' state. Current state is deleted."
                )),
                "parameter" => Some(format!("Changing param values is not allowed. {failure}")),
                _ => None,
            };
        }
        _ => return None,
    };
    match kind {
        "run" => Some(format!("Run with id={name} not found")),
        "experiment" => Some(format!("No Experiment with id={name} exists")),
        "tag" => Some(format!("No tag with name: {name}")),
        "model" => Some(format!("Registered Model with name={name} not found")),
        "version" | "model version" => Some(format!("Model Version ({name}) not found")),
        "alias" => Some(format!("Registered model alias {name} not found.")),
        _ => None,
    }
}

/// An MLflow error response, for requests that the middleware rejects.
pub fn error_response(status: &Status) -> Response {
    MlflowError::from(status.clone()).into_response()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::BodyExt as _;
    use serde_json::Value as Json;

    use super::*;

    async fn response_parts(error: MlflowError) -> (u16, String, String) {
        let response = error.into_response();
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let body: Json = serde_json::from_slice(&body).unwrap();
        let text = |name: &str| body[name].as_str().unwrap().to_owned();
        (code, text("error_code"), text("message"))
    }

    #[tokio::test]
    async fn failures_use_mlflow_codes_and_messages() {
        let rejected = |rejection| MlflowError::from(Failure::Rejected(rejection));
        let exists = Rejection::Exists {
            kind: "model".to_owned(),
            name: "fraud".to_owned(),
        };
        for (error, code, name, message) in [
            (
                Failure::not_found("run", "r1").into(),
                404,
                "RESOURCE_DOES_NOT_EXIST",
                "Run with id=r1 not found",
            ),
            (
                rejected(exists),
                400,
                "RESOURCE_ALREADY_EXISTS",
                "Registered Model (name=fraud) already exists.",
            ),
            (MlflowError::invalid("no"), 400, "INVALID_PARAMETER_VALUE", "no"),
            (MlflowError::no_endpoint("no"), 404, "ENDPOINT_NOT_FOUND", "no"),
            (MlflowError::unsupported("no"), 501, "NOT_IMPLEMENTED", "no"),
        ] {
            let actual = response_parts(error).await;
            assert_eq!(actual, (code, name.to_owned(), message.to_owned()));
        }
    }

    #[tokio::test]
    async fn only_requests_without_effect_return_429() {
        let busy = Failure::Busy {
            what: "the node".to_owned(),
            retry_after: Duration::from_millis(100),
        };
        assert_eq!(response_parts(busy.into()).await.0, 429);
        assert_eq!(
            response_parts(Failure::unavailable("the leader").into()).await.0,
            503
        );
    }
}
