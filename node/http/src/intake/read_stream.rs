//! Receives the messages of a stream in which each message is a request of its own.
//!
//! Only a message that cannot be received ends the stream. All other checks concern one request.

use axum::body::{Body, Bytes};
use bytes::Buf as _;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease};
use futures::stream::{self, BoxStream};
use uuid::Uuid;

use super::shapes::{Method, SHAPES};
use super::{HEADER_BYTES, Intake, MESSAGE_BYTES_MAX, MemoryWait, prepare};
use crate::admission::Guard;
use crate::inflate::Encoding;

/// A received message that has not been authorized yet.
pub(crate) struct StreamMessage {
    /// The id of its request, under which its memory is reserved.
    pub(crate) request_id: Uuid,
    frame: Bytes,
    lease: Lease,
    framing: (Method, Option<Encoding>),
}

impl StreamMessage {
    /// Its size on the wire.
    pub(crate) fn wire_bytes(&self) -> usize {
        self.frame.len()
    }

    /// Authorizes the message and returns it, ready for decoding. `caller` takes over its memory.
    pub(crate) fn open(self, guard: &Guard, caller: &Caller) -> Result<Bytes, Failure> {
        let (frame, _) = prepare(self.framing, self.frame, &self.lease, Some(guard))?;
        if frame.first() != Some(&0) {
            let reason = "it is compressed, but the stream has no `grpc-encoding`";
            return Err(Failure::invalid("the request", reason));
        }
        caller.hold(self.lease);
        Ok(frame.slice(HEADER_BYTES..))
    }
}

/// The messages of a request body; `None` if the method is unknown. Each waits for free memory.
pub(crate) fn messages(
    budget: &Budget,
    caller: &Caller,
    (method, encoding): (&str, Option<Encoding>),
    body: Body,
) -> Option<BoxStream<'static, Result<StreamMessage, Failure>>> {
    let intake = Box::new(Intake {
        budget: budget.clone(),
        caller: caller.clone(),
        guard: None,
        method: SHAPES.method(method)?,
        encoding,
        parts: body.into_data_stream(),
        rest: Bytes::new(),
        decoding: None,
    });
    Some(Box::pin(stream::try_unfold(intake, next)))
}

async fn next(mut intake: Box<Intake>) -> Result<Option<(StreamMessage, Box<Intake>)>, Failure> {
    let request_id = Uuid::new_v4();
    intake.caller.request_id = request_id.as_u128();
    let Some((frame, lease)) = intake.next_frame(MemoryWait::UntilDeadline).await? else {
        return Ok(None);
    };
    let is_complete = || frame.len() == HEADER_BYTES + (&frame[1..HEADER_BYTES]).get_u32() as usize;
    let lease = match lease {
        Some(lease) if is_complete() => lease,
        _ => {
            let reason = format!("it is incomplete or has more than {MESSAGE_BYTES_MAX} bytes");
            return Err(Failure::invalid("the request", reason));
        }
    };
    let message = StreamMessage {
        request_id,
        frame,
        lease,
        framing: (intake.method, intake.encoding),
    };
    Ok(Some((message, intake)))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn each_message_holds_its_own_memory_and_a_truncated_one_is_an_error() {
        let budget = Budget::new("requests", 1 << 20, 1 << 20);
        let sent = vec![0_u8, 0, 0, 0, 2, 40, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9, 40];
        let framing = ("covey.v1.Features/StreamOnlineFeatures", None);
        let mut received = messages(&budget, &Caller::internal("test"), framing, sent.into()).unwrap();
        let first = received.next().await.unwrap().unwrap();
        let second = received.next().await.unwrap().unwrap();
        assert_eq!((first.wire_bytes(), second.wire_bytes()), (7, 5));
        assert_ne!(first.request_id, second.request_id);
        let error = received.next().await.unwrap().err().unwrap();
        assert!(error.to_string().contains("it is incomplete"), "{error}");
        assert_eq!(budget.used(), first.lease.bytes() + second.lease.bytes());
        drop((first, second));
        assert_eq!(budget.used(), 0);
    }
}
