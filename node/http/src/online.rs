//! The routes of online reads. They bypass the generated gRPC service, whose response messages take several allocations per
//! feature, and send responses that are already encoded.

use std::future::ready;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::any;
use bytes::BufMut as _;
use covey_auth::PiiPolicy;
use covey_proto::online::{STREAM_PATH, UNARY_PATH};
use covey_proto::v1::GetOnlineFeaturesRequest;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use futures::future::BoxFuture;
use prost::Message as _;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, UnaryService};

use crate::admission::{Guard, serve_read_stream};
use crate::intake::MESSAGE_BYTES_MAX;

/// The initial size of the buffers of a unary request and of its response.
const BUFFER_BYTES: usize = 2 << 10;

/// Serves an authorized request, and returns the encoded `GetOnlineFeaturesReply`.
pub type ReadFeatures = for<'a> fn(
    &'a Context,
    &'a Caller,
    &'a PiiPolicy,
    GetOnlineFeaturesRequest,
) -> BoxFuture<'a, Result<Vec<u8>, Failure>>;

/// The routes of `GetOnlineFeatures` and `StreamOnlineFeatures`. They must be served behind admission control.
pub fn routes(context: Context, read: ReadFeatures) -> Router {
    let stream = move |request: Request| ready(serve_read_stream(request, read));
    Router::new()
        .route(UNARY_PATH, any(unary))
        .route(STREAM_PATH, any(stream))
        .with_state(Reader { context, read })
}

async fn unary(State(reader): State<Reader>, request: Request) -> Response {
    let mut grpc = Grpc::new(ReadCodec).max_decoding_message_size(MESSAGE_BYTES_MAX);
    grpc.unary(reader, request).await.map(Body::new)
}

/// The unary call.
#[derive(Clone)]
struct Reader {
    context: Context,
    read: ReadFeatures,
}

impl UnaryService<GetOnlineFeaturesRequest> for Reader {
    type Response = Vec<u8>;
    type Future = BoxFuture<'static, Result<tonic::Response<Vec<u8>>, Status>>;

    fn call(&mut self, request: tonic::Request<GetOnlineFeaturesRequest>) -> Self::Future {
        let Self { context, read } = self.clone();
        let (caller, pii_policy) = (Caller::of(&request), Guard::pii_policy(request.extensions()));
        let request = request.into_inner();
        Box::pin(async move {
            let reply = read(&context, &caller, &pii_policy, request).await;
            reply.map(tonic::Response::new).map_err(Status::from)
        })
    }
}

/// Decodes requests, and passes encoded responses through.
struct ReadCodec;

impl Codec for ReadCodec {
    type Encode = Vec<u8>;
    type Decode = GetOnlineFeaturesRequest;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for ReadCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, reply: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&reply);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES)
    }
}

impl Decoder for ReadCodec {
    type Item = GetOnlineFeaturesRequest;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Status> {
        let request = GetOnlineFeaturesRequest::decode(buffer);
        // The gRPC specification assigns this code to messages that cannot be parsed.
        request
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES)
    }
}
