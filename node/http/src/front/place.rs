//! The place of a request among all that the node answers at one time, and what it costs its sender.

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

/// Limit of client requests on one node whose answer has not left. More would only wait for each other, and most of them would time out.
const UNANSWERED_MAX: usize = 2_048;
/// The same for streams of answers to clients who prove nothing, such as those that watch the health of a service.
const UNPROVED_MAX: usize = 1_024;

/// When the client should retry a request that was refused because of this limit.
const ROOM_AFTER: Duration = Duration::from_millis(100);

/// The places of a node.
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

/// What a request holds until its answer has left. Dropping it makes room for others.
pub(super) struct Place {
    /// `None` if the limits for clients do not apply.
    room: Option<OwnedSemaphorePermit>,
    /// The part of it that counts for the sender, once that is known.
    share: Option<Share>,
}

impl Gate {
    /// Gives a client request a place. Fails if none is free, or if the node was removed.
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
                what: format!("{node}, which is answering {most} other requests,"),
                retry_after: ROOM_AFTER,
            }
        })?;
        Ok(Place {
            room: Some(room),
            share: None,
        })
    }

    /// Counts the request for its sender, if that has not had enough. The calls of operators are held to the limits of their roles only.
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
    /// The request, whose bytes are counted as they come if the sender has a limit for them.
    pub(super) fn receive(&self, request: Request, streams: Streams) -> Request {
        match self.meter() {
            Some(meter) => request.map(|body| metered(body, meter, streams.request)),
            None => request,
        }
    }

    /// The answer, whose bytes are counted as they go. It holds the place and the memory of its `caller` until it has left.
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

/// The same body. A stream goes on only when its sender may have more; a single message is paid for before the next request.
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
                // sleep: the sender is held to its bytes a second.
                sleep(pause).await;
            }
            frame
        }
    });
    Body::new(StreamBody::new(frames))
}
