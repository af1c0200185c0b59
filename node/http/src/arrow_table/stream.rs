//! An Arrow IPC stream from a client. The Arrow library trusts stream metadata, so it is validated before any batch is read.
//!
//! Invariant: opening a stream takes time and memory in proportion to its bytes, and reading it no more than `Stream::memory_bytes`.
//! Reading does not expand dictionaries or views.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_buffer::Buffer;
use arrow_ipc::convert::fb_to_schema;
use arrow_ipc::reader::{read_dictionary, read_record_batch};
use arrow_ipc::{CompressionType, DictionaryBatch, Message, MetadataVersion, root_as_message_with_opts};
use arrow_schema::{Schema, SchemaRef};
use flatbuffers::VerifierOptions;

use super::{layout, lz4};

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
pub(super) const COPIES: u64 = 3;
/// The length prefix of a buffer that is stored uncompressed in a compressed batch.
const NOT_COMPRESSED: i64 = -1;

/// The current dictionaries of a stream, by ID.
#[derive(Default)]
pub(super) struct Dictionaries {
    values: HashMap<i64, ArrayRef>,
    bytes: HashMap<i64, u64>,
}

impl Dictionaries {
    /// Their decompressed size.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.values().sum()
    }
}

/// A stream whose batches are not read yet.
pub(super) struct Stream<'a> {
    schema: SchemaRef,
    batches: Vec<Batch<'a>>,
}

/// A record batch, or the values of a dictionary.
struct Batch<'a> {
    metadata: arrow_ipc::RecordBatch<'a>,
    dictionary: Option<DictionaryBatch<'a>>,
    version: MetadataVersion,
    body: &'a [u8],
    /// The size of the body once it is decompressed.
    bytes: u64,
    /// The number of table rows, which is 0 for a dictionary.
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
            let dictionary = message.header_as_dictionary_batch();
            let metadata = message.header_as_record_batch().or_else(|| dictionary?.data());
            let metadata =
                metadata.ok_or("it has a message that is neither a record batch nor a dictionary")?;
            let rows = count(metadata.length())?;
            batches.push(Batch {
                rows: if dictionary.is_some() { 0 } else { rows },
                bytes: body_bytes(metadata, body)?,
                values: count_values(metadata)?,
                version: message.version(),
                metadata,
                dictionary,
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

    /// The decompressed size of its batches and dictionaries.
    pub(super) fn bytes(&self) -> u64 {
        self.batches
            .iter()
            .map(|batch| batch.bytes)
            .fold(0, u64::saturating_add)
    }

    /// The memory that its values take, in bytes, apart from the expansion of dictionaries and views.
    pub(super) fn memory_bytes(&self, dictionaries: &Dictionaries) -> u64 {
        let mut sizes = dictionaries.bytes.clone();
        let weight = |batch: &Batch<'_>| {
            let values = batch.rows.saturating_mul(self.schema.fields().len() as u64);
            let items = batch.values.saturating_sub(values).saturating_mul(ITEM_BYTES);
            // A delta copies its whole dictionary.
            let bytes = batch
                .update_size(&mut sizes)
                .unwrap_or(batch.bytes.saturating_mul(COPIES));
            values
                .saturating_mul(VALUE_BYTES)
                .saturating_add(items)
                .saturating_add(bytes)
        };
        self.batches.iter().map(weight).fold(0, u64::saturating_add)
    }

    /// Reads the record batches and updates the dictionaries. Checks all values, except that string views are read as binary
    /// views: checking them takes time in proportion to their expanded size, which is not known yet.
    pub(super) fn batches(&self, dictionaries: &mut Dictionaries) -> Result<Vec<RecordBatch>, String> {
        let fields = self
            .schema
            .fields()
            .iter()
            .map(|field| layout::with_binary_views(field));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let mut read = |batch: &Batch<'_>| {
            let body = Buffer::from_slice_ref(batch.body);
            let version = &batch.version;
            batch.update_size(&mut dictionaries.bytes);
            let known = &mut dictionaries.values;
            match batch.dictionary {
                Some(dictionary) => {
                    read_dictionary(&body, dictionary, &schema, known, version).map(|()| None)
                }
                None => read_record_batch(&body, batch.metadata, Arc::clone(&schema), known, None, version)
                    .map(Some),
            }
        };
        catch_panic(|| {
            let mut records = Vec::new();
            for batch in &self.batches {
                records.extend(read(batch).map_err(|error| error.to_string())?);
            }
            Ok(records)
        })
    }
}

impl Batch<'_> {
    /// If it replaces or extends a dictionary, updates and returns that dictionary's size.
    fn update_size(&self, sizes: &mut HashMap<i64, u64>) -> Option<u64> {
        let dictionary = self.dictionary?;
        let size = sizes.entry(dictionary.id()).or_default();
        *size = self
            .bytes
            .saturating_add(if dictionary.isDelta() { *size } else { 0 });
        Some(*size)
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

/// The decompressed size of a batch's body. Fails unless its buffers fit in the body, individually and in total.
fn body_bytes(batch: arrow_ipc::RecordBatch<'_>, body: &[u8]) -> Result<u64, String> {
    let codec = batch.compression().map(|compression| compression.codec());
    let mut used = 0_usize;
    let mut decompressed = 0_u64;
    for buffer in batch.buffers().iter().flatten() {
        let offset = count(buffer.offset())?;
        let length = count(buffer.length())?;
        let range = usize::try_from(offset)
            .ok()
            .zip(usize::try_from(offset + length).ok());
        let bytes = range.and_then(|(start, end)| body.get(start..end));
        let bytes = bytes.filter(|bytes| used + bytes.len() <= body.len());
        let bytes = bytes.ok_or("a batch's buffers exceed its body")?;
        used += bytes.len();
        if let Some(codec) = codec {
            decompressed = decompressed.saturating_add(buffer_bytes(codec, bytes)?);
        }
    }
    Ok(decompressed.max(body.len() as u64))
}

/// The decompressed size of a buffer. ZSTD decompression stops at the stated size, so only LZ4 is measured.
fn buffer_bytes(codec: CompressionType, buffer: &[u8]) -> Result<u64, &'static str> {
    const MALFORMED: &str = "a compressed buffer is malformed";
    if buffer.is_empty() {
        return Ok(0);
    }
    let (prefix, data) = buffer.split_first_chunk::<8>().ok_or(MALFORMED)?;
    let stated = match i64::from_le_bytes(*prefix) {
        NOT_COMPRESSED => return Ok(data.len() as u64),
        stated => count(stated)?,
    };
    if codec == CompressionType::LZ4_FRAME && stated > 0 && lz4::decompressed_bytes(data) != Some(stated) {
        Err(MALFORMED)
    } else {
        Ok(stated)
    }
}

/// Counts a batch's values.
fn count_values(batch: arrow_ipc::RecordBatch<'_>) -> Result<u64, String> {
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
