//! Models and the repository over HTTP.

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Extensions, HeaderMap, StatusCode};
use axum::response::Response;
use covey_http::admission::Guard;
use covey_http::body::{json_response, reply};
use covey_proto::convert::inference::{json, repository};
use covey_proto::inference::{
    ModelRepositoryParameter, ModelStatisticsResponse, RepositoryModelLoadRequest,
    RepositoryModelUnloadRequest,
};
use covey_runtime::caller::Caller;
use serde_json::{Value as Json, json};

use super::settings::read_object;
use super::{InferenceHttpError, Model};
use crate::InferenceApi;

/// The names of all models.
pub(super) async fn names(State(api): State<InferenceApi>) -> Response {
    let catalog = api.context.control.current();
    let names: Vec<&String> = catalog.deployments.keys().collect();
    reply(&json!({ "models": names }))
}

pub(super) async fn metadata(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let pii_policy = Guard::pii_policy(&extensions);
    let model = api
        .model(&caller, (&path.model, &path.version), &pii_policy)
        .await?;
    Ok(reply(&json::metadata(&(&model).into())))
}

pub(super) async fn config(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let pii_policy = Guard::pii_policy(&extensions);
    let model = api
        .model(&caller, (&path.model, &path.version), &pii_policy)
        .await?;
    Ok(reply(&json::config(&(&model).into())))
}

/// Returns an error if the model is not ready, as Triton does.
pub(super) async fn ready(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
) -> Result<Response, InferenceHttpError> {
    let ready = api.is_ready(&caller, (&path.model, &path.version)).await?;
    let code = if ready {
        StatusCode::OK
    } else {
        StatusCode::BAD_REQUEST
    };
    Ok(json_response(code, &json!({"name": path.model, "ready": ready})))
}

/// Model readiness in KServe V1, which returns 503 while a model is not ready.
pub(super) async fn is_ready(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    Model { model: name, .. }: Model,
) -> Result<Response, InferenceHttpError> {
    api.check_exists(&name)?;
    let ready = api.is_ready(&caller, (&name, "")).await?;
    let code = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    Ok(json_response(code, &json!({"name": name, "ready": ready})))
}

pub(super) async fn statistics(
    State(api): State<InferenceApi>,
    path: Model,
) -> Result<Response, InferenceHttpError> {
    let model_stats = api.statistics((&path.model, &path.version)).await?;
    Ok(reply(&json::statistics(&ModelStatisticsResponse { model_stats })))
}

pub(super) async fn all_statistics(State(api): State<InferenceApi>) -> Result<Response, InferenceHttpError> {
    let model_stats = api.statistics(("", "")).await?;
    Ok(reply(&json::statistics(&ModelStatisticsResponse { model_stats })))
}

pub(super) async fn index(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let fields = read_object(&api, &caller, &headers, body).await?;
    let ready = fields.get("ready").and_then(Json::as_bool).unwrap_or(false);
    Ok(reply(&json::index(&api.index(&caller, ready).await?)))
}

pub(super) async fn load(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let fields = read_object(&api, &caller, &headers, body).await?;
    let parameters = fields.get("parameters").and_then(Json::as_object);
    let names = parameters.into_iter().flat_map(|parameters| parameters.keys());
    let request = RepositoryModelLoadRequest {
        model_name: path.model,
        parameters: names
            .map(|name| (name.clone(), ModelRepositoryParameter::default()))
            .collect(),
        ..RepositoryModelLoadRequest::default()
    };
    let name = repository::to_load(request)?;
    api.load(&caller, &name).await?;
    // KServe's response format. Triton clients ignore it.
    Ok(reply(&json!({"name": name, "load": true})))
}

pub(super) async fn unload(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    read_object(&api, &caller, &headers, body).await?;
    let request = RepositoryModelUnloadRequest {
        model_name: path.model,
        ..RepositoryModelUnloadRequest::default()
    };
    let name = repository::to_unload(request)?;
    api.unload(&caller, &name).await?;
    Ok(reply(&json!({"name": name, "unload": true})))
}
