//! Converts between Arrow IPC streams and Flight messages, which carry metadata and body separately.

use arrow_flight::FlightData;
use bytes::{BufMut as _, Bytes};
use covey_http::arrow_table::stream::{CONTINUATION_MARKER, next_message};
use covey_runtime::error::Failure;

/// Metadata is padded to a multiple of this.
const ALIGNMENT: usize = 8;

/// Joins messages into an IPC stream.
pub(super) fn join<'a>(messages: impl IntoIterator<Item = &'a FlightData>) -> Bytes {
    let mut stream = Vec::new();
    for FlightData {
        data_header,
        data_body,
        ..
    } in messages
    {
        let length = data_header.len().next_multiple_of(ALIGNMENT);
        stream.put_slice(&CONTINUATION_MARKER);
        stream.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
        stream.put_slice(data_header);
        stream.put_bytes(0, length - data_header.len());
        stream.put_slice(data_body);
    }
    stream.into()
}

/// The messages of a stream that this node has written.
pub(super) fn split(stream: &Bytes) -> Result<Vec<FlightData>, Failure> {
    let (mut rest, mut messages) = (&stream[..], Vec::new());
    loop {
        let before = rest;
        let found = next_message(&mut rest)
            .map_err(|reason| Failure::internal("writing a response as Arrow", reason))?;
        let Some((_, body)) = found else {
            return Ok(messages);
        };
        let header =
            &before[CONTINUATION_MARKER.len() + size_of::<u32>()..before.len() - rest.len() - body.len()];
        messages.push(FlightData {
            data_header: stream.slice_ref(header),
            data_body: stream.slice_ref(body),
            ..FlightData::default()
        });
    }
}
