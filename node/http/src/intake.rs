//! Receives request bodies message by message, and reserves memory for each before it is decoded. Compressed messages are
//! decompressed here, because their size is unknown until then.
//!
//! Invariant: no message is decoded before it is authorized and its memory is reserved. Without free memory, the first message is
//! rejected immediately. Later stream messages wait, so that flow control applies backpressure.

mod shapes;

use std::sync::Arc;

use axum::body::{Body, BodyDataStream, Bytes};
use bytes::{Buf as _, BufMut as _, BytesMut};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, Purpose};
use futures::stream::{self, StreamExt as _};
use tonic::Status;

use crate::front::Guard;
use crate::idle::broken;
use crate::inflate::Encoding;
use shapes::{Method, SHAPES};

/// The header of every gRPC message: a compression flag and the length.
const HEADER_BYTES: usize = 5;
/// The flag of a compressed message.
const COMPRESSED: u8 = 1;
/// Longer messages are passed on in parts. No service accepts them, and each one rejects them with its own limit.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A unary request up to this size is passed on as one buffer, which stays in memory until the response.
const SMALL_BYTES: usize = 4 << 10;

/// The maximum memory per wire byte of a numeric message: the received bytes, the decoder's buffer and the decoded message.
const EXPANSION: u64 = 7;

const RECEIVING: Purpose = Purpose {
    what: "receiving this request",
    hint: "send it in smaller parts",
};

/// Receives the first message and reserves memory for it. Returns a body with this message and the following ones. `caller` holds
/// the reserved memory. A message that the guard rejects is not passed on.
pub(crate) async fn receive(
    budget: &Budget,
    (caller, guard): (&Caller, Option<Arc<Guard>>),
    (method, encoding): (&str, Option<Encoding>),
    body: Body,
) -> Result<Body, (Box<Failure>, Body)> {
    let Some(method) = SHAPES.method(method) else {
        return Ok(body);
    };
    let mut intake = Intake {
        budget: budget.clone(),
        caller: caller.clone(),
        guard,
        method,
        encoding,
        parts: body.into_data_stream(),
        rest: Bytes::new(),
        decoding: None,
    };
    let first = match intake.first().await {
        Ok((first, Whole::Yes)) => return Ok(first.map_or_else(Body::empty, Body::from)),
        Ok((first, Whole::No)) => first,
        Err(failure) => return Err((Box::new(failure), Body::from_stream(intake.parts))),
    };
    let following = stream::try_unfold(intake, |mut intake: Intake| async move {
        intake.is_decoded();
        let next = intake.next(Patience::UntilDeadline).await?;
        Ok::<_, Status>(next.map(|message| (message, intake)))
    });
    let messages = stream::iter(first.map(Ok)).chain(following);
    Ok(Body::from_stream(messages))
}

/// Whether to wait for free memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Patience {
    None,
    UntilDeadline,
}

/// Whether a message is the entire request body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Whole {
    Yes,
    No,
}

/// The state of a body that is being received.
struct Intake {
    budget: Budget,
    caller: Caller,
    guard: Option<Arc<Guard>>,
    method: Method,
    /// The encoding of messages that have the compression flag.
    encoding: Option<Encoding>,
    parts: BodyDataStream,
    /// Received bytes after the last complete message.
    rest: Bytes,
    /// The memory of the last message while it is decoded, and the part of it that the decoded message keeps.
    decoding: Option<(Lease, u64)>,
}

impl Intake {
    /// The first message, and whether it is known to be the only one.
    async fn first(&mut self) -> Result<(Option<Bytes>, Whole), Failure> {
        let first = self.next(Patience::None).await?;
        let is_small = first.as_ref().is_some_and(|message| message.len() <= SMALL_BYTES);
        if self.method.is_stream || !is_small || !self.rest.is_empty() {
            return Ok((first, Whole::No));
        }
        while let Some(part) = self.part().await? {
            if !part.is_empty() {
                self.rest = part;
                return Ok((first, Whole::No));
            }
        }
        if let Some((lease, _)) = self.decoding.take() {
            self.caller.hold(lease);
        }
        Ok((first, Whole::Yes))
    }

    /// The next message as it was sent, with its header; `None` at the end.
    async fn next(&mut self, patience: Patience) -> Result<Option<Bytes>, Failure> {
        let mut found = std::mem::take(&mut self.rest);
        while found.len() < HEADER_BYTES {
            match self.part().await? {
                Some(part) if found.is_empty() => found = part,
                Some(part) => {
                    let mut joined = BytesMut::from(&found[..]);
                    joined.extend_from_slice(&part);
                    found = joined.freeze();
                }
                None => return Ok(Some(found).filter(|found| !found.is_empty())),
            }
        }
        let length = HEADER_BYTES + (&found[1..HEADER_BYTES]).get_u32() as usize;
        if length > HEADER_BYTES + MESSAGE_BYTES_MAX {
            return Ok(Some(found));
        }
        // The bytes are in memory twice: in this buffer and in the decoder's.
        let gathered = 2 * length as u64;
        let lease = take(&self.budget, &self.caller, gathered, patience).await?;
        if found.len() < length {
            let mut whole = BytesMut::with_capacity(length);
            whole.extend_from_slice(&found);
            while whole.len() < length {
                match self.part().await? {
                    Some(part) => whole.extend_from_slice(&part),
                    // The decoder reports the incomplete message.
                    None => break,
                }
            }
            found = whole.freeze();
        }
        self.rest = found.split_off(length.min(found.len()));
        let mut gathered = gathered;
        if let Some(encoding) = self.encoding.filter(|_| found.first() == Some(&COMPRESSED)) {
            found = plain(encoding, &found, &lease)?;
            gathered = 2 * found.len() as u64;
        }
        let message = &found[HEADER_BYTES.min(found.len())..];
        if let Some(guard) = &self.guard {
            guard.check(message)?;
        }
        let decoded = self.method.weigh(message);
        lease.settle(RECEIVING, gathered + decoded)?;
        self.decoding = Some((lease, decoded));
        Ok(Some(found))
    }

