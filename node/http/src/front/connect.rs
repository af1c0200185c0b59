//! Calls without gRPC: the Connect protocol, with one message in JSON or protobuf as the body of a plain HTTP request.
//!
//! Behind the first checks a request gets the form of gRPC, and its answer loses it again on the way out. Invariant: what lies between
//! the two is the same for both protocols, so no check can be passed by the one that stops the other.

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

use crate::body::{compressed, receive_within, refused, text, with_length};

/// The beginning of the content types of gRPC.
const GRPC: &str = "application/grpc";
/// The header of a gRPC message: whether it is compressed, and its length.
const FRAME_BYTES: usize = 5;
/// The compressions that an answer over gRPC may have. None is asked for, because the answer is read here.
const GRPC_ACCEPTED: HeaderName = HeaderName::from_static("grpc-accept-encoding");
/// What the node reads, for those who send something else.
const ACCEPT_POST: HeaderName = HeaderName::from_static("accept-post");
/// Messages from this size on are converted in the compute pool.
const LARGE_BYTES: usize = 64 << 10;

const READING: Purpose = Purpose {
    what: "reading this request",
    hint: "send it in smaller parts",
};
const ANSWERING: Purpose = Purpose {
    what: "the answer as JSON",
    hint: "ask for less at a time",
};

/// The memory and the threads for converting messages.
pub(super) type Room<'r> = (&'r Budget, &'r ComputePool);

/// How the messages of a call without gRPC are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Form {
    codec: Codec,
    method: json::Method,
    /// The compressions that the client understands.
    accepted: String,
}

/// A request that is neither gRPC nor a call of this protocol.
#[derive(Debug)]
pub(super) struct Misfit {
    code: StatusCode,
    status: Status,
}

impl Misfit {
    fn new(code: StatusCode, status: Status) -> Self {
        Self { code, status }
    }

