//! Runs an admitted request as its class requires: in its turn, on the threads of bulk work, or at once.

use std::pin::pin;
use std::sync::Arc;

use axum::RequestExt as _;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{RawPathParams, Request};
use axum::response::Response;
use covey_proto::access;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_runtime::scheduler::{self, Arrival, Class};
use covey_state::access::{Action, Object};
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use tokio::time::Instant;

use super::call::Call;
use super::class::FORWARDED_PREDICTION;
use super::slot::RequestSlot;
use super::{Guard, Handler};
use crate::intake::HEADER_BYTES;

/// A larger write is bulk work.
const SMALL_WRITE_BYTES_MAX: usize = 32 << 10;
/// How much of a read's body is received before its turn. The rest follows during the request.
const RECEIVED_BYTES_MAX: usize = 1 << 20;

const QUEUEING: Purpose = Purpose {
    what: "queueing this request",
    hint: "send it in smaller parts",
};

/// An authorized request, apart from its message.
pub(super) struct Admitted<'a> {
    pub(super) context: &'a Context,
    pub(super) caller: &'a Caller,
    pub(super) call: &'a Call,
    pub(super) guard: Option<&'a Arc<Guard>>,
    pub(super) slot: &'a RequestSlot,
    pub(super) arrived: Instant,
}

/// What a request concerns, according to the permissions that it needs.
pub(super) struct Subject {
    /// The deployment of a prediction, and otherwise the first object.
    pub(super) object: Option<Object>,
    writes: bool,
}

impl Subject {
    fn of_permissions(permissions: Vec<(Action, Object)>) -> Self {
        let writes = permissions.iter().any(|(action, _)| *action == Action::Write);
        let main = permissions
            .into_iter()
            .min_by_key(|(action, _)| *action != Action::Predict);
        let object = main.map(|(_, object)| object);
        Self { object, writes }
    }

    /// Reads the names in an encoded message, and skips its other fields.
    pub(super) fn of_message(rule: Option<&access::Call>, message: &[u8]) -> Self {
        let permissions = rule.and_then(|it| it.permissions(message).ok());
        Self::of_permissions(permissions.unwrap_or_default())
    }
}

/// The start of a request's body.
struct Received {
    first: Bytes,
    bytes: usize,
}

impl Admitted<'_> {
    /// Calls the handler, unless the request is shed.
    pub(super) async fn run(&self, request: Request, handler: Handler) -> Result<Response, Failure> {
        let Self { context, caller, .. } = *self;
        match self.call.class {
            // Each message of a stream takes its own turn.
            Class::Read | Class::Write if !self.call.streams.request => self.in_turn(request, handler).await,
            Class::Bulk => Ok(self.in_bulk(request, handler).await),
            Class::Control | Class::Read | Class::Write => {
                Ok(Box::pin(handler.run(context, caller, self.guard, request)).await)
            }
        }
    }

    async fn in_turn(&self, request: Request, handler: Handler) -> Result<Response, Failure> {
        let Self { context, call, .. } = *self;
        let is_write = call.class == Class::Write;
        let limit = if is_write { SMALL_WRITE_BYTES_MAX } else { RECEIVED_BYTES_MAX };
        let (head, body) = request.into_parts();
        // The messages of a gRPC call already have their memory.
        let memory = call.is_http.then(|| self.reserve()).transpose()?;
        let (body, received) = receive(body, limit, memory.as_ref()).await?;
        let mut request = Request::from_parts(head, body);
        if is_write && received.bytes > limit {
            drop((received, memory));
            return Ok(self.in_bulk(request, handler).await);
        }
        let subject = self.subject(&mut request, &received.first).await;
        let is_recorded = subject.writes && !is_write;
        if is_recorded {
            self.slot.leave_reads(context)?;
        }
        let arrival = Arrival {
            class: call.class,
            object: subject.object.as_ref(),
            writes: is_write || is_recorded,
            at: self.arrived,
            bytes: received.bytes,
            may_fall_back: call.is_limited,
        };
        let turn = scheduler::admit(context, self.caller, arrival).await?;
        drop((received, memory));
        let mut caller = turn.caller(self.caller);
        if is_recorded {
            // It may wait for a quorum, so it must not use the memory of reads either.
            caller.to_mut().set_class(Class::Write);
        }
        let work = pin!(handler.run(context, &caller, self.guard, request));
        Ok(turn.run(work).await)
    }

    /// Runs the handler, and then its response stream, on the low-priority threads.
    async fn in_bulk(&self, request: Request, handler: Handler) -> Response {
        let context = self.context.clone();
        let caller = self.caller.clone();
        let guard = self.guard.cloned();
        let queued_at = Instant::now();
        let bulk = self.context.bulk.clone();
        let work = async move {
            let metrics = &context.metrics.scheduler;
            metrics.record_wait(Class::Bulk, "", queued_at.elapsed());
            handler.run(&context, &caller, guard.as_ref(), request).await
        };
        let response = bulk.run(work).await;
        // A gRPC error without messages must end with its headers.
        if !self.call.streams.reply || response.body().is_end_stream() {
            return response;
        }
        // A frame is produced only when the connection asks for it, so the client's pace still limits the memory in use.
        let next = move |mut body: Body| bulk.run(async move { Some((body.frame().await?, body)) });
        response.map(|body| Body::new(StreamBody::new(stream::unfold(body, next))))
    }

    fn reserve(&self) -> Result<Lease, Failure> {
        let budget = &self.context.memory.requests;
        budget.reserve(self.caller.holder(), QUEUEING, 0)
    }

    async fn subject(&self, request: &mut Request, frame: &[u8]) -> Subject {
        if self.call.is_http {
            let parameters = request.extract_parts::<RawPathParams>().await.ok();
            let named = |wanted: &str| Some(parameters.as_ref()?.iter().find(|it| it.0 == wanted)?.1);
            let scope = Some(self.caller.scope());
            let permissions = self.call.rule.map(|it| it.route_permissions(scope, named));
            return Subject::of_permissions(permissions.unwrap_or_default());
        }
        let is_forwarded = self.call.method == FORWARDED_PREDICTION;
        let rule = if is_forwarded {
            access::call("covey.v1.Serving/Predict")
        } else {
            self.call.rule
        };
        Subject::of_message(rule, frame.get(HEADER_BYTES..).unwrap_or_default())
    }
}

