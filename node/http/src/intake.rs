//! Receives request bodies message by message, and reserves memory for each before it is decoded. Compressed messages are
//! decompressed here, because their size is unknown until then.
//!
//! Invariant: no message is decoded before it is authorized and its memory is reserved. Without free memory, the first message is
//! rejected immediately. Later stream messages wait, so that flow control applies backpressure.

mod read_stream;
mod shapes;

use std::sync::Arc;

use axum::body::{Body, BodyDataStream, Bytes};
use bytes::{Buf as _, BufMut as _, BytesMut};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, Purpose};
use futures::stream::{self, StreamExt as _};
use tonic::Status;

use crate::admission::Guard;
use crate::idle::body_failure;
use crate::inflate::Encoding;
pub(crate) use read_stream::{StreamMessage, messages};
use shapes::{Method, SHAPES};

/// The header of every gRPC message: a compression flag and the length.
pub(crate) const HEADER_BYTES: usize = 5;
/// The flag of a compressed message.
const COMPRESSED: u8 = 1;
/// Longer messages are passed on in parts. No service accepts them, and each one rejects them with its own limit.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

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
    caller: &Caller,
    guard: Option<Arc<Guard>>,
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
        Ok((first, EndOfBody::Yes)) => return Ok(first.map_or_else(Body::empty, Body::from)),
        Ok((first, EndOfBody::No)) => first,
        Err(failure) => return Err((Box::new(failure), Body::from_stream(intake.parts))),
    };
    let following = stream::try_unfold(intake, |mut intake: Intake| async move {
        intake.on_decoded();
        let next = intake.next(MemoryWait::UntilDeadline).await?;
        Ok::<_, Status>(next.map(|message| (message, intake)))
    });
    let messages = stream::iter(first.map(Ok)).chain(following);
    Ok(Body::from_stream(messages))
}

/// Whether to wait for free memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemoryWait {
    None,
    UntilDeadline,
}

/// Whether a message is the entire request body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EndOfBody {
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
    async fn first(&mut self) -> Result<(Option<Bytes>, EndOfBody), Failure> {
        let first = self.next(MemoryWait::None).await?;
        let is_small = first.as_ref().is_some_and(|message| message.len() <= SMALL_BYTES);
        if self.method.is_stream || !is_small || !self.rest.is_empty() {
            return Ok((first, EndOfBody::No));
        }
        while let Some(part) = self.next_part().await? {
            if !part.is_empty() {
                self.rest = part;
                return Ok((first, EndOfBody::No));
            }
        }
        if let Some((lease, _)) = self.decoding.take() {
            self.caller.hold(lease);
        }
        Ok((first, EndOfBody::Yes))
    }

    /// The next message as it was sent, with its header; `None` at the end.
    async fn next(&mut self, wait: MemoryWait) -> Result<Option<Bytes>, Failure> {
        match self.next_frame(wait).await? {
            Some((frame, Some(lease))) => {
                let (frame, decoded) =
                    prepare((self.method, self.encoding), frame, &lease, self.guard.as_deref())?;
                self.decoding = Some((lease, decoded));
                Ok(Some(frame))
            }
            other => Ok(other.map(|(frame, _)| frame)),
        }
    }

    /// Receives the next message with its header; `None` at the end. It has no lease if its header is incomplete or if it is too
    /// long, and is then only a part.
    async fn next_frame(&mut self, wait: MemoryWait) -> Result<Option<(Bytes, Option<Lease>)>, Failure> {
        let mut frame = std::mem::take(&mut self.rest);
        while frame.len() < HEADER_BYTES {
            match self.next_part().await? {
                Some(part) if frame.is_empty() => frame = part,
                Some(part) => {
                    let mut joined = BytesMut::from(&frame[..]);
                    joined.extend_from_slice(&part);
                    frame = joined.freeze();
                }
                None => return Ok((!frame.is_empty()).then_some((frame, None))),
            }
        }
        let length = HEADER_BYTES + (&frame[1..HEADER_BYTES]).get_u32() as usize;
        if length > HEADER_BYTES + MESSAGE_BYTES_MAX {
            return Ok(Some((frame, None)));
        }
        // The bytes are in memory twice: in this buffer and in the decoder's.
        let buffered = 2 * length as u64;
        let lease = reserve_memory(&self.budget, &self.caller, buffered, wait).await?;
        if frame.len() < length {
            let mut buffer = BytesMut::with_capacity(length);
            buffer.extend_from_slice(&frame);
            while buffer.len() < length {
                match self.next_part().await? {
                    Some(part) => buffer.extend_from_slice(&part),
                    // The decoder reports the incomplete message.
                    None => break,
                }
            }
            frame = buffer.freeze();
        }
        self.rest = frame.split_off(length.min(frame.len()));
        Ok(Some((frame, Some(lease))))
    }

    /// Called when the decoder has taken the last message. A single message is the whole request, and stays in memory until it is
    /// complete. For messages of a stream, the code that processes them reserves its own memory.
    fn on_decoded(&mut self) {
        if let Some((lease, decoded)) = self.decoding.take()
            && !self.method.is_stream
        {
            lease.shrink_to(decoded);
            self.caller.hold(lease);
        }
    }

    async fn next_part(&mut self) -> Result<Option<Bytes>, Failure> {
        self.parts.next().await.transpose().map_err(body_failure)
    }
}

