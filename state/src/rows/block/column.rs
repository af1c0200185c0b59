//! One column of values with random access. It needs no schema, and its values may have different types.
//!
//! ```text
//! scale u8 | type tags | payloads | entries, varint | if entries > 0: end offsets | dictionary bytes
//! ```
//!
//! Tags, payloads and offsets are [packed integers](super::packing). The payload of a variable-length value is its index in the
//! dictionary. If all floats of the column are short decimals, as prices are, their payload is the value times `10^scale`.

use std::ops::Range;

use super::MalformedBlock;
use super::dictionary::DictionaryWriter;
use super::packing::{self, Integers};
use crate::id::Timestamp;
use crate::value::{Content, DataType, Value};

/// The divisor of each scale.
const POWERS: [f64; 10] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// The scale of a column whose floats are stored as their bits.
const UNSCALED: u8 = 0x7f;
/// The type tag of null.
const NULL: u8 = 0;
const BOOL: u8 = DataType::Bool.tag();
const INT64: u8 = DataType::Int64.tag();
const FLOAT64: u8 = DataType::Float64.tag();
const FLOAT32: u8 = DataType::Float32.tag();
const STRING: u8 = DataType::String.tag();
const TIMESTAMP: u8 = DataType::Timestamp.tag();

/// Appends `values` to `out`, and returns their [`Value::content_bytes`]. The reader must know how many there are.
pub fn write<'a>(values: impl Iterator<Item = &'a Value>, out: &mut Vec<u8>) -> usize {
    let mut dictionary = DictionaryWriter::default();
    let mut content_bytes = 0;
    let mut entry = |bytes: &'a [u8]| {
        content_bytes += bytes.len();
        dictionary.index(bytes)
    };
    let count = values.size_hint().0;
    let mut tags = Vec::with_capacity(count);
    let mut payloads = Vec::with_capacity(count);
    for value in values {
        let (tag, payload) = match value {
            Value::Int64(number) => (INT64, *number),
            Value::Float64(number) => (FLOAT64, number.to_bits().cast_signed()),
            Value::Bool(flag) => (BOOL, i64::from(*flag)),
            Value::String(text) => (STRING, entry(text.as_bytes())),
            _ => {
                let payload = match (value, value.content()) {
                    (Value::Int32(number) | Value::Date(number), _) => i64::from(*number),
                    (_, Content::Null) => 0,
                    (_, Content::Bits(bits)) => bits.cast_signed(),
                    (_, Content::Text(text)) => entry(text.as_bytes()),
                    (_, Content::Bytes(bytes)) => entry(bytes),
                };
                (value.data_type().map_or(NULL, DataType::tag), payload)
            }
        };
        tags.push(tag);
        payloads.push(payload);
    }
    out.push(scale_floats(&tags, &mut payloads));
    write_tags(&tags, &mut payloads, out);
    packing::write(&payloads, out);
    dictionary.write(out);
    content_bytes
}

/// Writes the tags. Nulls repeat another payload, so that they do not widen the range.
fn write_tags(tags: &[u8], payloads: &mut [i64], out: &mut Vec<u8>) {
    let first = tags.first().copied().unwrap_or(NULL);
    if tags.iter().fold(0, |others, tag| others | (tag ^ first)) == 0 {
        return packing::write(&[first.into()], out);
    }
    let filler = tags
        .iter()
        .position(|tag| *tag != NULL)
        .map_or(0, |index| payloads[index]);
    let nulls = payloads.iter_mut().zip(tags).filter(|(_, tag)| **tag == NULL);
    nulls.for_each(|(payload, _)| *payload = filler);
    packing::write(&tags.iter().copied().map(i64::from).collect::<Vec<_>>(), out);
}

