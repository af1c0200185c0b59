//! Metrics that depend only on the order of the scores: AUC, average precision and recall among the top rows.
//!
//! Invariant: rows with equal scores are interchangeable, so the row order never affects a value.

use super::{Influence, Sample, none_found, not_binary};
use crate::error::{Error, Result};

/// The minimum number of rows on each side of a cutoff from which its precision is estimated.
const NEIGHBORS_MIN: f64 = 10.0;

/// The rows by descending score.
struct Ranking<'a> {
    sample: &'a Sample<'a>,
    order: Vec<usize>,
    positives: u64,
}

/// Rows with the same score.
struct Tie<'a> {
    rows: &'a [usize],
    size: f64,
    positives: f64,
}

/// The influence values are DeLong's placement values.
pub(super) fn auc(sample: &Sample<'_>) -> Result<Influence> {
    let ranking = Ranking::new(sample)?;
    let events = ranking
        .positives
        .min(sample.labels.len() as u64 - ranking.positives);
    if events == 0 {
        return Err(Error::TooFew {
            what: "classes among the labels",
            actual: 1,
            needed: 2,
        });
    }
    let positives = ranking.positives as f64;
    let negatives = sample.labels.len() as f64 - positives;
    let mut terms = vec![0.0; sample.labels.len()];
    let (mut positives_above, mut negatives_below, mut ordered_pairs) = (0.0, negatives, 0.0);
    for tie in ranking.ties() {
        let tied_negatives = tie.size - tie.positives;
        negatives_below -= tied_negatives;
        let outranked = negatives_below + tied_negatives / 2.0;
        for row in tie.rows {
            terms[*row] = match ranking.is_positive(*row) {
                true => outranked / negatives,
                false => (positives_above + tie.positives / 2.0) / positives,
            };
        }
        ordered_pairs += tie.positives * outranked;
        positives_above += tie.positives;
    }
    let value = ordered_pairs / (positives * negatives);
    for (row, term) in terms.iter_mut().enumerate() {
        *term = (*term - value)
            / if ranking.is_positive(row) {
                positives
            } else {
                negatives
            };
    }
    Ok(Influence::of_rate(value, terms, events))
}

/// A row affects the precision at its own score and at every lower one.
pub(super) fn average_precision(sample: &Sample<'_>) -> Result<Influence> {
    let ranking = Ranking::with_positives(sample)?;
    let positives = ranking.positives as f64;
    let mut terms = vec![0.0; sample.labels.len()];
    let (mut rows_above, mut positives_above) = (sample.labels.len() as f64, positives);
    let (mut sum, mut gain, mut dilution) = (0.0, 0.0, 0.0);
    for tie in ranking.ties().rev() {
        let precision = positives_above / rows_above;
        sum += tie.positives * precision;
        gain += tie.positives / rows_above;
        dilution += tie.positives * precision / rows_above;
        for row in tie.rows {
            terms[*row] = sample.labels[*row] * (precision + gain) - dilution;
        }
        rows_above -= tie.size;
        positives_above -= tie.positives;
    }
    let value = sum / positives;
    for (term, label) in terms.iter_mut().zip(sample.labels) {
        *term = (*term - label * value) / positives;
    }
    Ok(Influence::of_rate(value, terms, ranking.positives))
}

/// Rows tied at the cutoff count proportionally. A row above the cutoff also displaces a row at the cutoff.
pub(super) fn recall_at_top(sample: &Sample<'_>, rate: f64) -> Result<Influence> {
    let ranking = Ranking::with_positives(sample)?;
    let (positives, cutoff) = (ranking.positives as f64, rate * sample.labels.len() as f64);
    let reach = (2.0 * cutoff.sqrt()).max(NEIGHBORS_MIN);
    let mut terms = vec![0.0; sample.labels.len()];
    let (mut above, mut found, mut neighbors, mut positive_neighbors) = (0.0, 0.0, 0.0, 0.0);
    for tie in ranking.ties() {
        let ranked_before = |rank: f64| (rank - above).clamp(0.0, tie.size) / tie.size;
        let flagged = ranked_before(cutoff);
        for row in tie.rows {
            terms[*row] = flagged;
        }
        found += tie.positives * flagged;
        let near = ranked_before(cutoff + reach) - ranked_before(cutoff - reach);
        neighbors += tie.size * near;
        positive_neighbors += tie.positives * near;
        above += tie.size;
    }
    let (value, displaced) = (found / positives, positive_neighbors / neighbors);
    for (term, label) in terms.iter_mut().zip(sample.labels) {
        *term = (label * (*term - value) - displaced * (*term - rate)) / positives;
    }
    Ok(Influence::of_rate(value, terms, ranking.positives))
}

impl<'a> Ranking<'a> {
    fn new(sample: &'a Sample<'a>) -> Result<Self> {
        if sample.labels.iter().any(|label| *label != 0.0 && *label != 1.0) {
            return Err(not_binary());
        }
        let scores = sample.predictions;
        let mut order: Vec<usize> = (0..scores.len()).collect();
        order.sort_unstable_by(|one, other| scores[*other].total_cmp(&scores[*one]));
        Ok(Self {
            sample,
            order,
            positives: sample.labels.iter().filter(|label| **label == 1.0).count() as u64,
        })
    }

    fn with_positives(sample: &'a Sample<'a>) -> Result<Self> {
        let ranking = Self::new(sample)?;
        match ranking.positives {
            0 => Err(none_found("rows with the label 1")),
            _ => Ok(ranking),
        }
    }

    fn is_positive(&self, row: usize) -> bool {
        self.sample.labels[row] == 1.0
    }

    fn ties(&self) -> impl DoubleEndedIterator<Item = Tie<'_>> {
        let (labels, scores) = (self.sample.labels, self.sample.predictions);
        let ties = self
            .order
            .chunk_by(move |one, other| scores[*one] == scores[*other]);
        ties.map(move |rows| Tie {
            rows,
            size: rows.len() as f64,
            positives: rows.iter().map(|row| labels[*row]).sum(),
        })
    }
}
