//! Chooses the predictions that a deployment with `log_sample` logs.
//!
//! Invariants: the choice depends only on the id, so all nodes, retries and labels agree on it. An id that a share keeps is also kept
//! by every larger share.

use super::{ServedColumn, ServedRows};
use crate::example_hash::ExampleHash;
use crate::id::Timestamp;
use crate::serving::deployment::{Deployment, DeploymentRecord};
use crate::time_span::DAY;
use crate::value::{DataType, Value};

/// The logged column with the share at which each prediction was sampled. Predictions that were not sampled lack it.
pub const SAMPLE_COLUMN: &str = "covey__log_sample";
/// Makes the choice independent of the negative sampling of training sets, which hashes the same ids.
const SALT: u64 = 0x6c6f_675f_7361_6d70;
/// How long an earlier, larger share still applies to labels, in microseconds. Nodes flush within seconds, unless they are cut off.
const EARLIER_SHARE_MICROS: i64 = DAY;

/// A sample of a deployment's predictions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LogSample {
    share: f64,
    /// Whether predictions are the items of recommendations, which are sampled by request.
    is_by_request: bool,
}

impl LogSample {
    /// The sample of a deployment; `None` if it logs all predictions.
    pub fn of(spec: &Deployment) -> Option<Self> {
        let share = spec.log_sample.filter(|share| *share < 1.0)?;
        Some(Self {
            share,
            is_by_request: spec.retrieval.is_some(),
        })
    }

    /// The sample that contains all predictions that a node may not have flushed yet; `None` if they can have any id.
    pub fn of_unflushed(record: &DeploymentRecord, now: Timestamp) -> Option<Self> {
        let mut sample = Self::of(&record.spec)?;
        if let Some((share, _)) = record.earlier_log_sample.filter(|(_, until)| now < *until) {
            sample.share = sample.share.max(share);
        }
        (sample.share < 1.0).then_some(sample)
    }

    /// The value of [`DeploymentRecord::earlier_log_sample`] once `next` has replaced the declaration of `record`.
    pub fn earlier_share(
        record: &DeploymentRecord,
        next: &Deployment,
        now: Timestamp,
    ) -> Option<(f64, Timestamp)> {
        let next = Self::of(next)?;
        let kept = record.earlier_log_sample.filter(|(_, until)| now < *until);
        // Samples by request and by row are unrelated, so only a share of 1 contains both.
        let previous = Self::of(&record.spec).filter(|it| it.is_by_request == next.is_by_request);
        let share = previous.map_or(1.0, |it| it.share);
        if share <= next.share {
            return kept;
        }
        let largest = kept.map_or(share, |(earlier, _)| earlier.max(share));
        Some((largest, now.plus_micros(EARLIER_SHARE_MICROS)))
    }

    /// Whether the prediction or recommendation request with this id is logged.
    pub fn keeps(self, id: &str) -> bool {
        let hash = ExampleHash::default().with(SALT).with_text(id).get();
        ((hash >> 11) as f64) < self.share * (1_u64 << 53) as f64
    }

    /// Whether a prediction with this id can be in the sample. The id of a recommended item is `REQUEST/ITEM`, and both parts may
    /// contain slashes.
    pub fn may_contain(self, id: &str) -> bool {
        let mut requests = id.match_indices('/').map(|(end, _)| &id[..end]);
        if self.is_by_request && id.contains('/') {
            requests.any(|request| self.keeps(request))
        } else {
            self.keeps(id)
        }
    }

    /// Removes the rows that are not in the sample, and marks the others.
    pub fn apply(self, rows: &mut ServedRows) {
        let mask: Vec<bool> = rows.ids.iter().map(|id| self.keeps(id)).collect();
        rows.retain_by_mask(&mask);
        let column = self.column(rows.len());
        rows.features.push(column);
    }

    /// The [`SAMPLE_COLUMN`] for this many rows.
    pub fn column(self, rows: usize) -> ServedColumn {
        ServedColumn {
            name: SAMPLE_COLUMN.to_owned(),
            data_type: DataType::Float64,
            values: vec![Value::Float64(self.share); rows],
        }
    }
}

impl ServedRows {
    /// The share at which a row was sampled; `None` if all predictions were logged.
    pub fn sample_share(&self, row: usize) -> Option<f64> {
        let column = self.features.last().filter(|it| it.name == SAMPLE_COLUMN)?;
        match column.values.get(row) {
            Some(Value::Float64(share)) => Some(*share),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::rows;
    use super::*;

    fn sample(share: f64, is_by_request: bool) -> LogSample {
        LogSample { share, is_by_request }
    }

    #[test]
    fn sample_keeps_its_share_and_is_part_of_larger_samples() {
        let mut kept = rows(20_000);
        assert_eq!(kept.sample_share(0), None);
        sample(0.1, false).apply(&mut kept);
        assert!((1_800..2_200).contains(&kept.len()), "{}", kept.len());
        assert!(kept.is_consistent() && kept.sample_share(0) == Some(0.1));
        assert!(kept.ids.iter().all(|id| sample(0.5, false).may_contain(id)));
        let is_low = |id: &&String| ExampleHash::default().with_text(id).get() < u64::MAX / 2;
        let low = kept.ids.iter().filter(is_low).count();
        assert!((800..1_200).contains(&low), "negative sampling keeps {low}");
    }

    #[test]
    fn items_of_a_sampled_request_are_in_the_sample() {
        let sample = sample(0.3, true);
        for number in 0..200 {
            let plain = format!("r{number}");
            let nested = format!("web/{number}");
            assert_eq!(sample.may_contain(&format!("{plain}/7")), sample.keeps(&plain));
            assert!(!sample.keeps(&nested) || sample.may_contain(&format!("{nested}/books/7")));
        }
    }
}
