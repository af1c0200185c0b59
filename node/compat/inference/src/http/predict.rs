//! Predictions over HTTP.

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use covey_auth::PiiPolicy;
use covey_http::admission::Guard;
use covey_http::body::{compress, receive, reply, text, with_length};
use covey_proto::convert::inference::json;
use covey_proto::convert::inference::request::InferRequest;
use covey_proto::convert::inference::response::InferResponse;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use tonic::Status;

use super::{InferenceHttpError, Model};
use crate::InferenceApi;
use crate::infer::ELEMENT_BYTES;
use crate::models::local;

/// The length of the JSON object in a body that has bytes after it.
const JSON_LENGTH: HeaderName = HeaderName::from_static("inference-header-content-length");
/// The minimum memory of a JSON array or object, in elements.
const GROUP_ELEMENTS: usize = 5;
/// The number of string bytes that count as one element.
const TEXT_BYTES: usize = 32;

/// Predicts for tensors.
pub(super) async fn infer(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    path: Model,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let body = receive(&api.context, &caller, &headers, body).await?;
    let request = parse_request(&api, &caller, path, &headers, body).await?;
    let response = api
        .infer(&caller, &Guard::pii_policy(&extensions), request)
        .await?;
    let response = with_local_name(&caller, response);
    let shapes = response.outputs.iter().map(|output| &output.shape);
    let elements = shapes.map(|shape| shape.iter().product::<usize>()).sum();
    let write = move || {
        let encoded = json::infer_response(&response);
        encoded.map(|(body, json_length)| predictions(&headers, body, json_length))
    };
    let encoded = api.convert(elements, write).await;
    Ok(encoded.map_err(|error| Failure::internal("writing the response", error))?)
}

fn with_local_name(caller: &Caller, mut response: InferResponse) -> InferResponse {
    if !caller.scope().is_default() {
        response.model = local(caller, &response.model);
    }
    response
}

async fn parse_request(
    api: &InferenceApi,
    caller: &Caller,
    Model { model, version }: Model,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<InferRequest, InferenceHttpError> {
    let header = Some(text(headers, &JSON_LENGTH)).filter(|header| !header.is_empty());
    if header == Some("0") {
        // A caller that may predict sees all of the metadata.
        let model = api
            .model(caller, (&model, &version), &PiiPolicy::unrestricted())
            .await?;
        return Ok(json::raw_request(&model, &version, body)?);
    }
    let elements = estimate_elements(&body, header);
    let header = header.map(str::to_owned);
    let read = move || json::infer_request(&model, &version, &body, header.as_deref());
    Ok(api.read(caller, elements, read).await?)
}

/// Estimates the memory of a body's tensors, in elements.
pub(super) fn estimate_elements(body: &[u8], header: Option<&str>) -> usize {
    let length = header
        .and_then(|header| header.parse().ok())
        .unwrap_or(body.len());
    let (json, raw) = body.split_at(length.min(body.len()));
    let mut commas = 0;
    let mut groups = 0;
    for byte in json {
        commas += usize::from(*byte == b',');
        groups += usize::from(matches!(byte, b'[' | b'{'));
    }
    let raw = if raw.is_empty() { 0 } else { raw.len() / min_element_bytes(json) };
    commas + 1 + GROUP_ELEMENTS * groups + json.len() / TEXT_BYTES + raw
}

/// The smallest element size that the tensors in this JSON can have.
fn min_element_bytes(json: &[u8]) -> usize {
    let has = |name: &str| json.windows(name.len()).any(|found| found == name.as_bytes());
    // With escapes, the name of a datatype can be written in other ways.
    if ["BOOL", "INT8", "\\"].into_iter().any(has) {
        1
    } else if ["INT16", "FP16", "BF16"].into_iter().any(has) {
        2
    } else {
        ELEMENT_BYTES
    }
}

/// A KServe V1 call: a model name, a colon and `predict` or `explain`.
pub(super) async fn call(
    State(api): State<InferenceApi>,
    Extension(caller): Extension<Caller>,
    Model { model: call, .. }: Model,
    (headers, extensions): (HeaderMap, Extensions),
    body: Body,
) -> Result<Response, InferenceHttpError> {
    let (model, method) = call.rsplit_once(':').unwrap_or((&call, ""));
    if !["predict", "explain"].contains(&method) {
        let reason = format!("`{method}` is not a model method; use `predict` or `explain`");
        return Err(InferenceHttpError(Status::not_found(reason)));
    }
    let body = receive(&api.context, &caller, &headers, body).await?;
    let elements = estimate_elements(&body, None);
    let model = model.to_owned();
    let read = move || json::predict_request(&model, &body);
    let request = api.read(&caller, elements, read).await?;
    match method {
        "explain" => Ok(reply(
            &api.explain(&caller, &Guard::pii_policy(&extensions), request)
                .await?,
        )),
        _ => {
            let response = api
                .infer(&caller, &Guard::pii_policy(&extensions), request)
                .await?;
            Ok(reply(&json::predict_response(&with_local_name(
                &caller, response,
            ))))
        }
    }
}

/// Builds a prediction response, compressed if it is large and the client accepts that. With `json_length`, binary tensor data follows
/// the JSON object.
fn predictions(request_headers: &HeaderMap, body: Vec<u8>, json_length: Option<usize>) -> Response {
    let content_type = match json_length {
        None => "application/json",
        Some(_) => "application/octet-stream",
    };
    let (encoding, body) = compress(text(request_headers, &ACCEPT_ENCODING), body);
    let mut response = with_length(content_type, body);
    let headers = response.headers_mut();
    if let Some(encoding) = encoding {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding));
    }
    if let Some(length) = json_length {
        headers.insert(JSON_LENGTH, length.into());
    }
    response
}

#[cfg(test)]
mod tests {
    use covey_runtime::memory::VALUE_BYTES;
    use covey_state::Value;

    use super::*;

    #[test]
    fn estimate_covers_tiny_rows_and_small_elements() {
        let estimate =
            |body: &[u8], header: Option<&str>| estimate_elements(body, header) * VALUE_BYTES as usize;
        let rows = 1_000;
        // The initial capacity of four values, plus a name.
        let row = 4 * size_of::<(String, Value)>() + 16;
        let json = format!(
            r#"{{"instances": [{}{{"a":1}}]}}"#,
            r#"{"a":1},"#.repeat(rows - 1)
        );
        assert!(estimate(json.as_bytes(), None) >= rows * row);
        let text = format!(r#"{{"instances": ["{}"]}}"#, "x".repeat(100_000));
        assert!(estimate(text.as_bytes(), None) >= 2 * 100_000);
        for datatype in ["UINT8", r"\u0049NT8"] {
            let json = format!(r#"{{"inputs": [{{"datatype": "{datatype}"}}]}}"#);
            let body = [json.as_bytes(), &[0; 10_000]].concat();
            let length = json.len().to_string();
            assert!(
                estimate(&body, Some(&length)) >= 10_000 * 2 * size_of::<Value>(),
                "{datatype}"
            );
        }
    }
}
