//! The body of an answer on its way to the client.
//!
//! It leaves in parts of a limited size, and the next one only when the client has room for it: the library would keep a whole message for
//! a client that takes none of it. Invariant: what the request holds is given back when the last part is handed over, or when the client is
//! gone.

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

/// The largest part: as much as a frame of HTTP/2 has. The library keeps the one that it was given last until the connection ends.
const PART_BYTES: usize = 16 << 10;

/// An answer that is being sent.
pub(super) struct Outgoing {
    body: Body,
    /// What is left of a message of which a part was handed over.
    rest: Bytes,
    /// Tells the connection whether the client takes the parts.
    delivery: Option<Delivery>,
    /// The memory and the place of the request, until the whole answer is handed over.
    held: Option<(Caller, Place)>,
}

impl Outgoing {
    /// The answer to a request that may hold these.
    pub(super) fn new(body: Body, delivery: Option<Delivery>, held: Option<(Caller, Place)>) -> Self {
        Self {
            body,
            rest: Bytes::new(),
            delivery,
            held,
        }
    }
}

/// Sends the answers of routes without a first stage in the same way.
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
