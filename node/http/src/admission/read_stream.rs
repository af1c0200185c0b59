//! Serves a stream of online reads. Each request is authenticated, authorized, rate limited and counted like a unary one.
//!
//! Requests that have already arrived start together on the stream's task, so they share consistency waits, and their
//! responses share a write.
//!
//! Invariants: every request that was started gets one response, in request order; its memory is reserved until the connection has
//! taken that response.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use covey_auth::ConnectionInfo;
use covey_proto::v1;
use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::error::Failure;
use covey_runtime::scheduler::{self, Arrival, Class};
use covey_runtime::trace::Protocol;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesOrdered};
use futures::{FutureExt as _, StreamExt as _};
use hyper::body::Frame;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use uuid::Uuid;

use super::call::{Call, Streams};
use super::outcomes::SUCCESS;
use super::scheduling::Subject;
use super::{AdmissionControl, ENCODING, Guard, connection_info, deadline_error, take_encoding};
use crate::intake::{self, HEADER_BYTES, StreamMessage};
use crate::online::ReadFeatures;

/// The maximum number of requests of a stream that are in flight. Flow control holds back the others.
const IN_FLIGHT_MAX: usize = 64;
/// No further response is added to a write of this size.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The fields of `StreamOnlineFeaturesReply`.
const REPLY_FIELD: u32 = 1;
const ERROR_FIELD: u32 = 2;

/// The admission control of an open stream, which the middleware passes to its route.
#[derive(Clone)]
pub(super) struct StreamAdmission {
    control: Arc<AdmissionControl>,
    /// The classification of each request.
    call: Call,
    /// The caller of the whole stream.
    caller: Caller,
}

impl StreamAdmission {
    /// The admission control for the requests of this call.
    pub(super) fn new(control: &Arc<AdmissionControl>, call: &Call, caller: &Caller) -> Self {
        Self {
            control: Arc::clone(control),
            call: Call {
                streams: Streams::default(),
                ..call.clone()
            },
            caller: caller.clone(),
        }
    }
}

/// Responds to the opening of a stream. The response body serves the requests.
pub(crate) fn serve(request: Request, read: ReadFeatures) -> Response {
    match Responses::new(request, read) {
        Ok(responses) => {
            let mut response = Response::new(Body::new(responses));
            let grpc = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(CONTENT_TYPE, grpc);
            response
        }
        Err(failure) => Status::from(failure).into_http::<Body>(),
    }
}

/// What the requests of a stream share.
struct Session {
    admission: StreamAdmission,
    headers: HeaderMap,
    connection: ConnectionInfo,
    read: ReadFeatures,
}

/// A request's encoded response or error, and its caller, which holds its memory.
type Completed = (Result<Vec<u8>, Status>, Caller);

impl Session {
    /// Starts a request, and moves it to its own task if it has to wait. The response body is not polled while the client is not
    /// reading, so a request left there would keep its turn for a CPU, block other callers and miss its deadline.
    async fn start(self: Arc<Self>, message: StreamMessage) -> Completed {
        let mut request: BoxFuture<'static, Completed> = Box::pin(self.run(message));
        if let Poll::Ready(completed) = poll_fn(|context| Poll::Ready(request.as_mut().poll(context))).await {
            return completed;
        }
        // Dropping the handle cancels the request.
        let (task, handle) = request.remote_handle();
        tokio::spawn(task);
        handle.await
    }