/// Decompresses, translates and authorizes a framed message, and reserves memory for decoding it. Returns it with its decoded size.
fn prepare(
    (method, encoding): (Method, Option<Encoding>),
    mut frame: Bytes,
    lease: &Lease,
    guard: Option<&Guard>,
) -> Result<(Bytes, u64), Failure> {
    if let Some(encoding) = encoding
        && frame.first() == Some(&COMPRESSED)
    {
        frame = decompress(encoding, &frame, lease)?;
    }
    if let Some(guard) = guard {
        frame = guard.resolve_names(frame)?;
    }
    let message = &frame[HEADER_BYTES.min(frame.len())..];
    if let Some(guard) = guard {
        guard.check(message)?;
    }
    let decoded = method.decoded_size(message);
    lease.resize(RECEIVING, 2 * frame.len() as u64 + decoded)?;
    Ok((frame, decoded))
}

/// Decompresses a framed message.
fn decompress(encoding: Encoding, message: &[u8], lease: &Lease) -> Result<Bytes, Failure> {
    let reserve = |bytes| lease.grow(RECEIVING, bytes);
    let data = message.get(HEADER_BYTES..).unwrap_or_default();
    let original = encoding.inflate(data, MESSAGE_BYTES_MAX, reserve)?;
    let mut plain = BytesMut::with_capacity(HEADER_BYTES + original.len());
    plain.put_u8(0);
    plain.put_u32(u32::try_from(original.len()).unwrap_or(u32::MAX));
    plain.extend_from_slice(&original);
    Ok(plain.freeze())
}

/// Reserves memory for receiving a message. This is a separate function because a body cannot be shared between threads.
async fn reserve_memory(
    budget: &Budget,
    caller: &Caller,
    buffered: u64,
    wait: MemoryWait,
) -> Result<Lease, Failure> {
    let holder = caller.holder();
    match wait {
        MemoryWait::None => budget.reserve(holder, RECEIVING, buffered),
        MemoryWait::UntilDeadline => {
            // Waits for the memory that numbers need after decoding, so that the message is not rejected after the wait.
            let expected = (buffered / 2 * EXPANSION).min(budget.caller_limit());
            budget
                .reserve_or_wait(holder, RECEIVING, expected.max(buffered), caller.deadline)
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
    async fn messages_pass_unchanged_and_only_unary_requests_hold_memory() {
        let budget = Budget::new("requests", 1 << 20, 1 << 20);
        let sent = [message(100), message(3)].concat();
        for (method, holds_memory) in [(PUSH, true), (PUSH_STREAM, false)] {
            for size in [1, 7, 64, 10_000] {
                let caller = Caller::internal("test");
                let body = receive(&budget, &caller, None, (method, None), body(&sent, size)).await;
                let output: Vec<Bytes> = body.unwrap().into_data_stream().try_collect().await.unwrap();
                let output: Vec<u8> = output.iter().flatten().copied().collect();
                assert_eq!(output, sent);
                assert_eq!(budget.used() > 0, holds_memory, "{method}");
                drop(caller);
                assert_eq!(budget.used(), 0);
            }
        }
    }

    #[tokio::test]
    async fn oversized_message_is_rejected_before_decoding() {
        let budget = Budget::new("requests", 1 << 20, 1 << 20);
        let caller = Caller::internal("test");
        let sent = message(100_000);
        assert!(sent.len() < 256 << 10, "small on the wire");
        let (error, _) = receive(&budget, &caller, None, (PUSH, None), body(&sent, 4_096))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("send it in smaller parts"), "{error}");
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn compressed_message_is_decompressed_and_charged_at_full_size() {
        let budget = Budget::new("requests", 8 << 20, 8 << 20);
        let plain = message(10_000);
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&plain[HEADER_BYTES..]).unwrap();
        let data = gzip.finish().unwrap();
        assert!(data.len() < plain.len() / 10, "nulls compress well");
        let length = u32::try_from(data.len()).unwrap().to_be_bytes();
        let sent = [vec![COMPRESSED], length.to_vec(), data].concat();
        let caller = Caller::internal("test");
        let framing = (PUSH, Some(Encoding::Gzip));
        let received = receive(&budget, &caller, None, framing, body(&sent, 64)).await;
        let output: Vec<Bytes> = received.unwrap().into_data_stream().try_collect().await.unwrap();
        assert_eq!(output.concat(), plain);
        assert!(budget.used() > 24 * 10_000, "{}", budget.used());
    }
}