    /// Called when the decoder has taken the last message. A single message is the whole request, and stays in memory until it is
    /// complete. For messages of a stream, the code that processes them reserves its own memory.
    fn is_decoded(&mut self) {
        if let Some((lease, decoded)) = self.decoding.take()
            && !self.method.is_stream
        {
            lease.shrink_to(decoded);
            self.caller.hold(lease);
        }
    }

    async fn part(&mut self) -> Result<Option<Bytes>, Failure> {
        self.parts.next().await.transpose().map_err(broken)
    }
}

/// Decompresses a framed message.
fn plain(encoding: Encoding, message: &[u8], lease: &Lease) -> Result<Bytes, Failure> {
    let pay = |bytes| lease.grow(RECEIVING, bytes);
    let data = message.get(HEADER_BYTES..).unwrap_or_default();
    let original = encoding.inflate(data, MESSAGE_BYTES_MAX, pay)?;
    let mut plain = BytesMut::with_capacity(HEADER_BYTES + original.len());
    plain.put_u8(0);
    plain.put_u32(u32::try_from(original.len()).unwrap_or(u32::MAX));
    plain.extend_from_slice(&original);
    Ok(plain.freeze())
}

/// Reserves memory for receiving a message. This is a separate function because a body cannot be shared between threads.
async fn take(budget: &Budget, caller: &Caller, gathered: u64, patience: Patience) -> Result<Lease, Failure> {
    let holder = caller.holder();
    match patience {
        Patience::None => budget.take(holder, RECEIVING, gathered),
        Patience::UntilDeadline => {
            // Waits for the memory that numbers need after decoding, so that the message is not rejected after the wait.
            let expected = (gathered / 2 * EXPANSION).min(budget.share());
            budget
                .take_in_turn(holder, RECEIVING, expected.max(gathered), caller.deadline)
                .await
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write as _};

    use covey_proto::v1;
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use futures::TryStreamExt as _;
    use prost::Message as _;

    use super::*;

    const PUSH: &str = "covey.v1.Features/Push";
    const PUSH_STREAM: &str = "covey.v1.Features/PushStream";

    /// An encoded message with `values` nulls.
    fn message(values: usize) -> Vec<u8> {
        let column = v1::TableColumn {
            name: "x".to_owned(),
            values: vec![v1::Value::default(); values],
        };
        let rows = Some(v1::Table {
            columns: vec![column],
            ..v1::Table::default()
        });
        let request = v1::PushRequest {
            rows,
            ..v1::PushRequest::default()
        };
        let encoded = request.encode_to_vec();
        let length = u32::try_from(encoded.len()).unwrap().to_be_bytes();
        [vec![0], length.to_vec(), encoded].concat()
    }

    /// A body that arrives in parts of `size` bytes.
    fn body(bytes: &[u8], size: usize) -> Body {
        let parts: Vec<Result<Vec<u8>, io::Error>> =
            bytes.chunks(size).map(|part| Ok(part.to_vec())).collect();
        Body::from_stream(stream::iter(parts))
    }

    #[tokio::test]
    async fn messages_arrive_as_they_were_sent_and_only_a_whole_request_stays_paid_for() {
        let budget = Budget::new("requests", 1 << 20, 1 << 20);
        let sent = [message(100), message(3)].concat();
        for (method, stays) in [(PUSH, true), (PUSH_STREAM, false)] {
            for size in [1, 7, 64, 10_000] {
                let caller = Caller::internal("test");
                let body = receive(&budget, (&caller, None), (method, None), body(&sent, size)).await;
                let came: Vec<Bytes> = body.unwrap().into_data_stream().try_collect().await.unwrap();
                let came: Vec<u8> = came.iter().flatten().copied().collect();
                assert_eq!(came, sent);
                assert_eq!(budget.used() > 0, stays, "{method}");
                drop(caller);
                assert_eq!(budget.used(), 0);
            }
        }
    }

    #[tokio::test]
    async fn what_would_grow_too_large_when_decoded_is_refused_before_it_is() {
        let budget = Budget::new("requests", 1 << 20, 1 << 20);
        let caller = Caller::internal("test");
        let sent = message(100_000);
        assert!(sent.len() < 256 << 10, "small on the wire");
        let (refused, _) = receive(&budget, (&caller, None), (PUSH, None), body(&sent, 4_096))
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains("send it in smaller parts"),
            "{refused}"
        );
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn a_compressed_message_arrives_plain_and_pays_for_what_it_was() {
        let budget = Budget::new("requests", 8 << 20, 8 << 20);
        let plain = message(10_000);
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&plain[HEADER_BYTES..]).unwrap();
        let data = gzip.finish().unwrap();
        assert!(data.len() < plain.len() / 10, "nulls compress well");
        let length = u32::try_from(data.len()).unwrap().to_be_bytes();
        let sent = [vec![COMPRESSED], length.to_vec(), data].concat();
        let caller = Caller::internal("test");
        let how = (PUSH, Some(Encoding::Gzip));
        let received = receive(&budget, (&caller, None), how, body(&sent, 64)).await;
        let came: Vec<Bytes> = received.unwrap().into_data_stream().try_collect().await.unwrap();
        assert_eq!(came.concat(), plain);
        assert!(budget.used() > 24 * 10_000, "{}", budget.used());
    }
}
