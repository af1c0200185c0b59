//! How many rows a batch of a push has, unless the user says it. Pure.
//!
//! Every batch costs each group a log entry and a sync, and rows of one entity in a batch share the writes of its newest row and its tiles.
//! So short rows go in larger batches.

use covey_files::Types;
use covey_state::DataType;

/// The rows of a batch that a producer numbers. It never changes: a number has to mean the same rows in every release.
pub(super) const NUMBERED_ROWS: usize = 1_000;

const ROWS_MIN: usize = 1_000;
const ROWS_MAX: usize = 10_000;
/// The values that a batch grows to. A node reserves some 100 bytes for each, so the smallest one has room for all batches in flight.
const VALUES: usize = 160_000;

/// The rows of a batch with these columns, some of which are join keys. Keys are short; other texts and lists may have 64 KiB each.
pub(super) fn fitting(columns: &Types, keys: &[String]) -> usize {
    let mut others = columns.iter().filter(|(name, _)| !keys.contains(name));
    match others.all(|(_, data_type)| is_short(*data_type)) {
        true => (VALUES / columns.len().max(1)).clamp(ROWS_MIN, ROWS_MAX),
        false => ROWS_MIN,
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

    /// For a text as the key, and so many other columns.
    fn rows(count: usize, data_type: DataType) -> usize {
        let others = (0..count).map(|number| (format!("c{number}"), data_type));
        let columns = others.chain([("card".to_owned(), DataType::String)]);
        fitting(&columns.collect(), &["card".to_owned()])
    }

    #[test]
    fn the_fewer_numbers_a_row_has_the_more_rows_go_at_once() {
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