    pub(super) fn response(self) -> Response {
        let mut response = refused(&self.status, self.code, &connect::error(&self.status));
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

impl Form {
    /// The form of a request for this method; `None` if it is gRPC. `is_known` says whether the node has the method at all.
    pub(super) fn of(method: &str, is_known: bool, request: &Request) -> Result<Option<Self>, Misfit> {
        let headers = request.headers();
        let content_type = text(headers, &CONTENT_TYPE);
        if content_type.starts_with(GRPC) {
            return Ok(None);
        }
        let wrong = |code, status| Err(Misfit::new(code, status));
        if !is_known {
            let status = Status::unimplemented(format!(
                "there is nothing at `/{method}`; `/openapi.json` lists the calls"
            ));
            return wrong(StatusCode::NOT_FOUND, status);
        }
        let single = json::Method::named(method).filter(json::Method::is_single);
        let Some(described) = single else {
            let status = Status::unimplemented(format!(
                "`{method}` is answered over gRPC only: use grpcurl, the command line or a client of Covey"
            ));
            return wrong(StatusCode::NOT_IMPLEMENTED, status);
        };
        if request.method() != Method::POST {
            let status =
                Status::unimplemented(format!("`{method}` takes a POST, not a {}", request.method()));
            return wrong(StatusCode::METHOD_NOT_ALLOWED, status);
        }
        let Some(codec) = Codec::named(content_type) else {
            let status = Status::invalid_argument(format!(
                "the content type `{content_type}` is not read; send JSON with `Content-Type: application/json`"
            ));
            return wrong(StatusCode::UNSUPPORTED_MEDIA_TYPE, status);
        };
        check_headers(headers).map_err(|failure| Misfit::new(StatusCode::BAD_REQUEST, failure.into()))?;
        Ok(Some(Self {
            codec,
            method: described,
            accepted: text(headers, &ACCEPT_ENCODING).to_owned(),
        }))
    }

    /// The same request as it would have come over gRPC.
    pub(super) async fn to_grpc(
        &self,
        room: Room<'_>,
        caller: &Caller,
        request: Request,
    ) -> Result<Request, Failure> {
        let (mut head, body) = request.into_parts();
        // What is reserved for the text is free again when the message stands, which the next stage pays for.
        let reading = caller.attempt();
        let body = receive_within(room, &reading, &head.headers, body).await?;
        let message = match self.codec {
            Codec::Proto => body,
            Codec::Json => {
                let (method, budget) = (self.method.clone(), room.0.clone());
                let length = body.len();
                let read = move || {
                    let pay = |bytes| Ok(reading.take(&budget, READING, bytes)?);
                    method.request(&body, pay).map(Bytes::from)
                };
                converted(room.1, length, read).await?
            }
        };
        for name in [CONTENT_LENGTH, CONTENT_ENCODING, TRANSFER_ENCODING, GRPC_ACCEPTED] {
            head.headers.remove(name);
        }
        head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        let mut frame = BytesMut::with_capacity(FRAME_BYTES);
        frame.put_u8(0);
        frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
        let parts = [frame.freeze(), message].map(Ok::<_, std::convert::Infallible>);
        Ok(Request::from_parts(head, Body::from_stream(stream::iter(parts))))
    }

    /// The answer of a service as the client wants it.
    pub(super) async fn of_grpc(&self, room: Room<'_>, caller: &Caller, response: Response) -> Response {
        let (head, body) = response.into_parts();
        let written = match message(&head.headers, body).await {
            Ok(message) => self.written(room, caller, message).await,
            Err(status) => return refusal(&status),
        };
        let (encoding, body) = match written {
            Ok(written) => written,
            Err(failure) => return refusal(&failure.into()),
        };
        let mut response = with_length(self.codec.content_type(), body);
        if let Some(encoding) = encoding {
            let encoding = HeaderValue::from_static(encoding);
            response.headers_mut().insert(CONTENT_ENCODING, encoding);
        }
        pass_on(head.headers, &mut response);
        response
    }

    /// The message as the client reads it, with its compression.
    async fn written(
        &self,
        (budget, compute): Room<'_>,
        caller: &Caller,
        message: Bytes,
    ) -> Result<(Option<&'static str>, Vec<u8>), Failure> {
        let (form, length) = (self.clone(), message.len());
        let (budget, caller) = (budget.clone(), caller.clone());
        let write = move || {
            let pay = |bytes| Ok(caller.take(&budget, ANSWERING, bytes)?);
            let body = match form.codec {
                Codec::Proto => message.into(),
                Codec::Json => form.method.answer(&message, pay)?,
            };
            if !form.accepted.is_empty() {
                // The compressed answer is no longer, and stands beside this one for a moment.
                pay(body.len() as u64).map_err(json::Error::Refused)?;
            }
            Ok(compressed(&form.accepted, body))
        };
        converted(compute, length, write).await
    }
}

fn check_headers(headers: &HeaderMap) -> Result<(), Failure> {
    let version = headers.get(VERSION_HEADER).filter(|version| *version != VERSION);
    if let Some(version) = version {
        let reason = format!("{version:?} is not known; there is version \"{VERSION}\"");
        return Err(Failure::invalid(VERSION_HEADER, reason));
    }
    let timeout = headers.get(TIMEOUT_HEADER);
    let is_read = |timeout: &HeaderValue| timeout.to_str().ok().and_then(connect::timeout).is_some();
    match timeout.filter(|timeout| !is_read(timeout)) {
        None => Ok(()),
        Some(timeout) => {
            let reason = format!("{timeout:?} is no number of milliseconds with up to ten digits");
            Err(Failure::invalid(TIMEOUT_HEADER, reason))
        }
    }
}

/// Converts a message where it holds nobody up.
async fn converted<T: Send + 'static>(
    compute: &ComputePool,
    length: usize,
    convert: impl FnOnce() -> Result<T, json::Error> + Send + 'static,
) -> Result<T, Failure> {
    let converted = match length < LARGE_BYTES {
        true => convert(),
        false => compute.run_now(convert).await,
    };
    converted.map_err(|error| match error {
        json::Error::Invalid(fault) => fault.into(),
        json::Error::Refused(reason) => match reason.downcast::<Failure>() {
            Ok(failure) => *failure,
            Err(other) => Failure::internal("converting a message", other),
        },
        json::Error::Unreadable(_) => Failure::internal("writing the answer", error),
    })
}

/// The message in the answer of a service, or its refusal.
async fn message(headers: &HeaderMap, body: Body) -> Result<Bytes, Status> {
    check(headers)?;
    let broken = |error: axum::Error| Status::from(Failure::internal("reading the answer", error));
    let body = body.collect().await.map_err(broken)?;
    body.trailers().map_or(Ok(()), check)?;
    let mut frame = body.to_bytes();
    if frame.len() < FRAME_BYTES || frame[0] != 0 {
        return Err(Status::internal("the service has answered without a message"));
    }
    Ok(frame.split_off(FRAME_BYTES))
}

/// Whether the service says that all is well, or nothing yet.
fn check(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// A refusal as the protocol has it.
pub(super) fn refusal(status: &Status) -> Response {
    let (_, code) = connect::told_as(status.code());
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = refused(status, code, &connect::error(status));
    if status.code() == Code::Unauthenticated {
        // The node's page makes these calls, and asks for a token itself: the browser should not ask for a password before that.
        let scheme = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
    }
    pass_on(status.metadata().clone().into_headers(), &mut response);
    response
}

/// Adds the metadata of an answer, without what only gRPC and its body need.
fn pass_on(metadata: HeaderMap, response: &mut Response) {
    let headers = response.headers_mut();
    let is_of_body = |name: &HeaderName| [CONTENT_TYPE, CONTENT_LENGTH].contains(name);
    for (name, value) in &metadata {
        if !name.as_str().starts_with("grpc-") && !is_of_body(name) {
            headers.append(name, value.clone());
        }
    }
}
