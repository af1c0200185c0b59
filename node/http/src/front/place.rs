//! Limits a node's concurrent requests, and charges each to its caller.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use covey_auth::{Meter, Share};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use super::call::{Call, Streams};
use super::outgoing::Outgoing;
use super::{Gate, Guard};
use crate::connection::Delivery;

/// The maximum number of in-flight client requests per node. More would only queue, and most would time out.
const UNANSWERED_MAX: usize = 2_048;
/// The limit for unauthenticated response streams, such as health watches.
const UNPROVED_MAX: usize = 1_024;

/// The retry delay for requests rejected by these limits.
const ROOM_AFTER: Duration = Duration::from_millis(100);

/// A node's request slots.
#[derive(Clone)]
pub(super) struct Places {
    requests: Arc<Semaphore>,
    unproved: Arc<Semaphore>,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(UNANSWERED_MAX)),
            unproved: Arc::new(Semaphore::new(UNPROVED_MAX)),
        }
    }
}

/// The permits that a request holds until its response is sent. They are released on drop.
pub(super) struct Place {
    /// `None` if the limits for clients do not apply.
    room: Option<OwnedSemaphorePermit>,
    /// The caller's rate limit permit, once the caller is identified.
    share: Option<Share>,
}

impl Gate {
    /// Acquires a slot for a client request. Fails if none is free, or if the node was removed.
    pub(super) fn enter(&self, call: &Call) -> Result<Place, Failure> {
        if let Some(node) = self.membership.expelled() {
            return Err(Failure::Rejected(Rejection::NodeRemoved(node)));
        }
        let (places, most) = match (call.is_limited, call.is_open() && call.streams.reply) {
            (true, _) => (&self.places.requests, UNANSWERED_MAX),
            (false, true) => (&self.places.unproved, UNPROVED_MAX),
            (false, false) => {
                return Ok(Place {
                    room: None,
                    share: None,
                });
            }
        };
        let room = Arc::clone(places).try_acquire_owned().map_err(|_| {
            let node = self.context.groups.node();
            Failure::Busy {
                what: format!("{node}, which is serving {most} other requests,"),
                retry_after: ROOM_AFTER,
            }
        })?;
        Ok(Place {
            room: Some(room),
            share: None,
        })
    }

    /// Applies the caller's rate limits. Operator calls are subject only to role limits.
    pub(super) fn share(&self, mut place: Place, guard: Option<&Guard>) -> Result<Place, Failure> {
        if let Some(guard) = guard {
            let free = match place.room {
                Some(_) => self.places.requests.available_permits(),
                None => usize::MAX,
            };
            place.share = Some(self.door.share(guard.visitor(), free)?);
        }
        Ok(place)
    }
}

impl Place {
    /// Meters the request body if the caller has a byte limit.
    pub(super) fn receive(&self, request: Request, streams: Streams) -> Request {
        match self.meter() {
            Some(meter) => request.map(|body| metered(body, meter, streams.request)),
            None => request,
        }
    }

    /// Meters the response body, which holds the slot and the memory of `caller` until it is sent.
    pub(super) fn send(
        self,
        response: Response,
        (caller, delivery): (Caller, Option<Delivery>),
        streams: Streams,
    ) -> Response {
        response.map(|body| {
            let body = match self.meter() {
                Some(meter) => metered(body, meter, streams.reply),
                None => body,
            };
            Body::new(Outgoing::new(body, delivery, Some((caller, self))))
        })
    }

    fn meter(&self) -> Option<Meter> {
        self.share.as_ref().and_then(Share::meter)
    }
}

/// Meters a body. Streams are throttled, while a unary message delays the caller's next request.
fn metered(body: Body, meter: Meter, is_stream: bool) -> Body {
    let frames = BodyStream::new(body).then(move |frame| {
        let bytes = frame
            .as_ref()
            .ok()
            .and_then(|frame| frame.data_ref())
            .map(bytes::Bytes::len);
        let pause = meter.count(bytes.unwrap_or(0));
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
