//! The Feast feature server HTTP API, for unmodified Feast clients.
//!
//! A feature view maps to a view and is its own push source; a feature service maps to a service. There is one store for online
//! and offline data, so nothing is materialized. The Feast client retries all requests on overload, so writes store only missing
//! rows.
//!
//! For example, `POST /get-online-features` for `rides:fare` is an online read of the feature `fare` in the view `rides`.

mod error;
mod read;
mod response;
mod write;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Extensions, HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use covey_http::admission::Guard;
use covey_http::body::{receive_within, with_length};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Purpose, VALUE_BYTES};
use serde::de::DeserializeOwned;
use tonic::Status;

use error::FeastError;
use read::OnlineFeaturesRequest;
use write::{FeastPushRequest, WriteRequest};

/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading these values",
    hint: "send fewer rows at a time",
};
/// A typical minimum size of a JSON value, used to estimate the value count.
const VALUE_TEXT_BYTES: usize = 4;
/// Requests with more values are parsed or serialized in the compute pool, so that they do not block others.
const INLINE_MAX: usize = 10_000;

const NOTHING_TO_MATERIALIZE: &str = "there is nothing to materialize: Covey has one store, and written rows are readable immediately, \
     online and for training; write rows with /push or /write-to-online-store, or let Feast itself materialize from its offline store with \
     the online store covey.feast.CoveyOnlineStore (see docs/integrations/feast.md)";
const NO_SEARCH: &str =
    "vector search is not supported on the Feast API; read features by entity with /get-online-features";

/// The Feast routes.
pub fn routes(context: Context) -> Router {
    Router::new()
        .route("/get-online-features", post(get_online_features))
        .route("/write-to-online-store", post(write_to_online_store))
        .route("/push", post(push))
        .route("/materialize", post(materialize))
        .route("/materialize-incremental", post(materialize))
        .route("/search", post(search))
        .route("/retrieve-online-documents", post(search))
        .route("/health", get(health))
        .method_not_allowed_fallback(wrong_method)
        .with_state(context)
}

async fn get_online_features(
    State(ctx): State<Context>,
    Extension(caller): Extension<Caller>,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Result<Response, FeastError> {
    let request: OnlineFeaturesRequest = read_json(&ctx, &caller, &headers, body).await?;
    let features = read::read(&ctx, &caller, &Guard::visibility(&extensions)?, request).await?;
    Ok(response::encode(&ctx, &caller, features, &Guard::pii_policy(&extensions), headers).await?)
}

async fn write_to_online_store(
    State(ctx): State<Context>,
    Extension(caller): Extension<Caller>,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Result<Response, FeastError> {
    let WriteRequest {
        feature_view_name,
        df,
    } = read_json(&ctx, &caller, &headers, body).await?;
    let visibility = Guard::visibility(&extensions)?;
    write::write(&ctx, &caller, &visibility, &feature_view_name, df).await?;
    Ok(with_length("application/json", b"null".to_vec()))
}

async fn push(
    State(ctx): State<Context>,
    Extension(caller): Extension<Caller>,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Result<Response, FeastError> {
    let request: FeastPushRequest = read_json(&ctx, &caller, &headers, body).await?;
    request.check_store()?;
    let visibility = Guard::visibility(&extensions)?;
    write::write(&ctx, &caller, &visibility, &request.push_source_name, request.df).await?;
    Ok(with_length("application/json", Vec::new()))
}

async fn materialize() -> FeastError {
    Status::unimplemented(NOTHING_TO_MATERIALIZE).into()
}

async fn search() -> FeastError {
    Status::unimplemented(NO_SEARCH).into()
}

/// MLflow clients use this route too.
async fn health(State(ctx): State<Context>) -> StatusCode {
    if ctx.groups.is_ready() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

async fn wrong_method() -> Response {
    let mut response = with_length("application/json", br#"{"detail":"Method Not Allowed"}"#.to_vec());
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response
}

/// Receives and parses a body, reserving memory for its values first.
async fn read_json<T>(ctx: &Context, caller: &Caller, headers: &HeaderMap, body: Body) -> Result<T, Failure>
where
    T: DeserializeOwned + Send + 'static,
{
    let resources = (&ctx.memory.requests, &ctx.compute);
    let body = receive_within(resources, caller, headers, body).await?;
    let values = body.len() / VALUE_TEXT_BYTES;
    caller.reserve(&ctx.memory.requests, READING, VALUE_BYTES * values as u64)?;
    let read = move || serde_json::from_slice(&body);
    let read = if values > INLINE_MAX { ctx.compute.run_now(read).await } else { read() };
    read.map_err(|error| Failure::invalid("the body", error.to_string()))
}
