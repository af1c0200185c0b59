//! Selects rows of a batch. Unlike Arrow's kernel, it copies a short string without a function call.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch, StringArray, UInt32Array};
use arrow_buffer::{Buffer, OffsetBuffer};
use arrow_schema::ArrowError;
use arrow_select::take::take;

/// A string of up to this many bytes is copied with a fixed length. The next one overwrites the surplus.
const SHORT_BYTES: usize = 16;

/// The rows at these indexes, none of which is null.
pub(super) fn gather(batch: &RecordBatch, rows: &UInt32Array) -> Result<RecordBatch, ArrowError> {
    let columns = batch
        .columns()
        .iter()
        .map(|column| match column.as_string_opt::<i32>() {
            Some(strings) if strings.null_count() == 0 => gather_strings(strings, rows.values()),
            _ => take(column.as_ref(), rows, None),
        });
    RecordBatch::try_new(batch.schema(), columns.collect::<Result<_, _>>()?)
}

fn gather_strings(strings: &StringArray, rows: &[u32]) -> Result<ArrayRef, ArrowError> {
    let source = strings.value_data();
    let bounds = strings.value_offsets();
    let mut starts = vec![0_i32; rows.len()];
    let mut offsets = vec![0_i32; rows.len() + 1];
    let mut total = 0_usize;
    for ((row, start), end) in rows.iter().zip(&mut starts).zip(&mut offsets[1..]) {
        *start = bounds[*row as usize];
        total += (bounds[*row as usize + 1] - *start) as usize;
        *end = total as i32;
    }
    if i32::try_from(total).is_err() {
        return Err(ArrowError::OffsetOverflowError(total));
    }
    let mut bytes = vec![0_u8; total + SHORT_BYTES];
    for (start, target) in starts.into_iter().zip(offsets.windows(2)) {
        let length = (target[1] - target[0]) as usize;
        let from = &source[start as usize..];
        let to = &mut bytes[target[0] as usize..];
        match (
            from.first_chunk::<SHORT_BYTES>(),
            to.first_chunk_mut::<SHORT_BYTES>(),
        ) {
            (Some(from), Some(to)) if length <= SHORT_BYTES => *to = *from,
            _ => copy_exactly(&from[..length], to),
        }
    }
    bytes.truncate(total);
    let gathered = StringArray::try_new(OffsetBuffer::new(offsets.into()), Buffer::from_vec(bytes), None)?;
    Ok(Arc::new(gathered))
}

/// Not inlined, because the compiler would merge it with the copy of a fixed length.
#[inline(never)]
fn copy_exactly(from: &[u8], to: &mut [u8]) {
    to[..from.len()].copy_from_slice(from);
}

#[cfg(test)]
mod tests {
    use arrow_select::take::take_record_batch;
    use covey_features::arrays;

    use super::*;

    #[test]
    fn strings_of_every_length_are_gathered_as_in_arrow() {
        let texts = (0..40_usize)
            .rev()
            .map(|length| ["x", "é", "y"][length % 3].repeat(length));
        let nullable: StringArray = texts
            .clone()
            .map(|text| (text.len() > 3).then_some(text))
            .collect();
        let columns: Vec<ArrayRef> = vec![Arc::new(StringArray::from_iter_values(texts)), Arc::new(nullable)];
        let batch = arrays::batch(columns).unwrap().slice(3, 37);
        for count in [0_u32, 1, 50] {
            let rows = UInt32Array::from_iter_values((0..count).map(|row| row * 11 % 37));
            assert_eq!(
                gather(&batch, &rows).unwrap(),
                take_record_batch(&batch, &rows).unwrap()
            );
        }
    }
}
