//! Limits a node's concurrent requests, and charges each to its caller.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::response::Response;
use covey_auth::{ByteMeter, FreeSlots, OwnerCharge, RatePermit};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::scheduler::Class;
use covey_state::Rejection;
use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use super::call::{Call, Streams};
use super::outgoing::OutgoingBody;
use super::{AdmissionControl, Guard};
use crate::connection::Delivery;

/// The maximum number of in-flight client requests per node: of predictions and online reads, and of all others. Writes that wait for a
/// quorum therefore hold no slot of a read.
const IN_FLIGHT_MAX: usize = 2_048;
/// The limit for unauthenticated response streams, such as health watches.
const PUBLIC_STREAMS_MAX: usize = 1_024;
/// The limit for open streams of online reads, and calls that delegate. Each of their requests also takes a slot while it runs.
const READ_STREAMS_MAX: usize = 4_096;

/// The retry delay for requests rejected by these limits.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A node's request slots.
#[derive(Clone)]
pub(super) struct RequestSlots {
    reads: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    public_streams: Arc<Semaphore>,
    read_streams: Arc<Semaphore>,
}

impl Default for RequestSlots {
    fn default() -> Self {
        Self {
            reads: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            requests: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            public_streams: Arc::new(Semaphore::new(PUBLIC_STREAMS_MAX)),
            read_streams: Arc::new(Semaphore::new(READ_STREAMS_MAX)),
        }
    }
}

/// The permits that a request holds until its response is sent. They are released on drop.
pub(super) struct RequestSlot {
    permits: Mutex<Permits>,
    /// The pool that it moves to if it is a read's, and the request turns out to write.
    writes: Option<Arc<Semaphore>>,
}

#[derive(Default)]
struct Permits {
    /// `None` if the limits for clients do not apply.
    permit: Option<OwnedSemaphorePermit>,
    /// The caller's rate limit permit, once the caller is identified.
    rate_permit: Option<RatePermit>,
}

impl AdmissionControl {
    /// Acquires a slot for a client request. Fails if none is free, or if the node was removed.
    pub(super) fn acquire_slot(&self, call: &Call) -> Result<RequestSlot, Failure> {
        if let Some(node) = self.membership.expelled() {
            return Err(Failure::Rejected(Rejection::NodeRemoved(node)));
        }
        // Other calls are checked later, with all reasons not to serve.
        if !call.is_limited && call.is_for_operators() {
            self.context.groups.check_present()?;
        }
        let (slots, limit) = match (call.is_limited, call.is_public() && call.streams.reply) {
            (true, _) if call.only_carries_requests() => (&self.slots.read_streams, READ_STREAMS_MAX),
            (true, _) if call.class == Class::Read => (&self.slots.reads, IN_FLIGHT_MAX),
            (true, _) => (&self.slots.requests, IN_FLIGHT_MAX),
            (false, true) => (&self.slots.public_streams, PUBLIC_STREAMS_MAX),
            (false, false) => {
                return Ok(RequestSlot {
                    permits: Mutex::default(),
                    writes: None,
                });
            }
        };
        let permits = Permits {
            permit: Some(take_permit(&self.context, slots, limit, call.class)?),
            rate_permit: None,
        };
        let is_read = Arc::ptr_eq(slots, &self.slots.reads);
        Ok(RequestSlot {
            permits: Mutex::new(permits),
            writes: is_read.then(|| Arc::clone(&self.slots.requests)),
        })
    }

    /// Applies the caller's rate limits and its project's quota. Operator calls are subject only to role limits.
    pub(super) fn apply_rate_limit(
        &self,
        mut slot: RequestSlot,
        call: &Call,
        guard: Option<&Guard>,
    ) -> Result<RequestSlot, Failure> {
        if let Some(guard) = guard {
            let permits = slot.permits.get_mut();
            let permit = permits.permit.as_ref();
            let free = permit.map_or(usize::MAX, |permit| permit.semaphore().available_permits());
            let slots = FreeSlots {
                count: free,
                are_for_reads: call.class == Class::Read,
            };
            let authorizer = &self.authorizer;
            let requester = guard.requester();
            permits.rate_permit = Some(match (call.only_carries_requests(), call.is_limited) {
                (true, _) => authorizer.acquire_stream_permit(requester, free)?,
                (false, false) => authorizer.acquire_permit(requester, slots)?,
                (false, true) => {
                    let own = authorizer.acquire_permit(requester, slots)?;
                    authorizer.charge_project(own, requester, guard.scope())?
                }
            });
        }
        Ok(slot)
    }
}

