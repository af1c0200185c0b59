//! Chooses the default batch size for a push. Pure.
//!
//! Every batch costs each group a log entry and a sync, and an entity's rows in one batch share the writes to its latest row and
//! tiles. Small rows therefore use larger batches.

use covey_files::ColumnTypes;
use covey_state::DataType;

/// The batch size with producer sequence numbers. It must never change, so that a number means the same rows in every release.
pub(super) const NUMBERED_ROWS: usize = 1_000;

const ROWS_MIN: usize = 1_000;
const ROWS_MAX: usize = 10_000;
/// Target values per batch. A node reserves about 100 bytes for each, so even the smallest node can hold all in-flight batches.
const TARGET_VALUES: usize = 160_000;

/// The batch size for these columns. Join keys are short, but other strings and lists can be 64 KiB each.
pub(super) fn for_columns(columns: &ColumnTypes, keys: &[String]) -> usize {
    let mut others = columns.iter().filter(|(name, _)| !keys.contains(name));
    if others.all(|(_, data_type)| is_short(*data_type)) {
        (TARGET_VALUES / columns.len().max(1)).clamp(ROWS_MIN, ROWS_MAX)
    } else {
        ROWS_MIN
    }
}

const fn is_short(data_type: DataType) -> bool {
    match data_type {
        DataType::Bool
        | DataType::Int32
        | DataType::Int64
        | DataType::Float32
        | DataType::Float64
        | DataType::Date
        | DataType::Timestamp => true,
        DataType::String | DataType::Bytes | DataType::Vector(_) | DataType::List(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batch size for a string key and `count` other columns.
    fn rows(count: usize, data_type: DataType) -> usize {
        let others = (0..count).map(|number| (format!("c{number}"), data_type));
        let columns = others.chain([("card".to_owned(), DataType::String)]);
        for_columns(&columns.collect(), &["card".to_owned()])
    }

    #[test]
    fn narrower_rows_get_larger_batches() {
        let sizes = [1, 15, 39, 200].map(|count| rows(count, DataType::Float64));
        assert_eq!(sizes, [10_000, 10_000, 4_000, 1_000]);
    }

    #[test]
    fn a_column_that_may_be_long_keeps_batches_small() {
        for long in [DataType::String, DataType::Bytes, DataType::Vector(768)] {
            assert_eq!(rows(1, long), 1_000);
        }
    }
}
