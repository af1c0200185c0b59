//! The protocol over HTTP: version 2 with Triton's extensions, KServe's version 1, and the routes of MLflow's
//! scoring protocol.

mod invocations;
mod models;
mod predict;
mod settings;

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use covey_http::body::{self, error_response};
use covey_proto::convert::inference::error::InferError;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use serde::Deserialize;
use serde_json::json;
use tonic::Status;

use super::InferenceApi;

/// A model in the path of a request.
#[derive(Debug, Clone, Deserialize)]
struct Model {
    /// The stored name of the deployment. In KServe V1, a colon and the method may follow it.
    #[serde(alias = "call")]
    model: String,
    /// Empty for the version that is served.
    #[serde(default)]
    version: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Model {
    type Rejection = PathRejection;

    /// Resolves the name in the request's project, as admission control did to authorize it.
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, PathRejection> {
        let Path(mut path) = Path::<Self>::from_request_parts(parts, state).await?;
        let scope = parts.extensions.get::<Caller>().map(Caller::scope);
        if let Some(scope) = scope {
            let (name, method) = path
                .model
                .split_at(path.model.find(':').unwrap_or(path.model.len()));
            let stored = scope.resolve(name);
            if *stored != *name {
                path.model = format!("{stored}{method}");
            }
        }
        Ok(path)
    }
}

/// An error response.
struct InferenceHttpError(Status);

impl IntoResponse for InferenceHttpError {
    fn into_response(self) -> Response {
        error_response(&self.0)
    }
}

impl From<Status> for InferenceHttpError {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl From<Failure> for InferenceHttpError {
    fn from(failure: Failure) -> Self {
        Self(failure.into())
    }
}

impl From<InferError> for InferenceHttpError {
    fn from(error: InferError) -> Self {
        Self(error.into())
    }
}

impl InferenceApi {
    /// The routes of the protocol.
    pub(crate) fn routes(self) -> Router {
        build_router().with_state(self)
    }
}

fn build_router() -> Router<InferenceApi> {
    let mut router = Router::new()
        .route("/v2", get(settings::server))
        .route("/v2/health/live", get(settings::live))
        .route("/v2/health/ready", get(settings::ready))
        .route("/v2/models", get(models::names))
        .route("/v2/models/stats", get(models::all_statistics))
        .route("/v2/repository/index", post(models::index))
        .route("/v2/repository/models/{model}/load", post(models::load))
        .route("/v2/repository/models/{model}/unload", post(models::unload))
        .route("/v1/models", get(models::names))
        .route("/v1/models/{call}", get(models::is_ready).post(predict::call))
        .route("/deployments/{model}/invocations", post(invocations::invoke))
        .route("/deployments/{model}/ping", get(models::ready))
        .merge(settings::routes());
    let model_routes = [
        ("", get(models::metadata)),
        ("/ready", get(models::ready)),
        ("/config", get(models::config)),
        ("/stats", get(models::statistics)),
        ("/infer", post(predict::infer)),
    ];
    for (path, method) in model_routes {
        let version_path = format!("/v2/models/{{model}}/versions/{{version}}{path}");
        router = router
            .route(&format!("/v2/models/{{model}}{path}"), method.clone())
            .route(&version_path, method);
    }
    router
        .route("/v1/{*path}", get(unknown).post(unknown))
        .route("/v2/{*path}", get(unknown).post(unknown))
        .method_not_allowed_fallback(wrong_method)
}

async fn unknown() -> InferenceHttpError {
    InferenceHttpError(Status::not_found("the protocol has no such path"))
}

async fn wrong_method() -> Response {
    body::json_response(
        StatusCode::METHOD_NOT_ALLOWED,
        &json!({"error": "Method Not Allowed"}),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_do_not_conflict() {
        assert!(build_router().has_routes(), "the router panics on a conflict");
    }
}