/// Receives a body until it ends or exceeds `limit`, so that a slow client holds no turn. The returned body has the same parts and errors.
async fn receive(body: Body, limit: usize, memory: Option<&Lease>) -> Result<(Body, Received), Failure> {
    let mut rest = body.into_data_stream();
    let mut parts = Vec::new();
    let mut received = Received {
        first: Bytes::new(),
        bytes: 0,
    };
    while received.bytes <= limit && parts.last().is_none_or(Result::is_ok) {
        let Some(part) = rest.next().await else {
            let body = match parts.as_slice() {
                [Ok(only)] => Body::from(Bytes::clone(only)),
                _ => Body::from_stream(stream::iter(parts)),
            };
            return Ok((body, received));
        };
        if let Ok(data) = &part {
            if let Some(memory) = memory {
                memory.grow(QUEUEING, data.len() as u64)?;
            }
            if received.bytes == 0 {
                received.first = data.clone();
            }
            received.bytes += data.len();
        }
        parts.push(part);
    }
    Ok((Body::from_stream(stream::iter(parts).chain(rest)), received))
}

#[cfg(test)]
mod tests {
    use std::io;

    use covey_proto::v1;
    use covey_state::access::ObjectKind;
    use futures::TryStreamExt as _;
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_prediction_concerns_its_deployment_and_writes_if_it_records() {
        for (record, writes) in [("", false), ("payments", true)] {
            let request = v1::PredictRequest {
                deployment: "fraud".to_owned(),
                record: record.to_owned(),
                ..v1::PredictRequest::default()
            };
            let rule = access::call("covey.v1.Serving/Predict");
            let subject = Subject::of_message(rule, &request.encode_to_vec());
            let deployment = Object::named(ObjectKind::Deployment, "fraud");
            assert_eq!((subject.object, subject.writes), (Some(deployment), writes));
        }
    }

    #[tokio::test]
    async fn a_received_body_keeps_its_parts() {
        for (limit, bytes) in [(100, 6), (2, 3)] {
            let sent = ["a", "bc", "def"];
            let body = Body::from_stream(stream::iter(sent.map(Ok::<_, io::Error>)));
            let (body, received) = receive(body, limit, None).await.unwrap();
            assert_eq!((&received.first[..], received.bytes), (&b"a"[..], bytes));
            let parts: Vec<Bytes> = body.into_data_stream().try_collect().await.unwrap();
            assert_eq!(parts, sent);
        }
    }
}
