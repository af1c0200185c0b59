//! Divides the entities of a view into key ranges with similar numbers of examples. Pure.
//!
//! Unlike a hash, ranges keep neighbors in storage together. They affect only the speed of a join, so nulls and mistyped keys may be
//! in any range.

use std::cmp::Ordering;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{ArrayRef, StringArray};
use covey_state::DataType;
use covey_state::entity::KeyPart;

use crate::dataset::prefix::Prefix;

/// The number of sampled keys for each range.
pub(super) const SAMPLES_PER_RANGE: usize = 64;

/// The first key of each range but the first, ascending.
pub(super) struct KeyRanges(Vec<Vec<KeyPart>>);

enum KeyColumn<'a> {
    Int64(&'a [i64]),
    Int32(&'a [i32]),
    String(&'a StringArray),
}

impl KeyRanges {
    /// The ranges for a uniform sample of the examples' keys. An empty sample gives one range.
    pub(super) fn new(mut sample: Vec<Vec<KeyPart>>) -> Self {
        sample.sort_unstable();
        let mut starts: Vec<_> = sample.into_iter().step_by(SAMPLES_PER_RANGE).skip(1).collect();
        starts.dedup();
        Self(starts)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len() + 1
    }

    /// The range of each of `rows` keys.
    pub(super) fn assign(&self, keys: &[(ArrayRef, DataType)], rows: usize) -> Vec<u32> {
        let columns = columns(keys);
        if let [KeyColumn::Int64(numbers)] = columns.as_slice() {
            let starts = self.0.iter().filter_map(|start| match start.as_slice() {
                [KeyPart::Int64(number)] => Some(*number),
                _ => None,
            });
            let starts: Vec<i64> = starts.collect();
            return numbers[..rows]
                .iter()
                .map(|key| starts.partition_point(|start| start <= key) as u32)
                .collect();
        }
        let is_before = |row: usize, start: &[KeyPart]| {
            let mut parts = columns
                .iter()
                .zip(start)
                .map(|(column, part)| column.compare(row, part));
            parts.find(|order| order.is_ne()) == Some(Ordering::Less)
        };
        let range = |row: usize| self.0.partition_point(|start| !is_before(row, start)) as u32;
        let [KeyColumn::String(strings)] = columns.as_slice() else {
            return (0..rows).map(range).collect();
        };
        let starts = self.0.iter().filter_map(|start| match start.as_slice() {
            [KeyPart::String(text)] => Some(Prefix::of(text)),
            _ => None,
        });
        let starts: Vec<Prefix> = starts.collect();
        let by_prefix = |(row, key): (usize, Prefix)| {
            let found = starts.partition_point(|start| *start <= key);
            if key.is_complete() || starts[..found].last() != Some(&key) {
                found as u32
            } else {
                range(row)
            }
        };
        (0..rows).zip(Prefix::of_each(strings)).map(by_prefix).collect()
    }
}

/// The keys in these rows.
pub(super) fn sample(keys: &[(ArrayRef, DataType)], rows: impl Iterator<Item = usize>) -> Vec<Vec<KeyPart>> {
    let columns = columns(keys);
    rows.map(|row| columns.iter().map(|column| column.part(row)).collect())
        .collect()
}

fn columns(keys: &[(ArrayRef, DataType)]) -> Vec<KeyColumn<'_>> {
    let mut columns = Vec::with_capacity(keys.len());
    for (array, data_type) in keys {
        match data_type {
            DataType::Int64 => columns.push(KeyColumn::Int64(array.as_primitive::<Int64Type>().values())),
            DataType::Int32 => columns.push(KeyColumn::Int32(array.as_primitive::<Int32Type>().values())),
            DataType::String => columns.push(KeyColumn::String(array.as_string::<i32>())),
            _ => {}
        }
    }
    columns
}

impl KeyColumn<'_> {
    fn part(&self, row: usize) -> KeyPart {
        match self {
            Self::Int64(numbers) => KeyPart::Int64(numbers[row]),
            Self::Int32(numbers) => KeyPart::Int64(numbers[row].into()),
            Self::String(strings) => KeyPart::String(strings.value(row).to_owned()),
        }
    }

    fn compare(&self, row: usize, part: &KeyPart) -> Ordering {
        match (self, part) {
            (Self::Int64(numbers), KeyPart::Int64(number)) => numbers[row].cmp(number),
            (Self::Int32(numbers), KeyPart::Int64(number)) => i64::from(numbers[row]).cmp(number),
            (Self::String(strings), KeyPart::String(text)) => strings.value(row).cmp(text.as_str()),
            _ => Ordering::Equal,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::Int64Array;

    use super::*;

    #[test]
    fn short_and_long_strings_are_divided_evenly() {
        let rows = 4 * SAMPLES_PER_RANGE;
        let expected: Vec<u32> = (0..rows).map(|row| (row / SAMPLES_PER_RANGE) as u32).collect();
        for width in 3..12_usize {
            let strings = StringArray::from_iter_values((0..rows).map(|row| format!("{row:0width$}")));
            let keys = [(Arc::new(strings) as ArrayRef, DataType::String)];
            assert_eq!(
                KeyRanges::new(sample(&keys, 0..rows)).assign(&keys, rows),
                expected
            );
        }
    }

    #[test]
    fn composite_keys_are_divided_evenly_in_key_order() {
        let rows = 4 * SAMPLES_PER_RANGE;
        let stores = StringArray::from_iter_values((0..rows).map(|row| ["a", "b"][row % 2]));
        let items = Int64Array::from_iter_values((0..rows).map(|row| row as i64));
        let keys = [
            (Arc::new(stores) as ArrayRef, DataType::String),
            (Arc::new(items) as ArrayRef, DataType::Int64),
        ];
        let ranges = KeyRanges::new(sample(&keys, 0..rows));
        let expected: Vec<u32> = (0..rows)
            .map(|row| (row % 2 * 2 + row / (rows / 2)) as u32)
            .collect();
        assert_eq!((ranges.count(), ranges.assign(&keys, rows)), (4, expected));
        let by_item: Vec<u32> = (0..rows).map(|row| (row / SAMPLES_PER_RANGE) as u32).collect();
        assert_eq!(
            KeyRanges::new(sample(&keys[1..], 0..rows)).assign(&keys[1..], rows),
            by_item
        );
        assert_eq!(KeyRanges::new(Vec::new()).assign(&keys, 2), [0, 0]);
    }
}
