//! Response bodies with backpressure.
//!
//! A body is sent in bounded frames as the client has capacity. Otherwise hyper would buffer a whole message for a client that is
//! not reading. Invariant: a request's resources are released with the last frame, or when the client disconnects.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use covey_runtime::caller::Caller;
use hyper::body::{Frame, SizeHint};

use super::place::Place;
use crate::connection::Delivery;

/// The HTTP/2 frame size. Hyper retains the last frame until the connection closes.
const PART_BYTES: usize = 16 << 10;

/// A response body being sent.
pub(super) struct Outgoing {
    body: Body,
    /// The unsent remainder of the current message.
    rest: Bytes,
    /// Reports the client's read progress to the connection.
    delivery: Option<Delivery>,
    /// The request's memory and slot, held until the whole response is sent.
    held: Option<(Caller, Place)>,
}

impl Outgoing {
    /// Wraps a response body and the resources that its request holds.
    pub(super) fn new(body: Body, delivery: Option<Delivery>, held: Option<(Caller, Place)>) -> Self {
        Self {
            body,
            rest: Bytes::new(),
            delivery,
            held,
        }
    }
}

/// Applies the same backpressure to routes that skip admission control.
pub(crate) async fn deliver(request: Request, next: Next) -> Response {
    let delivery = request.extensions().get::<Delivery>().cloned();
    let answer = next.run(request).await;
    answer.map(|body| Body::new(Outgoing::new(body, delivery, None)))
}

impl HttpBody for Outgoing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        if let Some(delivery) = &this.delivery {
            delivery.asked();
        }
        if this.rest.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.rest = data,
                    Err(trailers) => {
                        this.held = None;
                        return Poll::Ready(Some(Ok(trailers)));
                    }
                },
                end => {
                    this.held = None;
                    return Poll::Ready(end);
                }
            }
        }
        let part = this.rest.split_to(this.rest.len().min(PART_BYTES));
        if this.is_end_stream() {
            this.held = None;
        }
        if let Some(delivery) = &this.delivery {
            delivery.handed_over();
        }
        Poll::Ready(Some(Ok(Frame::data(part))))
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
    async fn a_large_answer_leaves_in_parts_of_which_a_client_that_takes_none_gets_one() {
        let delivery = Delivery::default();
        let whole = vec![7; 3 * PART_BYTES + 1];
        let mut answer = Outgoing::new(whole.clone().into(), Some(delivery.clone()), None);
        let mut sent = Vec::new();
        while let Some(part) = answer.frame().await {
            let part = part.unwrap().into_data().unwrap();
            assert!(part.len() <= PART_BYTES && delivery.is_waiting());
            sent.extend(part);
            assert_eq!(answer.is_end_stream(), sent.len() == whole.len());
        }
        assert!(sent == whole && !delivery.is_waiting());
    }
}
