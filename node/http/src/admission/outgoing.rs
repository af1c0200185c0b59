//! Response bodies with backpressure.
//!
//! A body is sent in bounded frames as the client has capacity. Otherwise hyper would buffer a whole message for a client that is
//! not reading. Invariant: a request's resources are released with the last frame, or when the client disconnects.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use covey_runtime::caller::Caller;
use hyper::body::{Frame, SizeHint};

use super::slot::RequestSlot;
use crate::connection::Delivery;

/// The HTTP/2 frame size. Hyper retains the last frame until the connection closes.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// A response body being sent.
pub(super) struct OutgoingBody {
    body: Body,
    /// The unsent remainder of the current message.
    rest: Bytes,
    /// Reports the client's read progress to the connection.
    delivery: Option<Delivery>,
    /// The request's memory and slot, held until the whole response is sent.
    resources: Option<(Caller, Arc<RequestSlot>)>,
}

impl OutgoingBody {
    /// Wraps a response body and the resources that its request holds.
    pub(super) fn new(
        body: Body,
        delivery: Option<Delivery>,
        resources: Option<(Caller, Arc<RequestSlot>)>,
    ) -> Self {
        Self {
            body,
            rest: Bytes::new(),
            delivery,
            resources,
        }
    }
}

/// Applies the same backpressure to routes that skip admission control.
pub(crate) async fn deliver(request: Request, next: Next) -> Response {
    let delivery = request.extensions().get::<Delivery>().cloned();
    let response = next.run(request).await;
    response.map(|body| Body::new(OutgoingBody::new(body, delivery, None)))
}

impl HttpBody for OutgoingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        if let Some(delivery) = &this.delivery {
            delivery.on_poll();
        }
        if this.rest.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.rest = data,
                    Err(trailers) => {
                        this.resources = None;
                        return Poll::Ready(Some(Ok(trailers)));
                    }
                },
                end => {
                    this.resources = None;
                    return Poll::Ready(end);
                }
            }
        }
        let chunk = this.rest.split_to(this.rest.len().min(FRAME_BYTES_MAX));
        if this.is_end_stream() {
            this.resources = None;
        }
        if let Some(delivery) = &this.delivery {
            delivery.on_frame();
        }
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.body.size_hint().exact();
        left.map_or_else(SizeHint::default, |left| {
            SizeHint::with_exact(left + self.rest.len() as u64)
        })
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn large_response_is_sent_in_bounded_frames() {
        let delivery = Delivery::default();
        let payload = vec![7; 3 * FRAME_BYTES_MAX + 1];
        let mut response = OutgoingBody::new(payload.clone().into(), Some(delivery.clone()), None);
        let mut sent = Vec::new();
        while let Some(chunk) = response.frame().await {
            let chunk = chunk.unwrap().into_data().unwrap();
            assert!(chunk.len() <= FRAME_BYTES_MAX && delivery.is_waiting());
            sent.extend(chunk);
            assert_eq!(response.is_end_stream(), sent.len() == payload.len());
        }
        assert!(sent == payload && !delivery.is_waiting());
    }
}
