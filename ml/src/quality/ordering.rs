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

/// The influence values are DeLong's placement values. Only the rarer class is sorted.
pub(super) fn auc(sample: &Sample<'_>) -> Result<Influence> {
    let rows = sample.labels.len();
    let positives = count_positives(sample)? as usize;
    let rare_label = f64::from(u8::from(2 * positives <= rows));
    let rare_rows = sample.rows().filter(|(label, _)| *label == rare_label);
    let mut rare: Vec<f64> = rare_rows.map(|(_, score)| score).collect();
    if rare.is_empty() {
        return Err(Error::TooFew {
            what: "classes among the labels",
            actual: 1,
            needed: 2,
        });
    }
    rare.sort_unstable_by(f64::total_cmp);
    // Rows are counted in halves, because a tie counts half. First, each common row counts the rare rows above it.
    let mut terms = vec![0.0; rows];
    let mut below = vec![0_u64; rare.len() + 1];
    for (term, (label, score)) in terms.iter_mut().zip(sample.rows()) {
        if label != rare_label {
            let start = rare.partition_point(|rare| *rare < score);
            let end = if rare.get(start) == Some(&score) {
                rare.partition_point(|rare| *rare <= score)
            } else {
                start
            };
            below[start] += 1;
            below[end] += 1;
            *term = (2 * rare.len() - start - end) as f64;
        }
    }
    // Then each rare row counts the common rows below it.
    let mut total = 0;
    for count in &mut below {
        total += *count;
        *count = total;
    }
    let rare_count = rare.len() as f64;
    let common_count = (rows - rare.len()) as f64;
    let pairs = 2.0 * rare_count * common_count;
    let ordered: f64 = below[..rare.len()].iter().map(|count| *count as f64).sum();
    let (value, sign) = if rare_label == 1.0 {
        (ordered / pairs, 1.0)
    } else {
        ((pairs - ordered) / pairs, -1.0)
    };
    let rare_mean = ordered / rare_count;
    let common_mean = ordered / common_count;
    for (term, (label, score)) in terms.iter_mut().zip(sample.rows()) {
        let deviation = if label == rare_label {
            below[rare.partition_point(|rare| *rare < score)] as f64 - rare_mean
        } else {
            *term - common_mean
        };
        *term = sign * deviation / pairs;
    }
    Ok(Influence::of_rate(value, terms, rare.len() as u64))
}

/// A row affects the precision at its own score and at every lower one.
pub(super) fn average_precision(sample: &Sample<'_>) -> Result<Influence> {
    let ranking = Ranking::new(sample)?;
    let positives = ranking.positives as f64;
    let mut terms = vec![0.0; sample.labels.len()];
    let mut rows_above = sample.labels.len() as f64;
    let mut positives_above = positives;
    let mut sum = 0.0;
    let mut gain = 0.0;
    let mut dilution = 0.0;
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
    let ranking = Ranking::new(sample)?;
    let positives = ranking.positives as f64;
    let cutoff = rate * sample.labels.len() as f64;
    let reach = (2.0 * cutoff.sqrt()).max(NEIGHBORS_MIN);
    let mut terms = vec![0.0; sample.labels.len()];
    let mut above = 0.0;
    let mut found = 0.0;
    let mut neighbors = 0.0;
    let mut positive_neighbors = 0.0;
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
    let value = found / positives;
    let displaced = positive_neighbors / neighbors;
    for (term, label) in terms.iter_mut().zip(sample.labels) {
        *term = (label * (*term - value) - displaced * (*term - rate)) / positives;
    }
    Ok(Influence::of_rate(value, terms, ranking.positives))
}

fn count_positives(sample: &Sample<'_>) -> Result<u64> {
    if sample.labels.iter().any(|label| *label != 0.0 && *label != 1.0) {
        return Err(not_binary());
    }
    Ok(sample.labels.iter().filter(|label| **label == 1.0).count() as u64)
}

impl<'a> Ranking<'a> {
    fn new(sample: &'a Sample<'a>) -> Result<Self> {
        let positives = count_positives(sample)?;
        if positives == 0 {
            return Err(none_found("rows with the label 1"));
        }
        let scores = sample.predictions;
        let mut order: Vec<usize> = (0..scores.len()).collect();
        order.sort_unstable_by(|one, other| scores[*other].total_cmp(&scores[*one]));
        Ok(Self {
            sample,
            order,
            positives,
        })
    }

    fn ties(&self) -> impl DoubleEndedIterator<Item = Tie<'_>> {
        let labels = self.sample.labels;
        let scores = self.sample.predictions;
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
