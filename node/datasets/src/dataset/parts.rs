//! Splits a training set into parts: consecutive ranges of its examples, which are computed independently.
//!
//! Invariant: the parts depend only on the specification and the pinned data, never on a node's memory or the cluster's size. The
//! constants here and in the spines' censuses are part of the stored format, because a rebuild must find the same parts.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::{DatasetPart, DatasetSpec, PARTS_MAX};

use super::assembly;
use super::examples::{Census, ExampleSource};
use super::inputs::{Build, BuildInputs};
use super::layout::{PARTITION_ROWS, PARTITIONS_MAX};

/// A set with at most this many rows and bytes of values is one part.
const WHOLE_ROWS_MAX: u64 = 65_536;
const WHOLE_BYTES_MAX: u64 = 256 << 20;
/// The target size of a part. A part is the unit of checkpoints and of parallel downloads.
const PART_ROWS: u64 = 1 << 20;
const PART_BYTES: u64 = 128 << 20;
/// The largest logical partition of a part, which is one row group.
const PARTITION_ROWS_MAX: u64 = 65_536;
const PARTITION_BYTES_MAX: u64 = 16 << 20;
/// The number of examples from which the size of a row is estimated.
const PROBE_ROWS: u64 = 256;
/// The number of ranges in a part; see [`DatasetPart::bounds`].
const RANGES: u64 = 8;

/// The parts of a training set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DatasetPlan {
    /// The exact number of examples.
    pub(super) rows: u64,
    /// The parts, in row order.
    pub(super) parts: Vec<DatasetPart>,
    /// Warnings about examples and values that are left out.
    pub(super) warnings: Vec<String>,
}

/// Plans a build. A small set, and any set that was pinned below cluster version 3, is one part. Fails if there are no examples.
pub(super) async fn plan(
    ctx: &Context,
    caller: &Caller,
    spec: &DatasetSpec,
    inputs: &BuildInputs,
) -> Result<DatasetPlan, Failure> {
    let build = Build {
        ctx,
        caller,
        spec,
        inputs,
    };
    let part_rows = inputs.pinned.part_rows;
    let unsplit_rows_max = match inputs.pinned.service_revision {
        Some(_) => part_rows.map_or(PARTITION_ROWS, |rows| rows.min(PARTITION_ROWS)),
        None => u64::MAX,
    };
    let census = ExampleSource::census(build, unsplit_rows_max).await?;
    if census.rows == 0 {
        let reason = match &spec.filter {
            Some(filter) => format!(
                "no example matches `{}`: check it, the times and the label",
                filter.text
            ),
            None => "it yields no example: check the view, the times and the label".to_owned(),
        };
        return Err(Failure::invalid("spine", reason));
    }
    let parts = if census.rows > unsplit_rows_max && !census.marks.is_empty() {
        split(
            &census,
            assembly::row_bytes(build, &probe(&census)).await?,
            part_rows,
        )
    } else {
        vec![whole(&census, None)]
    };
    Ok(DatasetPlan {
        rows: census.rows,
        parts,
        warnings: census.warnings,
    })
}

fn whole(census: &Census, row_bytes: Option<u64>) -> DatasetPart {
    DatasetPart {
        rows: census.rows,
        bounds: vec![None, None],
        partition_rows: None,
        row_bytes,
        has_class_names: census.has_class_names,
        has_impressions: census.has_impressions,
    }
}

/// A few examples from the middle of the spine, from which the size of a row is estimated.
fn probe(census: &Census) -> DatasetPart {
    let later = &census.marks[census.marks.len() / 2..];
    let (start, before) = &later[0];
    let end = later.iter().find(|(_, rows)| *rows >= before + PROBE_ROWS);
    DatasetPart {
        rows: PROBE_ROWS,
        bounds: vec![Some(start.clone()), end.map(|(position, _)| position.clone())],
        ..whole(census, None)
    }
}

/// Parts of about equal size. `part_rows` is the limit that the user requested, if any.
fn split(census: &Census, row_bytes: u64, part_rows: Option<u64>) -> Vec<DatasetPart> {
    let total = census.rows;
    let whole = whole(census, Some(row_bytes));
    let bytes = total.saturating_mul(row_bytes);
    if total <= part_rows.unwrap_or(WHOLE_ROWS_MAX) && bytes <= WHOLE_BYTES_MAX {
        return vec![whole];
    }
    let count = total
        .div_ceil(part_rows.unwrap_or(PART_ROWS).max(1))
        .max(bytes.div_ceil(PART_BYTES))
        .clamp(2, PARTS_MAX);
    let partition_rows = (total / PARTITIONS_MAX)
        .clamp(PARTITION_ROWS, PARTITION_ROWS_MAX)
        .min(PARTITION_BYTES_MAX.div_ceil(row_bytes));
    let inner = census
        .marks
        .iter()
        .map(|(position, rows)| (Some(position), *rows));
    let marks: Vec<_> = [(None, 0)]
        .into_iter()
        .chain(inner)
        .chain([(None, total)])
        .collect();
    let mark = |range: u64| marks.partition_point(|(_, rows)| *rows < total * range / (count * RANGES));
    let part = |number: u64| {
        let mut indexes: Vec<usize> = (number * RANGES..=(number + 1) * RANGES).map(mark).collect();
        indexes.dedup();
        DatasetPart {
            rows: marks[indexes[indexes.len() - 1]].1 - marks[indexes[0]].1,
            bounds: indexes.iter().map(|index| marks[*index].0.cloned()).collect(),
            partition_rows: Some(partition_rows),
            ..whole.clone()
        }
    };
    let parts: Vec<DatasetPart> = (0..count).map(part).filter(|part| part.rows > 0).collect();
    if parts.len() > 1 { parts } else { vec![whole] }
}

#[cfg(test)]
mod tests {
    use covey_state::jobs::dataset::SpinePosition;

    use super::*;

    fn census(rows: u64) -> Census {
        let mut census = Census::default();
        for first in (0..rows).step_by(1_000) {
            census.add(SpinePosition::File(first), (rows - first).min(1_000) as usize, 1);
        }
        census
    }

    #[test]
    fn small_set_is_one_part_in_the_released_format() {
        let parts = split(&census(WHOLE_ROWS_MAX), 1_600, None);
        assert_eq!((parts.len(), parts[0].partition_rows), (1, None));
    }

    #[test]
    fn requested_part_size_splits_a_small_set() {
        let rows: Vec<u64> = split(&census(6_000), 50, Some(2_000))
            .iter()
            .map(|part| part.rows)
            .collect();
        assert_eq!(rows, [2_000; 3]);
    }

    #[test]
    fn parts_are_consecutive_and_bounded_in_rows_and_bytes() {
        for (rows, row_bytes, count) in [
            (65_537, 50, 2),
            (2_700_000, 100, 3),
            (750_000, 1_600, 9),
            (60_000, 20_000, 9),
        ] {
            let parts = split(&census(rows), row_bytes, None);
            assert_eq!(parts.len(), count);
            assert_eq!(parts.iter().map(|part| part.rows).sum::<u64>(), rows);
            assert_eq!(parts[0].bounds.first(), Some(&None));
            assert_eq!(parts[count - 1].bounds.last(), Some(&None));
            assert!(
                parts
                    .windows(2)
                    .all(|pair| pair[0].bounds.last() == pair[1].bounds.first())
            );
            let rows_max = PART_ROWS.min(PART_BYTES / row_bytes) + 1_000;
            assert!(parts.iter().all(|part| part.rows <= rows_max));
        }
    }
}
