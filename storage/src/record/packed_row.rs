//! Packed row format. Any column can be read by position without decoding the others.
//!
//! ```text
//! flags u8 | schema version u32 | event time i64 | created time i64 | log index u64 | ordinal u32 | columns u32
//! | producer id, 8 bytes, if flagged | length u32 and marker of a partial row, if flagged
//! | a nibble per column: 0 null, else its type | 8 bytes per column: the value, or offset u32 and length u32 | strings and bytes
//! ```
//!
//! All numbers are little-endian. The nibbles serve as both null bitmap and type tags (see [`DataType::tag`]), so a row can be
//! read without its schema.

use covey_state::partial::Partial;
use covey_state::producer::ProducerId;
use covey_state::row::Columns;
use covey_state::value::Content;
use covey_state::{DataType, Row, Timestamp, Value};

use crate::checksum::CHECKSUM_BYTES;

/// The size of the fixed fields.
const HEADER_BYTES: usize = 37;
/// The bytes of a column's slot.
const SLOT_BYTES: usize = 8;
/// The flags of a row without optional fields.
const NO_FLAGS: u8 = 0;
/// A producer id follows the header. Written since cluster version 3.
const HAS_PRODUCER: u8 = 1;
/// The marker of a partial row follows. Written since cluster version 4.
const IS_PARTIAL: u8 = 2;

/// The type nibble for null.
const NULL: u8 = 0;
const INT64: u8 = DataType::Int64.tag();
const FLOAT64: u8 = DataType::Float64.tag();
const FLOAT32: u8 = DataType::Float32.tag();

/// Packs `row` after `prefix`. Reserves capacity for the checksum, unless there are variable-length values.
pub(super) fn pack(prefix: &[u8], row: &Row) -> Vec<u8> {
    let columns = row.values.len() * (SLOT_BYTES + 1);
    let (flags, producer) = match &row.producer {
        Some(ProducerId(id)) => (HAS_PRODUCER, id.as_slice()),
        None => (NO_FLAGS, [].as_slice()),
    };
    let mut out = Vec::with_capacity(prefix.len() + HEADER_BYTES + producer.len() + columns + CHECKSUM_BYTES);
    out.extend_from_slice(prefix);
    out.push(flags | row.partial.as_ref().map_or(NO_FLAGS, |_| IS_PARTIAL));
    out.extend_from_slice(&row.schema_version.to_le_bytes());
    out.extend_from_slice(&row.event_time.micros().to_le_bytes());
    out.extend_from_slice(&row.created_time.micros().to_le_bytes());
    out.extend_from_slice(&row.log_index.to_le_bytes());
    out.extend_from_slice(&row.ordinal.to_le_bytes());
    out.extend_from_slice(&to_u32(row.values.len()).to_le_bytes());
    out.extend_from_slice(producer);
    if let Some(marker) = row.partial.as_deref().map(Partial::to_bytes) {
        out.extend_from_slice(&to_u32(marker.len()).to_le_bytes());
        out.extend_from_slice(&marker);
    }
    for pair in row.values.chunks(2) {
        let high = pair.get(1).map_or(NULL, type_number);
        out.push(high << 4 | type_number(&pair[0]));
    }
    let mut heap = Vec::new();
    for value in &row.values {
        out.extend_from_slice(&slot(value, &mut heap));
    }
    out.extend_from_slice(&heap);
    out
}

/// Narrows a count or offset within a row.
fn to_u32(count: usize) -> u32 {
    u32::try_from(count).expect("a row fits in a log entry, which is far below 4 GiB")
}

fn type_number(value: &Value) -> u8 {
    value.data_type().map_or(NULL, DataType::tag)
}

fn slot(value: &Value, heap: &mut Vec<u8>) -> [u8; SLOT_BYTES] {
    match value.content() {
        Content::Null => [0; SLOT_BYTES],
        Content::Bits(bits) => bits.to_le_bytes(),
        Content::Text(text) => heap_slot(text.as_bytes(), heap),
        Content::Bytes(bytes) => heap_slot(bytes, heap),
    }
}

/// Appends a variable-length value to the heap and returns a slot with its offset and length.
fn heap_slot(bytes: &[u8], heap: &mut Vec<u8>) -> [u8; SLOT_BYTES] {
    let offset = to_u32(heap.len());
    let length = to_u32(bytes.len());
    heap.extend_from_slice(bytes);
    (u64::from(length) << 32 | u64::from(offset)).to_le_bytes()
}

/// A row in its packed form, read in place.
#[derive(Debug, Clone, Copy)]
pub struct PackedRow<'a> {
    header: &'a [u8; HEADER_BYTES],
    producer: Option<ProducerId>,
    marker: Option<&'a [u8]>,
    types: &'a [u8],
    slots: &'a [u8],
    heap: &'a [u8],
}

