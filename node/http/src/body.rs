//! HTTP request and response bodies.

use std::io::Write as _;

use axum::body::{Body, Bytes};
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use bytes::BytesMut;
use covey_runtime::caller::Caller;
use covey_runtime::context::{ComputePool, Context};
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Purpose};
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use futures::StreamExt as _;
use serde_json::{Value as Json, json};
use tonic::{Code, Status};

use crate::idle::body_failure;
use crate::inflate::Encoding;

/// The error metadata key for the retry delay in milliseconds.
const RETRY_AFTER_MS: &str = "retry-after-ms";

/// Responses below this size are not compressed: it would take longer than sending them.
const COMPRESSED_MIN: usize = 16 << 10;

const RECEIVING: Purpose = Purpose {
    what: "receiving this request",
    hint: "send it in smaller parts",
};

/// The value of a header as text; empty if there is none.
pub fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    let value = headers.get(name);
    value.and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Receives a body and decompresses it. The memory for it is reserved first.
pub async fn receive(
    context: &Context,
    caller: &Caller,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, Failure> {
    let resources = (&context.memory.requests, &context.compute);
    receive_within(resources, caller, headers, body).await
}

/// Like [`receive`], with memory from this budget, held by `caller`.
pub async fn receive_within(
    (budget, compute): (&Budget, &ComputePool),
    caller: &Caller,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, Failure> {
    let budget = budget.clone();
    let holder = caller.clone();
    let reserve = move |bytes: u64| holder.reserve(&budget, RECEIVING, bytes);
    let content_length: usize = text(headers, &CONTENT_LENGTH).parse().unwrap_or(0);
    check_length(content_length)?;
    reserve(content_length as u64)?;
    let mut buffer = BytesMut::with_capacity(content_length);
    let mut parts = body.into_data_stream();
    while let Some(part) = parts.next().await {
        let part = part.map_err(body_failure)?;
        check_length(buffer.len() + part.len())?;
        if buffer.len() + part.len() > content_length {
            reserve(2 * part.len() as u64)?;
        }
        buffer.extend_from_slice(&part);
    }
    let Some(encoding) = Encoding::from_name(text(headers, &CONTENT_ENCODING))? else {
        return Ok(buffer.freeze());
    };
    let inflate = move || encoding.inflate(&buffer, MESSAGE_BYTES_MAX, reserve);
    compute.run_now(inflate).await.map(Bytes::from)
}

fn check_length(length: usize) -> Result<(), Failure> {
    if length <= MESSAGE_BYTES_MAX {
        return Ok(());
    }
    let reason = format!("it has more than {MESSAGE_BYTES_MAX} bytes; send fewer rows at a time");
    Err(Failure::invalid("the request", reason))
}

/// A JSON response with status 200.
pub fn reply(json: &Json) -> Response {
    json_response(StatusCode::OK, json)
}

/// A JSON response with the given status.
pub fn json_response(code: StatusCode, json: &Json) -> Response {
    let mut response = with_length("application/json", json.to_string().into_bytes());
    *response.status_mut() = code;
    response
}

/// A response with an explicit `Content-Length`. The middleware wraps the body, so the server cannot infer it.
pub fn with_length(content_type: &'static str, body: Vec<u8>) -> Response {
    let length = body.len();
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CONTENT_LENGTH, length.into());
    response
}

/// Compresses the body with the first encoding that the client accepts, if that makes it smaller.
pub fn compress(accepted: &str, body: Vec<u8>) -> (Option<&'static str>, Vec<u8>) {
    if body.len() < COMPRESSED_MIN {
        return (None, body);
    }
    let names = accepted.split(',').map(|name| name.split(';').next());
    let mut names = names.filter_map(|name| Some(name?.trim()));
    let found = names.find_map(|name| match name {
        "gzip" => {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            let written = encoder.write_all(&body).and_then(|()| encoder.finish());
            Some(("gzip", written.ok()?))
        }
        "deflate" => {
            let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
            let written = encoder.write_all(&body).and_then(|()| encoder.finish());
            Some(("deflate", written.ok()?))
        }
        _ => None,
    });
    match found.filter(|(_, smaller)| smaller.len() < body.len()) {
        Some((name, smaller)) => (Some(name), smaller),
        None => (None, body),
    }
}

/// An error response in the protocol's format, with Triton's status codes.
pub fn error_response(status: &Status) -> Response {
    let code = match status.code() {
        Code::Ok => StatusCode::OK,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Code::Internal | Code::DataLoss | Code::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    };
    json_error(status, code, &json!({ "error": status.message() }))
}

/// An error response with this body and the standard HTTP error headers.
pub fn json_error(status: &Status, code: StatusCode, body: &Json) -> Response {
    let mut response = json_response(code, body);
    if status.code() == Code::Unauthenticated {
        // Browsers then prompt for credentials. The token is the password.
        let scheme = HeaderValue::from_static("Basic realm=\"covey\"");
        response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
    }
    // The admission middleware counts requests by these codes.
    response.extensions_mut().insert(status.code());
    let retry_after = status.metadata().get(RETRY_AFTER_MS);
    let retry_after = retry_after.and_then(|retry_after| retry_after.to_str().ok()?.parse::<u64>().ok());
    if let Some(millis) = retry_after {
        let seconds = millis.div_ceil(1_000);
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_response_is_compressed_per_accept_encoding() {
        let body = vec![b' '; COMPRESSED_MIN];
        for (accepted, encoding) in [
            ("", None),
            ("br", None),
            ("gzip, deflate, br", Some("gzip")),
            ("deflate;q=0.5", Some("deflate")),
        ] {
            assert_eq!(compress(accepted, body.clone()).0, encoding, "{accepted}");
        }
        assert_eq!(compress("gzip", vec![b' '; 100]).0, None);
    }

    #[test]
    fn errors_use_tritons_status_codes() {
        let busy = Failure::Busy {
            what: "a replica".to_owned(),
            retry_after: std::time::Duration::from_millis(1_200),
        };
        let response = error_response(&busy.into());
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[RETRY_AFTER], "2");
        let codes = [
            (Status::invalid_argument(""), 400),
            (Status::unauthenticated(""), 401),
            (Status::permission_denied(""), 403),
            (Status::not_found(""), 404),
            (Status::unimplemented(""), 501),
            (Status::internal(""), 500),
        ];
        for (status, code) in codes {
            assert_eq!(error_response(&status).status(), code);
        }
    }
}
