//! The MLflow REST API, for unmodified clients: experiments, runs, artifacts and the model registry.
//!
//! Runs, experiments and registered models are shared with Covey's own API. For example, a metric that a script logs with
//! `mlflow.log_metric` appears in `covey run show`. Every write is safe to retry. Create calls return 429 only if they had no effect,
//! because clients retry on that status.
//!
//! Traces, prompts, evaluation and other LLM features are not supported; see docs/integrations/mlflow.md.

mod artifact_path;
mod authorization;
mod binding;
mod copied_id;
mod error;
mod experiments;
mod files;
mod importer;
mod location;
mod logged_models;
mod logging;
mod mlmodel;
mod models;
mod names;
mod query;
mod registered;
mod renaming;
mod reply;
mod request;
mod run_json;
mod runs;
mod scoping;
mod search;
mod servable;
mod versions;

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, delete, get, patch, post};
use axum::{Extension, Router};
use covey_runtime::context::Context;

use error::MlflowError;
pub use error::error_response;
use request::NodeState;

/// The MLflow release whose API is implemented.
const RELEASE: &str = "3.17.2";

/// The MLflow routes.
pub fn routes(context: Context) -> Router {
    let for_importer = api_routes().layer(Extension(importer::Importing));
    api_routes()
        .nest("/import", for_importer)
        .with_state(NodeState::new(context))
}

fn api_routes() -> Router<NodeState> {
    Router::new()
        .nest("/api/2.0/mlflow", tracking().merge(registry()))
        .route("/api/2.0/mlflow-artifacts/artifacts", get(files::list))
        .route(
            "/api/2.0/mlflow-artifacts/artifacts/{*path}",
            get(files::download).put(files::upload).delete(files::delete),
        )
        .route("/get-artifact", get(files::download_run_artifact))
        .route(
            "/model-versions/get-artifact",
            get(files::download_version_artifact),
        )
        .route("/dbfs/{*path}", get(files::download).post(files::upload))
        .route("/api/2.0/dbfs/list", get(importer::list))
        .route("/api/2.0/dbfs/get-status", get(importer::status))
        .route("/version", get(async || RELEASE))
        .route("/api/{*path}", any(unknown))
        .method_not_allowed_fallback(unknown)
}

/// Experiments, runs and the models that they log.
fn tracking() -> Router<NodeState> {
    Router::new()
        .route("/experiments/create", post(experiments::create))
        .route("/experiments/get", get(experiments::get))
        .route("/experiments/get-by-name", get(experiments::get_by_name))
        .route(
            "/experiments/search",
            get(experiments::search).post(experiments::search),
        )
        .route("/experiments/update", post(experiments::update))
        .route("/experiments/delete", post(experiments::delete))
        .route("/experiments/restore", post(experiments::restore))
        .route("/experiments/set-experiment-tag", post(experiments::set_tag))
        .route(
            "/experiments/delete-experiment-tag",
            post(experiments::delete_tag),
        )
        .route("/runs/create", post(runs::create))
        .route("/runs/get", get(runs::get))
        .route("/runs/update", post(runs::update))
        .route("/runs/delete", post(runs::delete))
        .route("/runs/restore", post(runs::restore))
        .route("/runs/search", post(runs::search))
        .route("/runs/log-metric", post(logging::log_metric))
        .route("/runs/log-parameter", post(logging::log_param))
        .route("/runs/log-batch", post(logging::log_batch))
        .route("/runs/set-tag", post(logging::set_tag))
        .route("/runs/delete-tag", post(logging::delete_tag))
        .route("/runs/log-inputs", post(logging::log_inputs))
        .route("/runs/outputs", post(logging::log_outputs))
        .route("/runs/log-model", post(logging::log_model))
        .route("/metrics/get-history", get(logging::history))
        .route("/artifacts/list", get(files::list_run_artifacts))
        .route("/logged-models", post(logged_models::create))
        .route("/logged-models/search", post(logged_models::search))
        .route(
            "/logged-models/{model_id}",
            get(logged_models::get)
                .patch(logged_models::finalize)
                .delete(logged_models::delete),
        )
        .route("/logged-models/{model_id}/tags", patch(logged_models::set_tags))
        .route(
            "/logged-models/{model_id}/tags/{tag_key}",
            delete(logged_models::delete_tag),
        )
        .route(
            "/logged-models/{model_id}/params",
            post(logged_models::log_params),
        )
        .route(
            "/logged-models/{model_id}/artifacts/directories",
            get(files::list_model_artifacts),
        )
}

/// Registered models, their versions and aliases.
fn registry() -> Router<NodeState> {
    let latest = get(models::latest_versions).post(models::latest_versions);
    Router::new()
        .route("/registered-models/create", post(models::create))
        .route("/registered-models/get", get(models::get))
        .route("/registered-models/search", get(models::search))
        .route("/registered-models/update", patch(models::update))
        .route("/registered-models/rename", post(renaming::rename))
        .route("/registered-models/delete", delete(models::delete))
        .route("/registered-models/set-tag", post(models::set_tag))
        .route("/registered-models/delete-tag", delete(models::delete_tag))
        .route("/registered-models/get-latest-versions", latest)
        .route(
            "/registered-models/alias",
            get(models::by_alias)
                .post(models::set_alias)
                .delete(models::delete_alias),
        )
        .route("/model-versions/create", post(versions::create))
        .route("/model-versions/get", get(versions::get))
        .route("/model-versions/search", get(versions::search))
        .route("/model-versions/update", patch(versions::update))
        .route("/model-versions/delete", delete(versions::delete))
        .route("/model-versions/transition-stage", post(versions::transition))
        .route("/model-versions/get-download-uri", get(versions::download_uri))
        .route("/model-versions/set-tag", post(versions::set_tag))
        .route("/model-versions/delete-tag", delete(versions::delete_tag))
}

/// Handles unsupported endpoints. Clients probe some of them to detect server capabilities.
async fn unknown(request: Request) -> Response {
    let method = request.method();
    let path = request.uri().path();
    MlflowError::no_endpoint(format!(
        "Covey does not support {method} {path}; see docs/integrations/mlflow.md for supported endpoints"
    ))
    .into_response()
}

#[cfg(test)]
mod tests {
    use covey_proto::access::calls;

    #[test]
    fn every_route_has_an_access_rule() {
        let source = include_str!("lib.rs");
        let source = source.split("#[cfg(test)]").next().unwrap();
        let literals = source.split('"').skip(1).step_by(2);
        let routes = literals
            .filter(|literal| literal.starts_with('/') && !["/api/2.0/mlflow", "/import"].contains(literal));
        let mut count = 0;
        for route in routes {
            let is_absolute = [
                "/api/",
                "/dbfs/",
                "/get-artifact",
                "/model-versions/get-artifact",
                "/version",
            ]
            .iter()
            .any(|start| route.starts_with(start));
            let name = if is_absolute {
                route.trim_start_matches('/').to_owned()
            } else {
                format!("api/2.0/mlflow{route}")
            };
            let row = |(call, _): (&str, _)| call.split(' ').next_back() == Some(name.as_str());
            assert!(calls().any(row), "{name}");
            count += 1;
        }
        assert!(count > 50, "{count}");
    }
}
