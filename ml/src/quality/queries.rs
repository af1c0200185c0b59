//! NDCG, whose unit of observation is a query.
//!
//! Invariant: influence values are in ascending query order, so two models on the same rows can be paired.

use super::{Influence, Sample};
use crate::error::{Error, Result};
use crate::frame::Frame;
use crate::training::growing::query_ids;

/// The cutoff of the NDCG that training reports.
const TRAINING_CUTOFF: usize = 30;

/// Numbers the distinct values of a query column, for [`Sample::queries`]. A row without a value is its own query.
///
/// # Errors
/// [`Error::MissingColumn`] if the frame lacks the column.
pub fn query_numbers(frame: &Frame, column: &str) -> Result<Vec<u64>> {
    Ok(query_ids(frame, column)?.into_iter().map(u64::from).collect())
}

pub(super) fn ndcg(sample: &Sample<'_>, cutoff: Option<u32>) -> Result<Influence> {
    let queries = sample.queries;
    let scores = sample.predictions;
    if queries.len() != scores.len() {
        return Err(Error::Setting {
            name: "metric",
            value: "NDCG".to_owned(),
            expected: "it needs the query of every row, and the model has no query column",
        });
    }
    if sample.labels.iter().any(|label| *label < 0.0) {
        return Err(Error::Setting {
            name: "a label",
            value: "negative".to_owned(),
            expected: "NDCG needs relevance grades of at least 0",
        });
    }
    let gain = |row: usize| match cutoff {
        Some(_) => sample.labels[row],
        None => libm::exp2(sample.labels[row]) - 1.0,
    };
    let (ranks, without_relevant) = cutoff.map_or((TRAINING_CUTOFF, 1.0), |cutoff| (cutoff as usize, 0.0));
    let mut order: Vec<usize> = (0..scores.len()).collect();
    order.sort_by(|one, other| {
        let by_score = scores[*other].total_cmp(&scores[*one]);
        queries[*one].cmp(&queries[*other]).then(by_score)
    });
    let of_query = |rows: &[usize]| {
        let mut ideal: Vec<f64> = rows.iter().map(|row| gain(*row)).collect();
        ideal.sort_by(|one, other| other.total_cmp(one));
        if ideal[0] == 0.0 {
            return without_relevant;
        }
        // Tied rows share their gains.
        let ties = rows.chunk_by(|one, other| scores[*one] == scores[*other]);
        let gains = ties.flat_map(|tie| {
            let mean = tie.iter().map(|row| gain(*row)).sum::<f64>() / tie.len() as f64;
            std::iter::repeat_n(mean, tie.len())
        });
        discounted_sum(gains.take(ranks)) / discounted_sum(ideal.into_iter().take(ranks))
    };
    let grouped = order.chunk_by(|one, other| queries[*one] == queries[*other]);
    let mean = Influence::of_mean(grouped.map(of_query));
    Ok(Influence::of_rate(mean.value, mean.terms, mean.events))
}

fn discounted_sum(gains: impl Iterator<Item = f64>) -> f64 {
    let discounted = |(rank, gain): (usize, f64)| gain / libm::log2(rank as f64 + 2.0);
    gains.enumerate().map(discounted).sum()
}
