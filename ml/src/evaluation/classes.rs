//! Multiclass evaluation metrics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::metrics;

/// A model's metrics include per-class values for up to this many classes. Its report always has all of them.
const NAMED_MAX: usize = 20;

/// Row counts for one class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClassRows {
    /// Rows with this label.
    pub rows: u64,
    /// Rows for which the class was predicted.
    pub predicted: u64,
    /// True positives.
    pub hits: u64,
}

impl ClassRows {
    /// Recall, or `None` if the class has no rows.
    pub fn recall(&self) -> Option<f64> {
        (self.rows > 0).then(|| self.hits as f64 / self.rows as f64)
    }

    /// Precision, or `None` if the class was never predicted.
    pub fn precision(&self) -> Option<f64> {
        (self.predicted > 0).then(|| self.hits as f64 / self.predicted as f64)
    }
}

/// Sums for multiclass metrics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClassSums {
    rows: u64,
    correct: u64,
    loss: f64,
    classes: Vec<ClassRows>,
}

impl ClassSums {
    /// Computes the sums. `shares` holds the class probabilities in row-major order.
    pub(super) fn of(labels: &[f64], shares: &[f64]) -> ClassSums {
        let classes = shares.len() / labels.len().max(1);
        let mut sums = ClassSums {
            rows: labels.len() as u64,
            correct: 0,
            loss: 0.0,
            classes: vec![ClassRows::default(); classes],
        };
        for (label, shares) in labels.iter().zip(shares.chunks_exact(classes.max(1))) {
            let (label, predicted) = (*label as usize, first_greatest(shares));
            // An unseen class has probability 0.
            let share = shares.get(label).copied().unwrap_or(0.0);
            sums.loss += metrics::row_log_loss(1.0, share);
            sums.correct += u64::from(label == predicted);
            sums.classes[predicted].predicted += 1;
            if let Some(class) = sums.classes.get_mut(label) {
                class.rows += 1;
                class.hits += u64::from(label == predicted);
            }
        }
        sums
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(super) fn merge(&mut self, next: &ClassSums) {
        self.rows += next.rows;
        self.correct += next.correct;
        self.loss += next.loss;
        for (own, more) in self.classes.iter_mut().zip(&next.classes) {
            own.rows += more.rows;
            own.predicted += more.predicted;
            own.hits += more.hits;
        }
    }

    pub(super) fn name_metrics(&self, named: &mut Vec<(&str, f64)>) {
        let rows = self.rows as f64;
        named.push(("rows", rows));
        named.push(("accuracy", self.correct as f64 / rows));
        named.push(("log_loss", self.loss / rows));
    }

    /// The rows of each class.
    pub fn classes(&self) -> &[ClassRows] {
        &self.classes
    }

    /// Per-class recall and precision, such as `recall:fraud`. Empty if there are too many classes.
    pub(super) fn by_name(&self, names: &[String]) -> BTreeMap<String, f64> {
        let classes = self
            .classes
            .iter()
            .zip(names)
            .filter(|_| names.len() <= NAMED_MAX);
        let metrics = classes.flat_map(|(class, name)| {
            let recall = class.recall().map(|share| (format!("recall:{name}"), share));
            let precision = class
                .precision()
                .map(|share| (format!("precision:{name}"), share));
            recall.into_iter().chain(precision)
        });
        metrics.collect()
    }
}

/// The most probable class, the first on a tie.
pub(crate) fn first_greatest(shares: &[f64]) -> usize {
    let greater = |best: usize, class: usize| if shares[class] > shares[best] { class } else { best };
    (1..shares.len()).fold(0, greater)
}
