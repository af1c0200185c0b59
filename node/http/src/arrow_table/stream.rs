//! An Arrow IPC stream from a client. The Arrow library trusts stream metadata, so it is validated before any batch is read.
//!
//! Invariant: opening a stream takes time and memory in proportion to its bytes, and reading it no more than `Stream::memory_bytes`.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_buffer::Buffer;
use arrow_ipc::convert::fb_to_schema;
use arrow_ipc::reader::read_record_batch;
use arrow_ipc::{Message, MetadataVersion, root_as_message_with_opts};
use arrow_schema::SchemaRef;
use flatbuffers::VerifierOptions;

/// The continuation marker that precedes each message's metadata length.
pub const CONTINUATION_MARKER: [u8; 4] = [0xff; 4];
/// Metadata can reference the same bytes repeatedly. This limits its apparent size, as a multiple of its actual size.
const METADATA_EXPANSION_MAX: usize = 8;
const DEPTH_MAX: usize = 12;
/// The memory per value, for its wire and in-memory forms.
const VALUE_BYTES: u64 = 64;
/// The memory overhead per list item.
const ITEM_BYTES: u64 = 12;
/// A string's bytes are held in the batch, sometimes in a wider array, and in its value.
const COPIES: u64 = 3;

/// A stream whose batches are not read yet.
pub(super) struct Stream<'a> {
    schema: SchemaRef,
    batches: Vec<Batch<'a>>,
}

struct Batch<'a> {
    metadata: arrow_ipc::RecordBatch<'a>,
    version: MetadataVersion,
    body: &'a [u8],
    rows: u64,
    /// The number of values in all columns, including list items.
    values: u64,
}

impl<'a> Stream<'a> {
    /// Parses the schema and locates the batches.
    pub(super) fn open(mut bytes: &'a [u8]) -> Result<Self, String> {
        let schema = next_message(&mut bytes)?.and_then(|(message, _)| message.header_as_schema());
        let schema = schema.ok_or("it does not begin with a schema")?;
        let schema = Arc::new(catch_panic(|| Ok(fb_to_schema(schema)))?);
        let mut batches = Vec::new();
        while let Some((message, body)) = next_message(&mut bytes)? {
            let metadata = message.header_as_record_batch();
            let metadata = metadata.ok_or("it has dictionaries; cast their columns to the value type")?;
            batches.push(Batch {
                rows: count(metadata.length())?,
                values: count_values(metadata, body)?,
                version: message.version(),
                metadata,
                body,
            });
        }
        Ok(Self { schema, batches })
    }

    pub(super) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    pub(super) fn rows(&self) -> u64 {
        self.batches
            .iter()
            .map(|batch| batch.rows)
            .fold(0, u64::saturating_add)
    }

    /// The memory that its values take, in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        let weight = |batch: &Batch<'_>| {
            let values = batch.rows.saturating_mul(self.schema.fields().len() as u64);
            let items = batch.values.saturating_sub(values).saturating_mul(ITEM_BYTES);
            let bytes = COPIES * batch.body.len() as u64;
            values
                .saturating_mul(VALUE_BYTES)
                .saturating_add(items)
                .saturating_add(bytes)
        };
        self.batches.iter().map(weight).fold(0, u64::saturating_add)
    }

    /// Reads the batches, and checks all their values.
    pub(super) fn batches(&self) -> Result<Vec<RecordBatch>, String> {
        let read = |batch: &Batch<'_>| {
            let (body, schema) = (Buffer::from_slice_ref(batch.body), Arc::clone(&self.schema));
            let read = read_record_batch(
                &body,
                batch.metadata,
                schema,
                &HashMap::new(),
                None,
                &batch.version,
            );
            read.map_err(|error| error.to_string())
        };
        catch_panic(|| self.batches.iter().map(read).collect())
    }
}

/// Splits off the next message's metadata and body.
pub fn next_message<'a>(bytes: &mut &'a [u8]) -> Result<Option<(Message<'a>, &'a [u8])>, String> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut take = |length: Option<usize>| {
        let taken = length.and_then(|length| bytes.split_off(..length));
        taken.ok_or("it ends in the middle of a message")
    };
    if take(Some(CONTINUATION_MARKER.len()))? != CONTINUATION_MARKER {
        return Err("expected the Arrow IPC streaming format; the file format is not supported".to_owned());
    }
    let length = take(Some(4))?.try_into().map(u32::from_le_bytes);
    let metadata = take(length.ok().and_then(|length| length.try_into().ok()))?;
    if metadata.is_empty() {
        return Ok(None);
    }
    let options = VerifierOptions {
        max_depth: DEPTH_MAX,
        max_apparent_size: METADATA_EXPANSION_MAX * metadata.len(),
        ..VerifierOptions::default()
    };
    let message =
        root_as_message_with_opts(&options, metadata).map_err(|_| "a message has invalid metadata")?;
    Ok(Some((message, take(message.bodyLength().try_into().ok())?)))
}

/// Counts a batch's values. Fails unless its buffers fit in the body, individually and in total.
fn count_values(batch: arrow_ipc::RecordBatch<'_>, body: &[u8]) -> Result<u64, String> {
    if batch.compression().is_some() {
        return Err("it is compressed; use gRPC or HTTP compression instead".to_owned());
    }
    let (body_len, mut used) = (body.len() as u64, 0_u64);
    for buffer in batch.buffers().iter().flatten() {
        let length = count(buffer.length())?;
        used = used.saturating_add(length);
        if count(buffer.offset())? + length > body_len || used > body_len {
            return Err("a batch's buffers exceed its body".to_owned());
        }
    }
    let mut values = 0_u64;
    for node in batch.nodes().iter().flatten() {
        values = values.saturating_add(count(node.length())?);
    }
    Ok(values)
}

fn count(number: i64) -> Result<u64, &'static str> {
    u64::try_from(number).map_err(|_| "a batch has a negative length")
}

/// The Arrow library panics on some malformed input.
fn catch_panic<T>(read: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let read = catch_unwind(AssertUnwindSafe(read));
    read.unwrap_or_else(|_| Err("the stream is malformed".to_owned()))
}
