//! HTTP routes for server metadata, settings and the unsupported shared memory extension.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use covey_http::body::{json_response, receive, reply};
use covey_proto::inference::log_settings_response::setting_value::ParameterChoice;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use serde_json::{Map, Value as Json, json};

use super::{InferenceHttpError, Model};
use crate::{InferenceApi, settings};

/// The maximum size of a settings body. Parsing can expand it a hundredfold.
const OBJECT_BYTES_MAX: usize = 64 << 10;

/// The routes for settings and shared memory.
pub(super) fn routes() -> Router<InferenceApi> {
    let mut router = Router::new()
        .route("/v2/trace/setting", get(trace).post(set_trace))
        .route(
            "/v2/models/{model}/trace/setting",
            get(model_trace).post(set_model_trace),
        )
        .route("/v2/logging", get(log).post(set_log));
    for memory in ["systemsharedmemory", "cudasharedmemory"] {
        router = router
            .route(&format!("/v2/{memory}/status"), get(no_regions))
            .route(&format!("/v2/{memory}/unregister"), post(unregister))
            .route(&format!("/v2/{memory}/region/{{region}}/status"), get(no_region))
            .route(
                &format!("/v2/{memory}/region/{{region}}/register"),
                post(register),
            )
            .route(
                &format!("/v2/{memory}/region/{{region}}/unregister"),
                post(unregister),
            );
    }
    router
}

pub(super) async fn server() -> Response {
    let server = settings::server();
    reply(&json!({"name": server.name, "version": server.version, "extensions": server.extensions}))
}

pub(super) async fn live() -> Response {
    reply(&json!({"live": true}))
}

/// Whether the query of a readiness probe asks for a node that accepts writes.
fn needs_writes(query: &str) -> Result<bool, Failure> {
    let mut is_needed = false;
    for parameter in query.split('&') {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, "true"));
        if !name.eq_ignore_ascii_case("writes") {
            continue;
        }
        match value.to_ascii_lowercase().as_str() {
            "true" | "1" => is_needed = true,
            "false" | "0" => {}
            _ => {
                return Err(Failure::invalid(
                    "writes",
                    format!("`{value}` is not true, false, 1 or 0"),
                ));
            }
        }
    }
    Ok(is_needed)
}

/// `live` is whether the node serves, and `ready`, which KServe's client reads, whether it passes the probe.
/// A fenced cluster and the survivors of an outage still serve reads, so they are ready unless the probe has the parameter `writes=true`.
pub(super) async fn ready(State(api): State<InferenceApi>, uri: Uri) -> Result<Response, InferenceHttpError> {
    let is_fenced = api.context.control.current().is_fenced;
    let needs_writes = needs_writes(uri.query().unwrap_or_default())?;
    let degraded = api.context.groups.degraded();
    let live = api.context.groups.is_ready();
    let ready = live && !(needs_writes && (is_fenced || degraded.is_some()));
    let code = if ready { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    let mut body = json!({"live": live, "ready": ready});
    if is_fenced {
        body["fenced"] = Json::Bool(true);
    }
    if let Some(degraded) = degraded {
        body["degraded"] = json!(degraded.label());
        body["staleness_ms"] = json!(u64::try_from(degraded.staleness().as_millis()).ok());
    }
    Ok(json_response(code, &body))
}

async fn trace() -> Response {
    let settings = settings::trace().settings.into_iter();
    let setting = |(name, setting): (
        String,
        covey_proto::inference::trace_setting_response::SettingValue,
    )| {
        // Only the level may have several values.
        let value = match name.as_str() {
            "trace_level" => json!(setting.value),
            _ => json!(setting.value.concat()),
        };
        (name, value)
    };
    reply(&Json::Object(settings.map(setting).collect()))
}

async fn set_trace(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let changes = read_object(&api, &caller, &headers, body).await?;
    settings::reject_changes(changes.keys())?;
    Ok(trace().await)
}

async fn model_trace(State(api): State<InferenceApi>, path: Model) -> Result<Response, InferenceHttpError> {
    api.check_exists(&path.model)?;
    Ok(trace().await)
}

async fn set_model_trace(
    api: State<InferenceApi>,
    path: Model,
    caller: Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    api.check_exists(&path.model)?;
    set_trace(api, caller, headers, body).await
}

async fn log() -> Response {
    let settings = settings::log().settings.into_iter();
    let settings = settings.filter_map(|(name, setting)| {
        let value = match setting.parameter_choice? {
            ParameterChoice::BoolParam(flag) => json!(flag),
            ParameterChoice::Uint32Param(number) => json!(number),
            ParameterChoice::StringParam(text) => json!(text),
        };
        Some((name, value))
    });
    reply(&Json::Object(settings.collect()))
}

async fn set_log(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let changes = read_object(&api, &caller, &headers, body).await?;
    settings::reject_changes(changes.keys())?;
    Ok(log().await)
}

async fn no_regions() -> Response {
    reply(&json!([]))
}

async fn no_region(Path(region): Path<String>) -> Result<Response, InferenceHttpError> {
    settings::no_region(&region)?;
    Ok(no_regions().await)
}

async fn register(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, InferenceHttpError> {
    read_object(&api, &caller, &headers, body).await?;
    Err(InferenceHttpError(settings::no_shared_memory()))
}

async fn unregister() -> StatusCode {
    StatusCode::OK
}

/// Parses a body as a JSON object. An empty body gives an empty object.
pub(super) async fn read_object(
    api: &InferenceApi,
    caller: &Caller,
    headers: &HeaderMap,
    body: Body,
) -> Result<Map<String, Json>, InferenceHttpError> {
    let body = receive(&api.context, caller, headers, body).await?;
    if body.is_empty() {
        return Ok(Map::new());
    }
    if body.len() > OBJECT_BYTES_MAX {
        let reason = format!("it has {} bytes; the limit is {OBJECT_BYTES_MAX}", body.len());
        return Err(Failure::invalid("the body", reason).into());
    }
    let object = serde_json::from_slice(&body);
    object.map_err(|error| Failure::invalid("the body", error.to_string()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_parameter_is_a_boolean_or_an_error() {
        for query in ["writes=true", "writes=True", "a=b&writes=1", "writes"] {
            assert!(needs_writes(query).unwrap(), "{query}");
        }
        for query in ["", "writes=False", "writes=0", "other=true"] {
            assert!(!needs_writes(query).unwrap(), "{query}");
        }
        for query in ["writes=", "writes=maybe"] {
            assert!(needs_writes(query).is_err(), "{query}");
        }
    }
}
