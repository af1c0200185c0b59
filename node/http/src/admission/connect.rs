//! The Connect protocol: unary calls with a JSON or protobuf message in a plain HTTP body.
//!
//! After the initial checks, the request is converted to gRPC, and its response is converted back. Invariant: both protocols
//! share all code in between, so neither can bypass a check.

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header::{
    ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING,
    WWW_AUTHENTICATE,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::Response;
use bytes::{BufMut as _, BytesMut};
use covey_proto::connect::{self, Codec, TIMEOUT_HEADER, VERSION, VERSION_HEADER};
use covey_proto::json;
use covey_runtime::caller::Caller;
use covey_runtime::context::ComputePool;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Purpose};
use futures::stream;
use http_body_util::BodyExt as _;
use tonic::{Code, Status};

use crate::body::{compress, json_error, receive_within, text, with_length};

/// The prefix of gRPC content types.
const GRPC: &str = "application/grpc";
/// The header of a gRPC message: whether it is compressed, and its length.
const FRAME_BYTES: usize = 5;
/// The header that requests gRPC response compression. It is removed, because the response is decoded here.
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
/// Lists the supported content types in a 415 response.
const ACCEPT_POST: HeaderName = HeaderName::from_static("accept-post");
/// Messages of at least this size are converted in the compute pool.
const LARGE_BYTES: usize = 64 << 10;

const READING: Purpose = Purpose {
    what: "reading this request",
    hint: "send it in smaller parts",
};
const RESPONDING: Purpose = Purpose {
    what: "encoding this response as JSON",
    hint: "request less data at a time",
};

/// The memory and the threads for converting messages.
pub(super) type Resources<'r> = (&'r Budget, &'r ComputePool);

/// The message encoding of a Connect call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConnectFormat {
    codec: Codec,
    method: json::Method,
    /// The client's `Accept-Encoding` header.
    accept_encoding: String,
}

/// The error for a request that is neither gRPC nor a valid Connect call.
#[derive(Debug)]
pub(super) struct ProtocolError {
    code: StatusCode,
    status: Status,
}

impl ProtocolError {
    fn new(code: StatusCode, status: Status) -> Self {
        Self { code, status }
    }

    pub(super) fn response(self) -> Response {
        let mut response = json_error(&self.status, self.code, &connect::error_body(&self.status));
        let (name, value) = match self.code {
            StatusCode::METHOD_NOT_ALLOWED => (ALLOW, "POST"),
            StatusCode::UNSUPPORTED_MEDIA_TYPE => (ACCEPT_POST, "application/json, application/proto"),
            _ => return response,
        };
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
        response
    }
}

impl ConnectFormat {
    /// Detects a request's format, or returns `None` for gRPC. `is_known` is whether the method exists.
    pub(super) fn detect(
        method: &str,
        is_known: bool,
        request: &Request,
    ) -> Result<Option<Self>, ProtocolError> {
        let headers = request.headers();
        let content_type = text(headers, &CONTENT_TYPE);
        if content_type.starts_with(GRPC) {
            return Ok(None);
        }
        let reject = |code, status| Err(ProtocolError::new(code, status));
        if !is_known {
            let status = Status::unimplemented(format!(
                "no endpoint at `/{method}`; `/openapi.json` lists the calls"
            ));
            return reject(StatusCode::NOT_FOUND, status);
        }
        let unary = json::Method::from_name(method).filter(json::Method::is_unary);
        let Some(descriptor) = unary else {
            let status = Status::unimplemented(format!(
                "`{method}` is available over gRPC only: use grpcurl, the CLI or a Covey client"
            ));
            return reject(StatusCode::NOT_IMPLEMENTED, status);
        };
        if request.method() != Method::POST {
            let status = Status::unimplemented(format!("`{method}` requires POST, not {}", request.method()));
            return reject(StatusCode::METHOD_NOT_ALLOWED, status);
        }
        let Some(codec) = Codec::from_content_type(content_type) else {
            let status = Status::invalid_argument(format!(
                "the content type `{content_type}` is not supported; send JSON with `Content-Type: application/json`"
            ));
            return reject(StatusCode::UNSUPPORTED_MEDIA_TYPE, status);
        };
        check_headers(headers)
            .map_err(|failure| ProtocolError::new(StatusCode::BAD_REQUEST, failure.into()))?;
        Ok(Some(Self {
            codec,
            method: descriptor,
            accept_encoding: text(headers, &ACCEPT_ENCODING).to_owned(),
        }))
    }

    /// Converts the request to gRPC.
    pub(super) async fn to_grpc(
        &self,
        resources: Resources<'_>,
        caller: &Caller,
        request: Request,
    ) -> Result<Request, Failure> {
        let (mut head, body) = request.into_parts();
        // The body's memory is released after conversion. The next stage reserves memory for the message.
        let reading = caller.attempt();
        let body = receive_within(resources, &reading, &head.headers, body).await?;
        let message = match self.codec {
            Codec::Proto => body,
            Codec::Json => {
                let method = self.method.clone();
                let budget = resources.0.clone();
                let length = body.len();
                let read = move || {
                    let reserve = |bytes| Ok(reading.reserve(&budget, READING, bytes)?);
                    method.request_from_json(&body, reserve).map(Bytes::from)
                };
                run_conversion(resources.1, length, read).await?
            }
        };
        for name in [
            CONTENT_LENGTH,
            CONTENT_ENCODING,
            TRANSFER_ENCODING,
            GRPC_ACCEPT_ENCODING,
        ] {
            head.headers.remove(name);
        }
        head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        let mut frame = BytesMut::with_capacity(FRAME_BYTES);
        frame.put_u8(0);
        frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
        let parts = [frame.freeze(), message].map(Ok::<_, std::convert::Infallible>);
        Ok(Request::from_parts(head, Body::from_stream(stream::iter(parts))))
    }

