//! One column of values with random access. It needs no schema, and its values may have different types.
//!
//! ```text
//! scale u8 | type tags | payloads | entries, varint | if entries > 0: end offsets | dictionary bytes
//! ```
//!
//! Tags, payloads and offsets are [packed integers](super::packing). The payload of a variable-length value is its index in the
//! dictionary. If all floats of the column are short decimals, as prices are, their payload is the value times `10^scale`.

use std::collections::BTreeMap;

use super::MalformedBlock;
use super::packing::{self, Integers};
use crate::value::{Content, DataType, Value};

/// The divisor of each scale.
const POWERS: [f64; 10] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// The scale of a column whose floats are stored as their bits.
const UNSCALED: u8 = 0x7f;
/// The type tag of null.
const NULL: u8 = 0;

/// Appends `values` to `out`. The reader must know how many there are.
pub fn write<'a>(values: impl Iterator<Item = &'a Value> + Clone, out: &mut Vec<u8>) {
    let scale = scale_of(values.clone());
    let power = POWERS.get(usize::from(scale)).copied();
    let (mut dictionary, mut ends, mut heap) = (BTreeMap::new(), Vec::new(), Vec::new());
    let mut entry = |bytes: &'a [u8]| {
        *dictionary.entry(bytes).or_insert_with(|| {
            heap.extend_from_slice(bytes);
            ends.push(heap.len() as i64);
            ends.len() as i64 - 1
        })
    };
    let count = values.size_hint().0;
    let (mut tags, mut payloads) = (Vec::with_capacity(count), Vec::with_capacity(count));
    for value in values {
        tags.push(i64::from(value.data_type().map_or(NULL, DataType::tag)));
        payloads.push(match (value, power) {
            (Value::Float64(number), Some(power)) => mantissa(*number, power),
            (Value::Float32(number), Some(power)) => mantissa(f64::from(*number), power),
            (Value::Int32(number) | Value::Date(number), _) => i64::from(*number),
            _ => match value.content() {
                Content::Null => 0,
                Content::Bits(bits) => bits.cast_signed(),
                Content::Text(text) => entry(text.as_bytes()),
                Content::Bytes(bytes) => entry(bytes),
            },
        });
    }
    // Nulls repeat another payload, so that they do not widen the range.
    if let Some(first) = tags.iter().position(|tag| *tag != 0).map(|index| payloads[index]) {
        let nulls = payloads.iter_mut().zip(&tags).filter(|(_, tag)| **tag == 0);
        nulls.for_each(|(payload, _)| *payload = first);
    }
    out.push(scale);
    packing::write(&tags, out);
    packing::write(&payloads, out);
    packing::write_varint(ends.len() as u64, out);
    if !ends.is_empty() {
        packing::write(&ends, out);
        out.extend_from_slice(&heap);
    }
}

/// The smallest scale at which every float is restored bit for bit.
fn scale_of<'a>(values: impl Iterator<Item = &'a Value> + Clone) -> u8 {
    let is_exact = |value: &Value, power: f64| match value {
        Value::Float64(number) => unscale(mantissa(*number, power), power).to_bits() == number.to_bits(),
        Value::Float32(number) => {
            (unscale(mantissa(f64::from(*number), power), power) as f32).to_bits() == number.to_bits()
        }
        _ => true,
    };
    let mut scales = (0..).zip(POWERS);
    let found = scales.find(|(_, power)| values.clone().all(|value| is_exact(value, *power)));
    found.map_or(UNSCALED, |(scale, _)| scale)
}

#[inline]
fn mantissa(number: f64, power: f64) -> i64 {
    (number * power + 0.5_f64.copysign(number)) as i64
}

#[inline]
fn unscale(mantissa: i64, power: f64) -> f64 {
    mantissa as f64 / power
}

/// A column that [`write()`] has encoded.
#[derive(Debug, Clone, Copy)]
pub struct Column<'a> {
    power: Option<f64>,
    tags: Integers<'a>,
    payloads: Integers<'a>,
    dictionary: Option<Dictionary<'a>>,
}

#[derive(Debug, Clone, Copy)]
struct Dictionary<'a> {
    entries: usize,
    ends: Integers<'a>,
    heap: &'a [u8],
}

impl<'a> Column<'a> {
    /// Reads a column of `count` values from the front of `input`, in constant time.
    #[inline]
    pub fn read(input: &mut &'a [u8], count: usize) -> Result<Self, MalformedBlock> {
        let scale = packing::read_count(input, usize::from(UNSCALED))?;
        let (tags, payloads) = (Integers::read(input, count)?, Integers::read(input, count)?);
        let dictionary = match packing::read_count(input, count)? {
            0 => None,
            entries => {
                let ends = Integers::read(input, entries)?;
                let length = usize::try_from(ends.get(entries - 1)).map_err(|_| MalformedBlock)?;
                let heap = input.split_off(..length).ok_or(MalformedBlock)?;
                Some(Dictionary { entries, ends, heap })
            }
        };
        Ok(Self {
            power: POWERS.get(scale).copied(),
            tags,
            payloads,
            dictionary,
        })
    }

    /// The value at `index`, which must be less than their count.
    #[inline]
    pub fn get(&self, index: usize) -> Result<Value, MalformedBlock> {
        let tag = u8::try_from(self.tags.get(index)).map_err(|_| MalformedBlock)?;
        if tag == NULL {
            return Ok(Value::Null);
        }
        let payload = self.payloads.get(index);
        match (DataType::from_tag(tag), self.power) {
            (Some(DataType::Float64), Some(power)) => Ok(Value::Float64(unscale(payload, power))),
            (Some(DataType::Float32), Some(power)) => Ok(Value::Float32(unscale(payload, power) as f32)),
            (data_type, _) => data_type
                .and_then(|data_type| Value::from_bits(data_type, payload.cast_unsigned()))
                .or_else(|| Value::from_bytes(tag, self.dictionary?.get(payload)?))
                .ok_or(MalformedBlock),
        }
    }
}

impl<'a> Dictionary<'a> {
    fn get(&self, entry: i64) -> Option<&'a [u8]> {
        let entry = usize::try_from(entry)
            .ok()
            .filter(|entry| *entry < self.entries)?;
        let start = entry.checked_sub(1).map_or(0, |previous| self.ends.get(previous));
        let end = self.ends.get(entry);
        self.heap
            .get(usize::try_from(start).ok()?..usize::try_from(end).ok()?)
    }
}