impl<'a> PackedRow<'a> {
    /// Parses a packed row.
    pub fn new(bytes: &'a [u8]) -> Result<Self, String> {
        let parts = || {
            let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
            let columns = usize::try_from(u32::from_le_bytes(*header.last_chunk()?)).ok()?;
            let (producer, rest) = match header[0] & HAS_PRODUCER {
                HAS_PRODUCER => rest
                    .split_first_chunk()
                    .map(|(id, rest)| (Some(ProducerId(*id)), rest))?,
                _ => (None, rest),
            };
            let (marker, rest) = match header[0] & IS_PARTIAL {
                IS_PARTIAL => {
                    let (length, rest) = rest.split_first_chunk()?;
                    let (marker, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
                    (Some(marker), rest)
                }
                _ => (None, rest),
            };
            let (types, rest) = rest.split_at_checked(columns.div_ceil(2))?;
            let (slots, heap) = rest.split_at_checked(columns.checked_mul(SLOT_BYTES)?)?;
            Some(Self {
                header,
                producer,
                marker,
                types,
                slots,
                heap,
            })
        };
        let row = parts().ok_or_else(|| format!("its row of {} bytes is truncated", bytes.len()))?;
        match row.header[0] {
            flags if flags & !(HAS_PRODUCER | IS_PARTIAL) == NO_FLAGS => Ok(row),
            flags => Err(format!("its row has the unknown flags {flags:#04x}")),
        }
    }

    fn field<const N: usize>(&self, offset: usize) -> [u8; N] {
        *self.header[offset..]
            .first_chunk()
            .expect("every field is inside the header")
    }

    pub const fn columns(&self) -> usize {
        self.slots.len() / SLOT_BYTES
    }

    /// The value of the column at a position; `None` past the last one.
    pub fn column(&self, position: usize) -> Result<Option<Value>, String> {
        (position < self.columns())
            .then(|| self.value(position))
            .transpose()
    }

    /// The type nibble and the slot at `position`, which must be in bounds.
    #[inline]
    fn cell(&self, position: usize) -> (u8, u64) {
        let slot = u64::from_le_bytes(self.slots.as_chunks().0[position]);
        (self.types[position / 2] >> (position % 2 * 4) & 0x0f, slot)
    }

    /// The value at `position`, which must be in bounds.
    #[inline]
    fn value(&self, position: usize) -> Result<Value, String> {
        let (tag, slot) = self.cell(position);
        match tag {
            NULL => Ok(Value::Null),
            number => {
                match DataType::from_tag(number).and_then(|data_type| Value::from_bits(data_type, slot)) {
                    Some(inline) => Ok(inline),
                    None => self.heap_value(position, number, slot),
                }
            }
        }
    }

    /// Reads a variable-length value from the heap that follows the slots.
    fn heap_value(&self, position: usize, number: u8, slot: u64) -> Result<Value, String> {
        let offset = (slot & u64::from(u32::MAX)) as usize;
        let length = (slot >> 32) as usize;
        self.heap
            .get(offset..offset.saturating_add(length))
            .and_then(|bytes| Value::from_bytes(number, bytes))
            .ok_or_else(|| {
                format!("its column {position} of type {number} has invalid data at offset {offset}, length {length}")
            })
    }

    /// The whole row.
    pub fn unpack(&self) -> Result<Row, String> {
        let mut row = Row::default();
        self.unpack_into(Columns::All, &mut row)?;
        Ok(row)
    }

    /// Unpacks into `row`. Unselected columns are null.
    pub fn unpack_into(&self, columns: Columns<'_>, row: &mut Row) -> Result<(), String> {
        row.schema_version = u32::from_le_bytes(self.field(1));
        row.event_time = Timestamp::from_micros(i64::from_le_bytes(self.field(5)));
        row.created_time = Timestamp::from_micros(i64::from_le_bytes(self.field(13)));
        row.log_index = u64::from_le_bytes(self.field(21));
        row.ordinal = u32::from_le_bytes(self.field(29));
        row.producer = self.producer;
        let marker = |bytes| Partial::from_bytes(bytes).ok_or("its marker of a partial row is malformed");
        row.partial = self.marker.map(marker).transpose()?;
        match columns {
            Columns::Only(selected) if !selected.iter().copied().eq(0..self.columns()) => {
                row.values.clear();
                row.values.resize_with(self.columns(), || Value::Null);
                for position in selected {
                    if let Some(value) = row.values.get_mut(*position) {
                        self.unpack_value(*position, value)?;
                    }
                }
            }
            Columns::Only(_) | Columns::All => {
                row.values.resize_with(self.columns(), || Value::Null);
                for (position, value) in row.values.iter_mut().enumerate() {
                    self.unpack_value(position, value)?;
                }
            }
        }
        Ok(())
    }

    /// Numbers are written in place, usually over the previous row's. Copying a value that was just built on the stack stalls the CPU.
    #[inline(always)]
    fn unpack_value(&self, position: usize, value: &mut Value) -> Result<(), String> {
        let (tag, bits) = self.cell(position);
        match (tag, &mut *value) {
            (INT64, Value::Int64(number)) => *number = bits.cast_signed(),
            (FLOAT64, Value::Float64(number)) => *number = f64::from_bits(bits),
            (FLOAT32, Value::Float32(number)) => *number = f32::from_bits(bits as u32),
            (INT64, Value::Null) => *value = Value::Int64(bits.cast_signed()),
            (FLOAT64, Value::Null) => *value = Value::Float64(f64::from_bits(bits)),
            (FLOAT32, Value::Null) => *value = Value::Float32(f32::from_bits(bits as u32)),
            _ => *value = self.value(position)?,
        }
        Ok(())
    }
}