fn take_permit(
    context: &Context,
    slots: &Arc<Semaphore>,
    limit: usize,
    class: Class,
) -> Result<OwnedSemaphorePermit, Failure> {
    Arc::clone(slots).try_acquire_owned().map_err(|_| {
        context.metrics.scheduler.record_shed(class, "");
        let node = context.groups.node();
        Failure::Busy {
            what: format!("{node}, which is serving {limit} other requests,"),
            retry_after: RETRY_DELAY,
        }
    })
}

impl RequestSlot {
    /// Exchanges the slot of a read for that of a write, which may wait for a quorum.
    pub(super) fn leave_reads(&self, context: &Context) -> Result<(), Failure> {
        let Some(writes) = &self.writes else {
            return Ok(());
        };
        let permit = take_permit(context, writes, IN_FLIGHT_MAX, Class::Write)?;
        let mut permits = self.permits.lock();
        if let Some(rate_permit) = &mut permits.rate_permit {
            rate_permit.leave_reads(writes.available_permits())?;
        }
        permits.permit = Some(permit);
        drop(permits);
        Ok(())
    }

    /// Meters the request body if the caller has a byte limit.
    pub(super) fn receive(&self, request: Request, streams: Streams) -> Request {
        match self.meter() {
            Some(meter) => {
                request.map(|body| metered(body, move |bytes| meter.count(bytes), streams.request))
            }
            None => request,
        }
    }

    /// Meters the response body, which holds the slot and the memory of `caller` until it is sent.
    pub(super) fn send(
        self: Arc<Self>,
        response: Response,
        caller: Caller,
        delivery: Option<Delivery>,
        streams: Streams,
    ) -> Response {
        response.map(|body| {
            let body = match self.meter() {
                Some(meter) => metered(body, move |bytes| meter.count(bytes), streams.reply),
                None => body,
            };
            Body::new(OutgoingBody::new(body, delivery, Some((caller, self))))
        })
    }

    /// The byte meter, if the caller has a byte limit.
    pub(super) fn meter(&self) -> Option<ByteMeter> {
        let permits = self.permits.lock();
        permits.rate_permit.as_ref().and_then(RatePermit::meter)
    }
}

/// Meters a body for the project that its request addresses, and holds that project's permit until the body ends.
pub(super) fn charged(body: Body, charge: &OwnerCharge, is_stream: bool) -> Body {
    let charge = charge.clone();
    metered(body, move |bytes| charge.count(bytes), is_stream)
}

/// Meters a response if its request was charged to the project that it addresses.
pub(super) fn charge_response(response: Response, guard: Option<&Guard>, streams: Streams) -> Response {
    match guard.and_then(Guard::charge).filter(|charge| charge.is_charged()) {
        Some(charge) => response.map(|body| charged(body, charge, streams.reply)),
        None => response,
    }
}

/// Meters a body. Streams are throttled, while a unary message delays the caller's next request.
fn metered(body: Body, count: impl Fn(usize) -> Duration + Send + 'static, is_stream: bool) -> Body {
    // A gRPC error without messages must end with its headers.
    if body.is_end_stream() {
        return body;
    }
    let frames = BodyStream::new(body).then(move |frame| {
        let bytes = frame
            .as_ref()
            .ok()
            .and_then(|frame| frame.data_ref())
            .map(bytes::Bytes::len);
        let pause = count(bytes.unwrap_or(0));
        async move {
            if is_stream && !pause.is_zero() {
                // sleep: throttles the caller to its byte rate.
                sleep(pause).await;
            }
            frame
        }
    });
    Body::new(StreamBody::new(frames))
}