    /// Runs one request until its deadline, and counts it.
    async fn run(self: Arc<Self>, message: StreamMessage) -> Completed {
        let started = Instant::now();
        let StreamAdmission {
            control,
            call,
            caller: stream,
        } = &self.admission;
        let deadline = stream.deadline.min(started + DEADLINE_DEFAULT);
        let mut caller = Caller::new(message.request_id.as_u128(), Arc::clone(&stream.by), deadline);
        let mut digits = Uuid::encode_buffer();
        let id = &*message.request_id.simple().encode_lower(&mut digits);
        let traced = (call.method.as_str(), Protocol::Grpc);
        let (hop, trace) = control.tracer.start_request(traced, id, &self.headers).unzip();
        caller.trace = trace;
        caller.set_class(Class::Read);
        let mut guard = None;
        let result = timeout_at(deadline, self.admit_and_read(&mut caller, &mut guard, message)).await;
        let result = result.unwrap_or_else(|_| Err(deadline_error(&call.method)));
        let mut result = result.map_err(Status::from);
        if let (Err(status), Some(guard)) = (&mut result, guard) {
            guard.error_filter().apply_to_status(status);
        }
        if let Err(status) = &result {
            // The stream's credentials may have become invalid since it was opened.
            let sender = if caller.sender().is_some() { &caller } else { stream };
            super::audit::rejected(&control.authorizer, call.label(), sender, None, status.code());
        }
        let error_code = result.as_ref().err().map(|status| format!("{:?}", status.code()));
        let code = error_code.as_deref().unwrap_or(SUCCESS);
        let seconds = started.elapsed().as_secs_f64();
        control
            .outcomes
            .count(&control.context.metrics, call, code, seconds);
        if let Some(hop) = hop {
            let status = result.as_ref().err().cloned().unwrap_or_else(|| Status::ok(""));
            hop.end(code, &status.into_http::<Body>());
        }
        (result, caller)
    }

    /// Leaves the guard of an authenticated request in `admitted`.
    async fn admit_and_read(
        &self,
        caller: &mut Caller,
        admitted: &mut Option<Guard>,
        message: StreamMessage,
    ) -> Result<Vec<u8>, Failure> {
        let StreamAdmission { control, call, .. } = &self.admission;
        let slot = control.acquire_slot(call)?;
        control.context.groups.check_serving().await?;
        let credentials = (&self.headers, self.connection.clone());
        let guard = Guard::for_stream_request(&control.authorizer, call, credentials, caller)?;
        let guard: &Guard = admitted.insert(guard);
        let slot = control.apply_rate_limit(slot, call, Some(guard))?;
        // As with unary requests, an overdraft delays the caller's next request.
        let meter = slot.meter();
        if let Some(meter) = &meter {
            meter.count(message.wire_bytes());
        }
        if let Some(charge) = guard.charge() {
            charge.count(message.wire_bytes());
        }
        let encoded = message.open(guard, caller)?;
        let object = Subject::of_message(call.rule, &encoded).object;
        let arrival = Arrival {
            class: Class::Read,
            object: object.as_ref(),
            writes: false,
            at: Instant::now(),
            bytes: encoded.len(),
            may_fall_back: false,
        };
        let turn = scheduler::admit(&control.context, caller, arrival).await?;
        let read = pin!(async {
            let request = v1::GetOnlineFeaturesRequest::decode(encoded);
            let request = request.map_err(|error| Failure::invalid("the request", error.to_string()))?;
            guard.consume_token().await?;
            let pii_policy = guard.own_pii_policy();
            (self.read)(&control.context, caller, &pii_policy, request).await
        });
        let reply = turn.run(read).await?;
        if let Some(meter) = &meter {
            meter.count(HEADER_BYTES + reply.len());
        }
        if let Some(charge) = guard.charge() {
            charge.count(HEADER_BYTES + reply.len());
        }
        Ok(reply)
    }
}

/// The response body of a stream.
struct Responses {
    session: Arc<Session>,
    /// `None` once no further request is accepted.
    requests: Option<BoxStream<'static, Result<StreamMessage, Failure>>>,
    /// Completes when the node stops or the stream's deadline passes.
    interrupted: BoxFuture<'static, Failure>,
    in_flight: FuturesOrdered<BoxFuture<'static, Completed>>,
    /// The callers of the responses in the last write.
    written: Vec<Caller>,
    /// The status that follows the last response.
    end: Option<Status>,
}

