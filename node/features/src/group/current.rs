//! Summarizes a view's current rows in one group: entity count, freshness and an evenly spaced sample.

use std::ops::ControlFlow;

use covey_state::entity::EntityKey;
use covey_state::{Fault, Key, Record, StateReader, Timestamp, Value, ViewId};
use serde::{Deserialize, Serialize};

/// The maximum number of rows scanned, including those of other views. Entities beyond it are not counted.
const SCANNED_ROWS_MAX: usize = 200_000;
/// A sample has fewer rows than this, and more than half as many if enough rows exist.
const SAMPLE_MAX: usize = 2_000;

/// The current rows of a view in one group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CurrentRows {
    /// The entities that were counted.
    pub entities: u64,
    /// Whether all entities were counted.
    pub complete: bool,
    /// The oldest and the newest event time.
    pub times: Option<(Timestamp, Timestamp)>,
    /// The values of every Nth row.
    pub sample: Vec<Vec<Value>>,
    /// The number of rows that each sampled row represents.
    pub weight: u64,
}

/// Summarizes the current rows of a view.
pub(super) fn summarize(group: &dyn StateReader, view: ViewId) -> Result<CurrentRows, Fault> {
    let mut summary = CurrentRows {
        entities: 0,
        complete: true,
        times: None,
        sample: Vec::new(),
        weight: 1,
    };
    let mut remaining = SCANNED_ROWS_MAX;
    let from = Key::Latest(EntityKey(Vec::new()), ViewId::new(0));
    group.scan_borrowed(&from, &mut |key, record| {
        let (Key::Latest(_, row_view), Record::Row(row)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if remaining == 0 {
            summary.complete = false;
            return ControlFlow::Break(());
        }
        remaining -= 1;
        if *row_view == view {
            summary.observe(row.event_time, &row.values);
        }
        ControlFlow::Continue(())
    })?;
    Ok(summary)
}

impl CurrentRows {
    fn observe(&mut self, event_time: Timestamp, values: &[Value]) {
        let (oldest, newest) = self.times.unwrap_or((event_time, event_time));
        self.times = Some((oldest.min(event_time), newest.max(event_time)));
        if self.entities.is_multiple_of(self.weight) {
            self.sample.push(values.to_vec());
        }
        self.entities += 1;
        if self.sample.len() == SAMPLE_MAX {
            let mut position = 0;
            self.sample.retain(|_| {
                position += 1;
                position % 2 == 1
            });
            self.weight *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    #[test]
    fn every_entity_counts_once_with_its_current_row() {
        let mut replay = TestGroup::new(sample::weather());
        for (entity, at, wind) in [("JFK", 10, 1.0), ("LGA", 30, 2.0), ("JFK", 20, 3.0)] {
            let values = vec![Value::Float64(wind), Value::Null];
            replay.push(Value::String(entity.to_owned()), at, values);
        }
        let summary = summarize(&replay.group, ViewId::new(1)).unwrap();
        let (oldest, newest) = summary.times.unwrap();
        assert_eq!((summary.entities, oldest.micros(), newest.micros()), (2, 20, 30));
        let winds: Vec<f64> = summary
            .sample
            .iter()
            .filter_map(|row| row[0].as_number())
            .collect();
        assert_eq!(winds, [3.0, 2.0]);
        assert_eq!(summarize(&replay.group, ViewId::new(2)).unwrap().entities, 0);
    }

    #[test]
    fn large_input_is_sampled_evenly() {
        let mut summary = CurrentRows {
            entities: 0,
            complete: true,
            times: None,
            sample: Vec::new(),
            weight: 1,
        };
        for number in 0..10_000 {
            summary.observe(Timestamp::from_micros(number), &[Value::Int64(number)]);
        }
        assert_eq!((summary.entities, summary.weight), (10_000, 8));
        let expected = (0..10_000).step_by(8).map(|number| vec![Value::Int64(number)]);
        assert_eq!(summary.sample, expected.collect::<Vec<_>>());
    }
}