/// Replaces the bits of floats with mantissas at the smallest scale that restores them all, and returns that scale.
fn scale_floats(tags: &[u8], payloads: &mut Vec<i64>) -> u8 {
    if !tags.contains(&FLOAT64) && !tags.contains(&FLOAT32) {
        return 0;
    }
    let mut scaled = Vec::with_capacity(payloads.len());
    for (scale, power) in (0..).zip(POWERS) {
        scaled.clear();
        scaled.extend(tags.iter().zip(&*payloads).map_while(|(tag, bits)| {
            match *tag {
                FLOAT64 => Some(mantissa(f64::from_bits(bits.cast_unsigned()), power))
                    .filter(|it| unscale(*it, power).to_bits().cast_signed() == *bits),
                FLOAT32 => Some(mantissa(f32::from_bits(*bits as u32).into(), power))
                    .filter(|it| i64::from((unscale(*it, power) as f32).to_bits()) == *bits),
                _ => Some(*bits),
            }
        }));
        if scaled.len() == payloads.len() {
            *payloads = scaled;
            return scale;
        }
    }
    UNSCALED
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
        let tags = Integers::read(input, count)?;
        let payloads = Integers::read(input, count)?;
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

    /// Passes the value at `index`, which must be less than their count, to `store`. Building common values at their destination
    /// takes a fraction of the time of returning them.
    #[inline(always)]
    pub fn get(&self, index: usize, store: impl FnOnce(Value)) -> Result<(), MalformedBlock> {
        let tag = u8::try_from(self.tags.get(index)).map_err(|_| MalformedBlock)?;
        let payload = self.payloads.get(index);
        match (tag, self.power) {
            (NULL, _) => store(Value::Null),
            (INT64, _) => store(Value::Int64(payload)),
            (BOOL, _) => store(Value::Bool(payload != 0)),
            (TIMESTAMP, _) => store(Value::Timestamp(Timestamp::from_micros(payload))),
            (FLOAT64, Some(power)) => store(Value::Float64(unscale(payload, power))),
            (FLOAT64, None) => store(Value::Float64(f64::from_bits(payload.cast_unsigned()))),
            _ => store(self.other(tag, payload)?),
        }
        Ok(())
    }

    /// Visits the value for each item, which comes with its index. Strings are validated together and share one allocation.
    #[inline]
    pub(crate) fn for_each<T>(
        self,
        items: impl Iterator<Item = (usize, T)>,
        mut visit: impl FnMut(T, &Value),
    ) -> Result<(), MalformedBlock> {
        let strings = self
            .dictionary
            .and_then(|it| Some((it, std::str::from_utf8(it.heap).ok()?)));
        let mut value = Value::Null;
        for (index, item) in items {
            if let (Some((dictionary, heap)), Value::String(text)) = (&strings, &mut value)
                && self.tags.get(index) == i64::from(STRING)
            {
                let range = dictionary.range(self.payloads.get(index));
                text.clear();
                text.push_str(range.and_then(|range| heap.get(range)).ok_or(MalformedBlock)?);
            } else {
                self.get(
                    index,
                    #[inline(always)]
                    |decoded| value.overwrite(decoded),
                )?;
            }
            visit(item, &value);
        }
        Ok(())
    }

    /// Appends the first `count` values as windows aggregate them: NaN for null, and 0 for a value that is not a number.
    pub(crate) fn append_numbers(&self, count: usize, out: &mut Vec<f64>) -> Result<(), MalformedBlock> {
        // All values are first decoded as one type, and those of other types are then corrected.
        let first = (0..count)
            .map(|index| self.tags.get(index))
            .find(|tag| *tag != i64::from(NULL));
        let start = out.len();
        let mut assumed = first.and_then(|tag| u8::try_from(tag).ok()).unwrap_or(NULL);
        match (assumed, self.power) {
            (INT64, _) => self.payloads.append(count, |it| it as f64, out),
            (BOOL, _) => self.payloads.append(count, |it| f64::from(it != 0), out),
            (FLOAT64, Some(power)) => self.payloads.append(count, |it| unscale(it, power), out),
            (FLOAT64, None) => self
                .payloads
                .append(count, |it| f64::from_bits(it.cast_unsigned()), out),
            _ => {
                assumed = NULL;
                out.resize(start + count, f64::NAN);
            }
        }
        if self.tags.constant() == Some(i64::from(assumed)) {
            return Ok(());
        }
        for (index, number) in out[start..].iter_mut().enumerate() {
            if self.tags.get(index) != i64::from(assumed) {
                self.get(
                    index,
                    #[inline(always)]
                    |value| {
                        *number = if value.is_null() { f64::NAN } else { value.as_number().unwrap_or(0.0) }
                    },
                )?;
            }
        }
        Ok(())
    }

    /// If all values are valid strings, the dictionary and each value's index in it.
    pub(crate) fn strings(&self) -> Option<(Vec<&'a str>, Integers<'a>)> {
        let dictionary = self.dictionary?;
        if self.tags.constant() != Some(i64::from(STRING)) {
            return None;
        }
        let text = |entry: usize| std::str::from_utf8(dictionary.get(entry as i64)?).ok();
        Some((
            (0..dictionary.entries).map(text).collect::<Option<_>>()?,
            self.payloads,
        ))
    }

    /// The payload at `index` in a column of integers; `None` for null.
    #[inline]
    pub(super) fn integer(&self, index: usize) -> Option<i64> {
        (self.tags.get(index) != i64::from(NULL)).then(|| self.payloads.get(index))
    }

    fn other(&self, tag: u8, payload: i64) -> Result<Value, MalformedBlock> {
        match (DataType::from_tag(tag), self.power) {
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
        self.heap.get(self.range(entry)?)
    }

    #[inline(always)]
    fn range(&self, entry: i64) -> Option<Range<usize>> {
        let entry = usize::try_from(entry)
            .ok()
            .filter(|entry| *entry < self.entries)?;
        let start = entry.checked_sub(1).map_or(0, |previous| self.ends.get(previous));
        let end = self.ends.get(entry);
        Some(usize::try_from(start).ok()?..usize::try_from(end).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_reads_return_mixed_values() {
        let text = |text: &str| (Value::String(text.to_owned()), 0.0);
        let mut cases = [
            (Value::Null, f64::NAN),
            (Value::Float64(2.5), 2.5),
            (Value::Int64(-3), -3.0),
            (Value::Bool(true), 1.0),
            text("JFK"),
            text(""),
            text("é"),
            (Value::Bytes(b"JFK".to_vec().into()), 0.0),
        ];
        for _ in 0..cases.len() {
            cases.rotate_left(1);
            let mut bytes = Vec::new();
            let mut numbers = vec![7.0];
            write(cases.iter().map(|(value, _)| value), &mut bytes);
            let column = Column::read(&mut bytes.as_slice(), cases.len()).unwrap();
            let items = cases.iter().map(|(value, _)| value).enumerate();
            column
                .for_each(items, |expected, found| assert_eq!(found, expected))
                .unwrap();
            column.append_numbers(cases.len(), &mut numbers).unwrap();
            let expected = cases.iter().map(|(_, number)| number.to_bits());
            assert!(expected.eq(numbers[1..].iter().map(|number| number.to_bits())));
        }
    }
}
