//! Reuses the columns of single-row reads, which would otherwise allocate twice for each feature.
//!
//! Invariant: a pooled column is empty, so no value outlives its request.

use std::cell::RefCell;

use covey_state::Value;

use super::{FeatureStatus, ViewValues};
use crate::lookup::Vectors;

/// The maximum number of columns that a thread keeps.
const COLUMNS_MAX: usize = 1_024;
/// The largest capacity of a column that is kept.
const ROWS_MAX: usize = 8;

/// The values and the statuses of a feature.
type Column = (Vec<Value>, Vec<FeatureStatus>);

thread_local! {
    static POOL: RefCell<Vec<Column>> = const { RefCell::new(Vec::new()) };
}

/// Keeps the columns of these vectors for later reads on this thread, if they are small.
pub fn recycle(vectors: Vectors) {
    POOL.with_borrow_mut(|pool| {
        for (mut values, mut statuses) in vectors.columns.into_iter().zip(vectors.statuses) {
            let is_small = (1..=ROWS_MAX).contains(&values.capacity()) && statuses.capacity() <= ROWS_MAX;
            if is_small && pool.len() < COLUMNS_MAX {
                values.clear();
                statuses.clear();
                pool.push((values, statuses));
            }
        }
    });
}

/// Like [`ViewValues::not_found`], with recycled columns for a single row.
pub(super) fn not_found(features: usize, rows: usize) -> ViewValues {
    if rows != 1 {
        return ViewValues::not_found(features, rows);
    }
    POOL.with_borrow_mut(|pool| {
        let column = |_| match pool.pop() {
            Some((mut values, mut statuses)) => {
                values.push(Value::Null);
                statuses.push(FeatureStatus::NotFound);
                (values, statuses)
            }
            None => (vec![Value::Null], vec![FeatureStatus::NotFound]),
        };
        let (columns, statuses) = (0..features).map(column).unzip();
        ViewValues { columns, statuses }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recycled_columns_have_no_old_values_and_are_bounded() {
        let features = COLUMNS_MAX + 1;
        recycle(Vectors {
            columns: vec![vec![Value::Int64(7); 2]; features],
            statuses: vec![vec![FeatureStatus::Present; 2]; features],
        });
        assert_eq!(POOL.with_borrow(Vec::len), COLUMNS_MAX);
        assert_eq!(not_found(features, 1), ViewValues::not_found(features, 1));
        assert_eq!(POOL.with_borrow(Vec::len), 0);
    }
}