impl Responses {
    fn new(request: Request, read: ReadFeatures) -> Result<Self, Failure> {
        let (mut head, body) = request.into_parts();
        let unadmitted = || Failure::internal("opening a stream", "the route has no admission control");
        let admission = head
            .extensions
            .remove::<StreamAdmission>()
            .ok_or_else(unadmitted)?;
        let encoding = take_encoding(&mut head.headers);
        if let Some(other) = head.headers.get(ENCODING).filter(|name| *name != "identity") {
            let reason = format!("{other:?} is not supported; use gzip, deflate or none");
            return Err(Failure::invalid(ENCODING, reason));
        }
        let StreamAdmission {
            control,
            call,
            caller,
        } = &admission;
        let framing = (call.method.as_str(), encoding);
        let requests = intake::messages(&control.context.memory.requests, caller, framing, body);
        let requests = requests.ok_or_else(unadmitted)?;
        let stopping = head.extensions.remove::<CancellationToken>().unwrap_or_default();
        let deadline = caller.deadline;
        let method = call.method.clone();
        let node = control.context.groups.node();
        let interrupted = async move {
            match timeout_at(deadline, stopping.cancelled_owned()).await {
                Ok(()) => Failure::unavailable(format!("{node}, which is stopping,")),
                Err(_) => deadline_error(&method),
            }
        };
        Ok(Self {
            session: Arc::new(Session {
                admission,
                connection: connection_info(&head.extensions),
                headers: head.headers,
                read,
            }),
            requests: Some(requests),
            interrupted: Box::pin(interrupted),
            in_flight: FuturesOrdered::new(),
            written: Vec::new(),
            end: None,
        })
    }

    /// Queues the requests that have arrived, up to the limit.
    fn accept(&mut self, context: &mut Context<'_>) {
        let Some(requests) = &mut self.requests else {
            return;
        };
        let end = match self.interrupted.as_mut().poll(context) {
            Poll::Ready(failure) => Status::from(failure),
            Poll::Pending => loop {
                if self.in_flight.len() >= IN_FLIGHT_MAX {
                    return;
                }
                match requests.poll_next_unpin(context) {
                    Poll::Pending => return,
                    Poll::Ready(Some(Ok(message))) => {
                        let request = Arc::clone(&self.session).start(message);
                        self.in_flight.push_back(Box::pin(request));
                    }
                    Poll::Ready(Some(Err(failure))) => break Status::from(failure),
                    Poll::Ready(None) => break Status::ok(""),
                }
            },
        };
        self.requests = None;
        self.end = Some(end);
    }
}

impl HttpBody for Responses {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = &mut *self;
        this.written.clear();
        this.accept(context);
        let mut write = Vec::new();
        while write.len() < WRITE_BYTES_MAX
            && let Poll::Ready(Some((result, caller))) = this.in_flight.poll_next_unpin(context)
        {
            append_response(&mut write, result);
            this.written.push(caller);
        }
        if !write.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(write.into()))));
        }
        if this.requests.is_some() || !this.in_flight.is_empty() {
            return Poll::Pending;
        }
        Poll::Ready(this.end.take().map(|status| {
            let mut trailers = HeaderMap::new();
            // This cannot fail, because the message and the details are escaped.
            let _ = status.add_header(&mut trailers);
            Ok(Frame::trailers(trailers))
        }))
    }
}

/// Appends a `StreamOnlineFeaturesReply` with its gRPC header.
fn append_response(write: &mut Vec<u8>, result: Result<Vec<u8>, Status>) {
    let (field, content) = match result {
        Ok(reply) => (REPLY_FIELD, reply),
        Err(status) => (ERROR_FIELD, v1::RequestError::from(&status).encode_to_vec()),
    };
    let length = key_len(field) + encoded_len_varint(content.len() as u64) + content.len();
    write.reserve(HEADER_BYTES + length);
    write.push(0);
    write.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    encode_key(field, WireType::LengthDelimited, write);
    encode_varint(content.len() as u64, write);
    write.extend_from_slice(&content);
}
