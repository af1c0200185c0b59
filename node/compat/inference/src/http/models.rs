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
use covey_state::access::ObjectKind;
use serde_json::{Value as Json, json};

use super::settings::read_object;
use super::{InferenceHttpError, Model};
use crate::InferenceApi;
use crate::models::local;

/// The names of the models that the request may list.
pub(super) async fn names(
    State(api): State<InferenceApi>,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let catalog = api.context.control.current();
    let visibility = Guard::visibility(&extensions)?;
    let stored = catalog.deployments.keys();
    let names: Vec<_> = stored
        .filter(|name| visibility.lists(ObjectKind::Deployment, name))
        .map(|name| visibility.scope().display(name))
        .collect();
    Ok(reply(&json!({ "models": names })))
}

pub(super) async fn metadata(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let pii_policy = Guard::pii_policy(&extensions);
    let mut model = api
        .model(&caller, (&path.model, &path.version), &pii_policy)
        .await?;
    model.name = local(&caller, &model.name);
    Ok(reply(&json::metadata(&(&model).into())))
}

pub(super) async fn config(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let pii_policy = Guard::pii_policy(&extensions);
    let mut model = api
        .model(&caller, (&path.model, &path.version), &pii_policy)
        .await?;
    model.name = local(&caller, &model.name);
    Ok(reply(&json::config(&(&model).into())))
}

/// Returns an error if the model is not ready, as Triton does.
pub(super) async fn ready(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
) -> Result<Response, InferenceHttpError> {
    let ready = api.is_ready(&caller, (&path.model, &path.version)).await?;
    let code = if ready { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    Ok(json_response(
        code,
        &json!({"name": local(&caller, &path.model), "ready": ready}),
    ))
}

/// Model readiness in KServe V1, which returns 503 while a model is not ready.
pub(super) async fn is_ready(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    Model { model: name, .. }: Model,
) -> Result<Response, InferenceHttpError> {
    api.check_exists(&name)?;
    let ready = api.is_ready(&caller, (&name, "")).await?;
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Ok(json_response(
        code,
        &json!({"name": local(&caller, &name), "ready": ready}),
    ))
}

pub(super) async fn statistics(
    State(api): State<InferenceApi>,
    path: Model,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let visibility = Guard::visibility(&extensions)?;
    let mut model_stats = api.statistics(&visibility, (&path.model, &path.version)).await?;
    for model in &mut model_stats {
        model.name = visibility.scope().display(&model.name).into_owned();
    }
    Ok(reply(&json::statistics(&ModelStatisticsResponse { model_stats })))
}

pub(super) async fn all_statistics(
    api: State<InferenceApi>,
    extensions: Extensions,
) -> Result<Response, InferenceHttpError> {
    let model = String::new();
    let version = String::new();
    statistics(api, Model { model, version }, extensions).await
}

pub(super) async fn index(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let fields = read_object(&api, &caller, &headers, body).await?;
    let ready = fields.get("ready").and_then(Json::as_bool).unwrap_or(false);
    let mut index = api
        .index(&caller, &Guard::visibility(&extensions)?, ready)
        .await?;
    for model in &mut index.models {
        model.name = local(&caller, &model.name);
    }
    Ok(reply(&json::index(&index)))
}

pub(super) async fn load(
    State(api): State<InferenceApi>,
    (Extension(caller), extensions): (Extension<Caller>, Extensions),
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
    api.load(&caller, &Guard::visibility(&extensions)?, &name).await?;
    // KServe's response format. Triton clients ignore it.
    Ok(reply(&json!({"name": local(&caller, &name), "load": true})))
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
    Ok(reply(&json!({"name": local(&caller, &name), "unload": true})))
}