    /// Converts a gRPC response to the client's format.
    pub(super) async fn convert_response(
        &self,
        resources: Resources<'_>,
        caller: &Caller,
        response: Response,
    ) -> Response {
        let (head, body) = response.into_parts();
        let encoded = match read_message(&head.headers, body).await {
            Ok(message) => self.encode(resources, caller, message).await,
            Err(status) => return error_response(&status),
        };
        let (encoding, body) = match encoded {
            Ok(encoded) => encoded,
            Err(failure) => return error_response(&failure.into()),
        };
        let mut response = with_length(self.codec.content_type(), body);
        if let Some(encoding) = encoding {
            let encoding = HeaderValue::from_static(encoding);
            response.headers_mut().insert(CONTENT_ENCODING, encoding);
        }
        copy_metadata(head.headers, &mut response);
        response
    }

    /// Encodes and compresses a response message.
    async fn encode(
        &self,
        (budget, compute): Resources<'_>,
        caller: &Caller,
        message: Bytes,
    ) -> Result<(Option<&'static str>, Vec<u8>), Failure> {
        let this = self.clone();
        let length = message.len();
        let budget = budget.clone();
        let caller = caller.clone();
        let write = move || {
            let reserve = |bytes| Ok(caller.reserve(&budget, RESPONDING, bytes)?);
            let body = match this.codec {
                Codec::Proto => message.into(),
                Codec::Json => this.method.response_to_json(&message, reserve)?,
            };
            if !this.accept_encoding.is_empty() {
                // The compressed copy is no larger, and briefly coexists with the original.
                reserve(body.len() as u64).map_err(json::Error::OutOfMemory)?;
            }
            Ok(compress(&this.accept_encoding, body))
        };
        run_conversion(compute, length, write).await
    }
}

fn check_headers(headers: &HeaderMap) -> Result<(), Failure> {
    let version = headers.get(VERSION_HEADER).filter(|version| *version != VERSION);
    if let Some(version) = version {
        let reason = format!("{version:?} is not supported; use version \"{VERSION}\"");
        return Err(Failure::invalid(VERSION_HEADER, reason));
    }
    let timeout = headers.get(TIMEOUT_HEADER);
    let is_valid = |timeout: &HeaderValue| timeout.to_str().ok().and_then(connect::parse_timeout).is_some();
    match timeout.filter(|timeout| !is_valid(timeout)) {
        None => Ok(()),
        Some(timeout) => {
            let reason = format!("{timeout:?} is not a number of milliseconds with up to ten digits");
            Err(Failure::invalid(TIMEOUT_HEADER, reason))
        }
    }
}

/// Runs a conversion inline, or in the compute pool for large messages.
async fn run_conversion<T: Send + 'static>(
    compute: &ComputePool,
    length: usize,
    convert: impl FnOnce() -> Result<T, json::Error> + Send + 'static,
) -> Result<T, Failure> {
    let converted = if length < LARGE_BYTES { convert() } else { compute.run_now(convert).await };
    converted.map_err(|error| match error {
        json::Error::Invalid(invalid) => invalid.into(),
        json::Error::OutOfMemory(reason) => match reason.downcast::<Failure>() {
            Ok(failure) => *failure,
            Err(other) => Failure::internal("converting a message", other),
        },
        json::Error::Malformed(_) => Failure::internal("writing the response", error),
    })
}

/// Extracts the message or error status from a gRPC response.
async fn read_message(headers: &HeaderMap, body: Body) -> Result<Bytes, Status> {
    check_status(headers)?;
    let read_error = |error: axum::Error| Status::from(Failure::internal("reading the response", error));
    let body = body.collect().await.map_err(read_error)?;
    body.trailers().map_or(Ok(()), check_status)?;
    let mut frame = body.to_bytes();
    if frame.len() < FRAME_BYTES || frame[0] != 0 {
        return Err(Status::internal("the service returned no message"));
    }
    Ok(frame.split_off(FRAME_BYTES))
}

/// Fails if the headers contain a gRPC error status.
fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// A Connect error response.
pub(super) fn error_response(status: &Status) -> Response {
    let (_, code) = connect::name_and_http_status(status.code());
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = json_error(status, code, &connect::error_body(status));
    if status.code() == Code::Unauthenticated {
        // The web UI makes these calls and prompts for a token itself, so suppress the browser's password dialog.
        let scheme = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
    }
    copy_metadata(status.metadata().clone().into_headers(), &mut response);
    response
}

/// Copies response metadata, except gRPC and body headers.
fn copy_metadata(metadata: HeaderMap, response: &mut Response) {
    let headers = response.headers_mut();
    let is_body_header = |name: &HeaderName| [CONTENT_TYPE, CONTENT_LENGTH].contains(name);
    for (name, value) in &metadata {
        if !name.as_str().starts_with("grpc-") && !is_body_header(name) {
            headers.append(name, value.clone());
        }
    }
}
