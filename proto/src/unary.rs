//! Runs unary RPCs on type-erased messages, so that tonic's request handling is compiled once instead of for every method.
//!
//! The build script makes the generated clients and servers call this module. Erasure costs a few allocations per call, so the hot
//! methods keep tonic's own code.

use std::any::Any;
use std::convert::Infallible;

use prost::Message;
use tonic::client::GrpcService;
use tonic::codec::{Codec, DecodeBuf, Decoder, EnabledCompressionEncodings, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body, BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{GrpcMethod, Request, Response, Status};
use tonic_prost::ProstCodec;

/// The names of an RPC.
pub(crate) struct Method {
    pub(crate) path: &'static str,
    pub(crate) service: &'static str,
    pub(crate) name: &'static str,
}

/// The settings of a generated server, each for requests and for responses.
pub(crate) struct Settings {
    pub(crate) compression: (EnabledCompressionEncodings, EnabledCompressionEncodings),
    pub(crate) bytes_max: (Option<usize>, Option<usize>),
}

/// A message of any type.
pub(crate) struct Erased(Box<dyn AnyMessage>);

impl Erased {
    /// Erases the type of `message`.
    pub(crate) fn new<M: Message + 'static>(message: M) -> Self {
        Self(Box::new(message))
    }

    fn into_message<M: 'static>(self) -> M {
        let message: Box<dyn Any> = self.0;
        *message.downcast().expect("the codec decodes this type")
    }
}

/// Encodes any message, and decodes messages of one type.
#[derive(Clone, Copy)]
pub(crate) struct ErasedCodec(fn(&mut DecodeBuf<'_>) -> Result<Option<Erased>, Status>);

impl ErasedCodec {
    /// A codec that decodes an `M`, and the function that restores the type of its messages.
    pub(crate) fn decoding<M: Message + Default + 'static>() -> (Self, fn(Erased) -> M) {
        let codec = Self(|buffer| {
            let message = ProstCodec::<(), M>::default().decoder().decode(buffer)?;
            Ok(message.map(Erased::new))
        });
        (codec, Erased::into_message)
    }
}

impl Codec for ErasedCodec {
    type Encode = Erased;
    type Decode = Erased;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for ErasedCodec {
    type Item = Erased;
    type Error = Status;

    fn encode(&mut self, message: Erased, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0.encode_into(buffer)
    }
}

impl Decoder for ErasedCodec {
    type Item = Erased;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Erased>, Status> {
        (self.0)(buffer)
    }
}

/// Sends a request and waits for its response.
pub(crate) async fn call<T>(
    client: &mut tonic::client::Grpc<T>,
    method: Method,
    mut request: Request<Erased>,
    codec: ErasedCodec,
) -> Result<Response<Erased>, Status>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
{
    client
        .ready()
        .await
        .map_err(|error| Status::unknown(format!("Service was not ready: {}", error.into())))?;
    let names = GrpcMethod::new(method.service, method.name);
    request.extensions_mut().insert(names);
    let path = PathAndQuery::from_static(method.path);
    client.unary(request, path, codec).await
}

/// Decodes a request, passes it to `service` and encodes the response.
pub(crate) fn serve<M, S, B>(mut service: S, request: http::Request<B>, settings: Settings) -> HttpFuture
where
    M: Message + Default + 'static,
    S: UnaryService<M> + Send + 'static,
    S::Response: Message + 'static,
    S::Future: Send + 'static,
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let (codec, into_message) = ErasedCodec::decoding::<M>();
    let handler = Handler(Box::new(move |request| {
        let response = service.call(request.map(into_message));
        Box::pin(async move { Ok(response.await?.map(Erased::new)) })
    }));
    serve_erased(handler, codec, request, settings)
}

type HttpFuture = BoxFuture<http::Response<tonic::body::Body>, Infallible>;
type HandlerFuture = BoxFuture<Response<Erased>, Status>;

fn serve_erased<B>(
    handler: Handler,
    codec: ErasedCodec,
    request: http::Request<B>,
    settings: Settings,
) -> HttpFuture
where
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let mut server = tonic::server::Grpc::new(codec)
        .apply_compression_config(settings.compression.0, settings.compression.1)
        .apply_max_message_size_config(settings.bytes_max.0, settings.bytes_max.1);
    Box::pin(async move { Ok(server.unary(handler, request).await) })
}

struct Handler(Box<dyn FnMut(Request<Erased>) -> HandlerFuture + Send>);

impl UnaryService<Erased> for Handler {
    type Response = Erased;
    type Future = HandlerFuture;

    fn call(&mut self, request: Request<Erased>) -> HandlerFuture {
        (self.0)(request)
    }
}

trait AnyMessage: Any + Send + Sync {
    fn encode_into(self: Box<Self>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;
}

impl<M: Message + 'static> AnyMessage for M {
    fn encode_into(self: Box<Self>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        ProstCodec::<M, ()>::default().encoder().encode(*self, buffer)
    }
}
