//! The handlers of online reads. They bypass the generated gRPC service, whose response messages take several allocations per
//! feature, and send responses that are already encoded.

use std::convert::Infallible;
use std::future::ready;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use axum::routing::any;
use bytes::Buf as _;
use covey_auth::PiiPolicy;
use covey_proto::online::STREAM_PATH;
use covey_proto::v1::GetOnlineFeaturesRequest;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::admission::{ENCODING, Guard, serve_read_stream};
use crate::intake::{HEADER_BYTES, MESSAGE_BYTES_MAX};

/// Serves an authorized request, and returns the encoded `GetOnlineFeaturesReply`.
pub type ReadFeatures = for<'a> fn(
    &'a Context,
    &'a Caller,
    &'a PiiPolicy,
    GetOnlineFeaturesRequest,
) -> BoxFuture<'a, Result<Vec<u8>, Failure>>;

/// The route of `StreamOnlineFeatures`. It must be served behind admission control.
pub(crate) fn stream_route(read: ReadFeatures) -> Router {
    let stream = move |request: Request| ready(serve_read_stream(request, read));
    Router::new().route(STREAM_PATH, any(stream))
}

/// Serves an admitted `GetOnlineFeatures`. Each part of its body is one message, as [`crate::intake`] passes them on.
pub(crate) async fn unary(
    read: ReadFeatures,
    context: &Context,
    caller: &Caller,
    guard: Option<&Guard>,
    request: Request,
) -> Result<Response, Status> {
    check_encoding(request.headers())?;
    let mut parts = request.into_body().into_data_stream();
    let mut first = None;
    while let Some(part) = parts.next().await {
        let message = decode(part.map_err(|error| Status::from_error(error.into_inner()))?)?;
        // Like the generated services, this ignores further messages.
        first = first.or(Some(message));
    }
    let message = first.ok_or_else(|| Status::internal("the request has no message"))?;
    let pii_policy = guard.map_or_else(PiiPolicy::unrestricted, Guard::own_pii_policy);
    respond(&read(context, caller, &pii_policy, message).await?)
}

/// Rejects a compression that admission control has not removed.
fn check_encoding(headers: &HeaderMap) -> Result<(), Status> {
    let Some(name) = headers.get(ENCODING).filter(|name| *name != "identity") else {
        return Ok(());
    };
    let mut status = Status::unimplemented(format!("the compression {name:?} is not supported"));
    let accepted = MetadataValue::from_static("gzip,deflate,identity");
    status.metadata_mut().insert("grpc-accept-encoding", accepted);
    Err(status)
}

/// Decodes a message with its gRPC header. Errors have the same codes as those of the generated services.
fn decode(mut frame: Bytes) -> Result<GetOnlineFeaturesRequest, Status> {
    if frame.len() < HEADER_BYTES || frame.get_u8() != 0 {
        return Err(Status::internal(
            "the message has an invalid header, or is compressed without `grpc-encoding`",
        ));
    }
    let length = frame.get_u32() as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(Status::out_of_range(format!(
            "the message is too large: it has {length} bytes, the limit is {MESSAGE_BYTES_MAX}"
        )));
    }
    if length != frame.len() {
        return Err(Status::internal("the message is incomplete"));
    }
    GetOnlineFeaturesRequest::decode(frame).map_err(|error| Status::internal(error.to_string()))
}

/// A successful gRPC response with this encoded message.
fn respond(reply: &[u8]) -> Result<Response, Status> {
    let length =
        u32::try_from(reply.len()).map_err(|_| Status::resource_exhausted("the response exceeds 4 GiB"))?;
    let message = Bytes::from([[0_u8].as_slice(), length.to_be_bytes().as_slice(), reply].concat());
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(message), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::new(StreamBody::new(stream::iter(frames))));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn only_a_whole_uncompressed_message_is_decoded() {
        let service = |frame: &[u8]| {
            decode(Bytes::copy_from_slice(frame))
                .map(|it| it.service)
                .map_err(|it| it.code())
        };
        assert_eq!(service(&[0, 0, 0, 0, 3, 10, 1, b's']), Ok("s".to_owned()));
        assert_eq!(service(&[0, 0, 0, 0, 4, 10, 1, b's']), Err(Code::Internal));
        assert_eq!(service(&[1, 0, 0, 0, 3, 10, 1, b's']), Err(Code::Internal));
        assert_eq!(service(&[0, 0, 0, 0, 2, 10, 1]), Err(Code::Internal));
        assert_eq!(service(&[0, 0]), Err(Code::Internal));
        assert_eq!(service(&[0, 4, 0, 0, 1]), Err(Code::OutOfRange));
    }
}
