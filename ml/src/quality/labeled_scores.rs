//! Labeled scores of a binary classifier, summarized per period in a few hundred groups.
//!
//! Invariant: equal scores are in the same group, and the lowest and highest score have their own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::curve::log_odds;
use super::{Influence, Metric, Sample, not_binary};
use crate::dependence::Dependence;
use crate::error::Result;

const DAY_MICROS: i64 = 86_400_000_000;
/// The maximum number of periods into which a sample is divided. Further days are dealt out in turn, because a block of
/// consecutive days would deviate more than a day does.
const PERIODS_MAX: usize = 32;
/// A group of distinct scores has at most this share of the rows.
const GROUP_SHARE_MAX: f64 = 1.0 / 64.0;
/// It also has at most this share of the rows that are more extreme, because a rare class is in a tail.
const TAIL_SHARE_MAX: f64 = 1.0 / 8.0;
/// The maximum range of a group's log odds.
const GROUP_WIDTH_MAX: f64 = 0.5;

/// Labeled scores of rows that a model was not trained on, to which a [`super::Calibrator`] is fitted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LabeledScores {
    pub(super) periods: Vec<Period>,
    /// The factor by which sampling has multiplied the odds of label 1.
    pub(super) oversampling: f64,
}

/// The rows of one or more days.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Period {
    /// By ascending score.
    pub(super) groups: Vec<ScoreGroup>,
    /// The factor by which repeated entities multiply a variance.
    pub(super) design_effect: f64,
    /// The same factor for the scores, which a window without labels has too.
    pub(super) score_repetition: f64,
}

/// Rows with equal or similar scores.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct ScoreGroup {
    /// The mean score.
    pub(super) score: f64,
    pub(super) rows: f64,
    /// The observed or expected number of rows with label 1.
    pub(super) positives: f64,
}

impl LabeledScores {
    /// Summarizes a sample. Without times, it is one period.
    ///
    /// # Errors
    /// If the sample is empty, its predictions are not probabilities, or its labels are not 0 and 1.
    pub fn of(sample: &Sample<'_>) -> Result<Self> {
        Metric::Brier.check_model(sample.output, sample.classes)?;
        sample.check()?;
        if sample.labels.iter().any(|label| *label != 0.0 && *label != 1.0) {
            return Err(not_binary());
        }
        let mut days: BTreeMap<Option<i64>, Vec<usize>> = BTreeMap::new();
        for row in 0..sample.labels.len() {
            let day = sample.times.get(row).map(|time| time.div_euclid(DAY_MICROS));
            days.entry(day).or_default().push(row);
        }
        let mut periods: Vec<Vec<usize>> = vec![Vec::new(); days.len().min(PERIODS_MAX)];
        for (number, rows) in days.into_values().enumerate() {
            periods[number % PERIODS_MAX].extend(rows);
        }
        Ok(Self {
            periods: periods
                .into_iter()
                .map(|rows| Period::of(sample, rows))
                .collect::<Result<_>>()?,
            oversampling: 1.0,
        })
    }

    /// Combines the summaries of different days, none of which was sampled by label.
    pub fn concat<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        Self {
            periods: parts
                .into_iter()
                .flat_map(|part| &part.periods)
                .cloned()
                .collect(),
            oversampling: 1.0,
        }
    }

    /// Records that sampling has multiplied the odds of label 1 by `factor`.
    pub fn oversampled(mut self, factor: f64) -> Self {
        self.oversampling = factor;
        self
    }

    /// The number of rows.
    pub fn rows(&self) -> u64 {
        self.groups().map(|group| group.rows as u64).sum()
    }

    /// The number of rows of the rarer class.
    pub fn events(&self) -> u64 {
        let positives: u64 = self.groups().map(|group| group.positives as u64).sum();
        positives.min(self.rows().saturating_sub(positives))
    }

    /// The approximate size in memory.
    pub fn memory_bytes(&self) -> usize {
        self.groups().count() * size_of::<ScoreGroup>()
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &ScoreGroup> {
        self.periods.iter().flat_map(|period| &period.groups)
    }
}

impl Period {
    fn of(sample: &Sample<'_>, mut rows: Vec<usize>) -> Result<Self> {
        let labels = sample.labels;
        let scores = sample.predictions;
        let total = rows.len() as f64;
        rows.sort_by(|one, other| scores[*one].total_cmp(&scores[*other]));
        let mut groups: Vec<ScoreGroup> = Vec::new();
        let mut seen = 0.0_f64;
        let mut group_start = 0.0_f64;
        for tie in rows.chunk_by(|one, other| scores[*one] == scores[*other]) {
            let next = ScoreGroup {
                score: scores[tie[0]],
                rows: tie.len() as f64,
                positives: tie.iter().map(|row| labels[*row]).sum(),
            };
            seen += next.rows;
            let rows_max = (seen.min(total - seen) * TAIL_SHARE_MAX).min(total * GROUP_SHARE_MAX);
            let position = log_odds(next.score);
            match groups.last_mut() {
                Some(last)
                    if last.rows + next.rows <= rows_max && position - group_start <= GROUP_WIDTH_MAX =>
                {
                    last.rows += next.rows;
                    last.positives += next.positives;
                    last.score += (next.score - last.score) * next.rows / last.rows;
                }
                Some(_) | None => {
                    groups.push(next);
                    group_start = position;
                }
            }
        }
        let keys = sample.entities.len() / labels.len();
        let entities = rows.iter().flat_map(|row| &sample.entities[row * keys..][..keys]);
        let entities: Vec<u64> = entities.copied().collect();
        let times: Vec<i64> = rows
            .iter()
            .filter_map(|row| sample.times.get(*row).copied())
            .collect();
        let dependence = Dependence::new(rows.len(), &entities, &times)?;
        Ok(Self {
            groups,
            design_effect: entity_effect(&dependence, rows.iter().map(|row| labels[*row] - scores[*row])),
            score_repetition: entity_effect(&dependence, rows.iter().map(|row| scores[*row])),
        })
    }

    pub(super) fn rows(&self) -> f64 {
        self.groups.iter().map(|group| group.rows).sum()
    }
}

impl ScoreGroup {
    /// The variance of the number of positives, if rows are independent.
    pub(super) fn variance(&self) -> f64 {
        self.positives * (1.0 - self.positives / self.rows)
    }
}

/// The factor by which repeated entities multiply the variance of a mean.
pub(super) fn entity_effect(dependence: &Dependence, values: impl Iterator<Item = f64>) -> f64 {
    let spread = dependence.spread(&Influence::of_mean(values).terms);
    1.0 + spread.by_entity / spread.independent.max(f64::MIN_POSITIVE)
}
