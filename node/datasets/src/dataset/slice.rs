//! Consecutive examples of a part with the feature values that were read for them, small enough to be in memory together.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::UInt32Type;
use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow_select::concat::concat;
use arrow_select::nullif::nullif;
use arrow_select::take::take;
use covey_features::{arrays, future};
use covey_files::arrow_type;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::{DataType, Timestamp};

use super::shuffle::Bucket;
use super::spool::{SpooledBatch, total_bytes};

/// A slice. Clones share its batches.
#[derive(Clone)]
pub(super) struct Slice {
    /// The position of its part in the run.
    pub(super) part: usize,
    pub(super) examples: SpooledBatch,
    /// The values of the views that were read, by position in the plan. The rows are in any order, and their last column is the
    /// row of their example. An example without an entity has no row.
    pub(super) values: BTreeMap<usize, Bucket>,
}

/// The examples of a slice, and the features of each view in their order. A view that was not read has none.
pub(super) type LoadedSlice = (RecordBatch, Vec<Vec<ArrayRef>>);

/// Identifies an example in a run.
pub(super) const fn address(slice: usize, row: usize) -> u64 {
    ((slice as u64) << 32) | row as u64
}

/// The slice of an [`address`].
pub(super) const fn slice_of(address: u64) -> u32 {
    (address >> 32) as u32
}

/// The row of an [`address`] within its slice.
pub(super) const fn row_of(address: u64) -> u32 {
    address as u32
}

impl Slice {
    /// The size of its values.
    pub(super) fn bytes(&self) -> u64 {
        let values = self.values.values().map(|bucket| total_bytes(bucket));
        self.examples.bytes + values.sum::<u64>()
    }

    /// Loads the slice for a build that started at `pinned_at`. Blocks.
    pub(super) fn load(
        &self,
        plan: &ServicePlan,
        pinned_at: Option<Timestamp>,
    ) -> Result<LoadedSlice, Failure> {
        let examples = self.examples.load()?;
        let mut features = vec![Vec::new(); plan.views.len()];
        for (position, bucket) in &self.values {
            let view = &plan.views[*position];
            let data_types = &plan.data_types[view.first..view.first + view.sources.len()];
            let batches = bucket.iter().map(SpooledBatch::load).collect::<Result<_, _>>()?;
            let columns = restore_order(batches, data_types, examples.num_rows())?;
            features[*position] = clear_future(view, &examples, pinned_at, columns)?;
        }
        Ok((examples, features))
    }
}

/// Sets the windows that ended in the future at the start of the build to null.
fn clear_future(
    view: &ViewPlan,
    examples: &RecordBatch,
    pinned_at: Option<Timestamp>,
    mut columns: Vec<ArrayRef>,
) -> Result<Vec<ArrayRef>, Failure> {
    let times = arrays::micros(examples.column(0));
    let (Some(now), Some(last)) = (pinned_at, times.iter().copied().max()) else {
        return Ok(columns);
    };
    for (column, source) in columns.iter_mut().zip(view.sources.iter()) {
        let latest = future::latest_read(view, *source, now).map(Timestamp::micros);
        if let Some(latest) = latest.filter(|latest| last > *latest) {
            let is_future: Vec<bool> = times.iter().map(|at| *at > latest).collect();
            *column = nullif(column.as_ref(), &BooleanArray::from(is_future)).map_err(arrays::failed)?;
        }
    }
    Ok(columns)
}

/// Puts values into the order of `rows` examples, one column at a time, so that only one column is in memory twice.
fn restore_order(
    batches: Vec<RecordBatch>,
    data_types: &[DataType],
    rows: usize,
) -> Result<Vec<ArrayRef>, Failure> {
    let found: usize = batches.iter().map(RecordBatch::num_rows).sum();
    let mut positions = vec![found as u32; rows];
    let mut position = 0;
    let mut columns: Vec<Vec<ArrayRef>> = vec![Vec::new(); data_types.len()];
    for batch in batches {
        let examples = batch.column(data_types.len()).as_primitive::<UInt32Type>();
        for row in examples.values().iter() {
            positions[*row as usize] = position;
            position += 1;
        }
        for (chunks, chunk) in columns.iter_mut().zip(batch.columns()) {
            chunks.push(Arc::clone(chunk));
        }
    }
    let positions = UInt32Array::from(positions);
    let reorder = |(mut chunks, data_type): (Vec<ArrayRef>, &DataType)| {
        if found < rows {
            // The value of the examples without an entity.
            chunks.push(new_null_array(&arrow_type(*data_type), 1));
        }
        let unordered = concat(&chunks.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())?;
        drop(chunks);
        take(unordered.as_ref(), &positions, None)
    };
    let columns = columns.into_iter().zip(data_types).map(reorder);
    columns.collect::<Result<_, _>>().map_err(arrays::failed)
}

#[cfg(test)]
mod tests {
    use arrow_array::Int64Array;
    use arrow_array::types::Int64Type;

    use super::*;

    #[test]
    fn values_return_to_their_examples_and_the_others_are_null() {
        let batch = |rows: &[usize]| {
            let values = Int64Array::from_iter_values(rows.iter().map(|row| *row as i64 * 10));
            let addresses = UInt32Array::from_iter_values(rows.iter().map(|row| row_of(address(7, *row))));
            arrays::batch(vec![
                Arc::new(values) as ArrayRef,
                Arc::new(addresses) as ArrayRef,
            ])
            .unwrap()
        };
        let restored = |batches: Vec<RecordBatch>, rows: usize| -> Vec<Option<i64>> {
            let columns = restore_order(batches, &[DataType::Int64], rows).unwrap();
            columns[0].as_primitive::<Int64Type>().iter().collect()
        };
        assert_eq!(
            restored(vec![batch(&[3, 0]), batch(&[1])], 4),
            [Some(0), Some(10), None, Some(30)]
        );
        assert_eq!(restored(vec![batch(&[1, 0])], 2), [Some(0), Some(10)]);
        assert_eq!(restored(Vec::new(), 1), [None]);
    }
}
