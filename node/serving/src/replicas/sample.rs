//! Collects the first rows that a version scores, until there are enough for a warm-up.
//!
//! This is needed only for a version that could not be warmed up before serving: one without a reference profile that rejects
//! synthetic rows.
//!
//! Invariants: the rows are distinct, because equal rows cannot reveal whether rows affect each other's predictions. They are
//! returned only once.

use std::sync::atomic::{AtomicBool, Ordering};

use covey_ml::Frame;
use parking_lot::Mutex;

use crate::replicas::cache::{Vector, row_key};

/// The rows of a version.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    is_closed: AtomicBool,
    rows: Mutex<Vec<(Vector, Frame)>>,
}

impl Sample {
    /// No more rows are needed.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Adds rows of a served request. Returns all of them as soon as there are `required`.
    pub(crate) fn add(&self, served: &Frame, required: usize) -> Option<Frame> {
        if self.is_closed.load(Ordering::Relaxed) {
            return None;
        }
        let mut rows = self.rows.lock();
        for row in 0..served.rows().min(required) {
            let bits = row_key(served, row);
            if rows.len() < required && rows.iter().all(|(existing, _)| *existing != bits) {
                rows.push((bits, served.slice(row..row + 1).ok()?));
            }
        }
        if rows.len() < required || self.is_closed.swap(true, Ordering::Relaxed) {
            return None;
        }
        let rows: Vec<Frame> = std::mem::take(&mut *rows)
            .into_iter()
            .map(|(_, row)| row)
            .collect();
        Frame::concat(&rows).ok()
    }
}

#[cfg(test)]
mod tests {
    use covey_ml::frame::Column;

    use super::*;

    #[test]
    fn distinct_rows_are_returned_once() {
        let sample = Sample::default();
        let rows = |values: &[f64]| Frame::new(vec![Column::float("x", values.to_vec())]).unwrap();
        assert!(sample.add(&rows(&[1.0, 1.0, f64::NAN]), 3).is_none());
        assert!(sample.add(&rows(&[f64::NAN]), 3).is_none());
        let all = sample.add(&rows(&[1.0, 2.0, 3.0]), 3).unwrap();
        let all = all.floats("x").unwrap();
        assert!(all[0] == 1.0 && all[1].is_nan() && all[2] == 2.0, "{all:?}");
        assert!(sample.add(&rows(&[4.0, 5.0, 6.0]), 3).is_none());
    }

    #[test]
    fn closed_sample_collects_no_rows() {
        let sample = Sample::default();
        sample.close();
        let row = Frame::new(vec![Column::float("x", vec![1.0])]).unwrap();
        assert!(sample.add(&row, 1).is_none());
    }
}
