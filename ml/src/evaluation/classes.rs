//! Multiclass evaluation metrics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::metrics;

/// A model's metrics include per-class values for up to this many classes. Its report always has all of them.
const PER_CLASS_METRICS_MAX: usize = 20;

/// Row counts for one class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClassRows {
    /// Rows with this label.
    pub rows: u64,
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
    /// Computes the sums. `probabilities` holds the class probabilities in row-major order.
    pub(super) fn of(labels: &[f64], probabilities: &[f64]) -> ClassSums {
        let classes = probabilities.len() / labels.len().max(1);
        let mut sums = ClassSums {
            rows: labels.len() as u64,
            correct: 0,
            loss: 0.0,
            classes: vec![ClassRows::default(); classes],
        };
        for (label, probabilities) in labels.iter().zip(probabilities.chunks_exact(classes.max(1))) {
            let label = *label as usize;
            let predicted = argmax(probabilities);
            // An unseen class has probability 0.
            let probability = probabilities.get(label).copied().unwrap_or(0.0);
            sums.loss += metrics::row_log_loss(1.0, probability);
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
        for (own, other) in self.classes.iter_mut().zip(&next.classes) {
            own.rows += other.rows;
            own.predicted += other.predicted;
            own.hits += other.hits;
        }
    }

    /// Counts every row this many times.
    pub(super) fn repeat(&mut self, times: u64) {
        self.rows *= times;
        self.correct *= times;
        self.loss *= times as f64;
        for class in &mut self.classes {
            class.rows *= times;
            class.predicted *= times;
            class.hits *= times;
        }
    }

    pub(super) fn push_metrics(&self, entries: &mut Vec<(&str, f64)>) {
        let rows = self.rows as f64;
        entries.push(("rows", rows));
        entries.push(("accuracy", self.correct as f64 / rows));
        entries.push(("log_loss", self.loss / rows));
    }

    /// The rows of each class.
    pub fn classes(&self) -> &[ClassRows] {
        &self.classes
    }

    /// Per-class recall and precision, such as `recall:fraud`. Empty if there are too many classes.
    pub(super) fn by_name(&self, names: &[String]) -> BTreeMap<String, f64> {
        if names.len() > PER_CLASS_METRICS_MAX {
            return BTreeMap::new();
        }
        let classes = self.classes.iter().zip(names);
        let metrics = classes.flat_map(|(class, name)| {
            let recall = class.recall().map(|value| (format!("recall:{name}"), value));
            let precision = class
                .precision()
                .map(|value| (format!("precision:{name}"), value));
            recall.into_iter().chain(precision)
        });
        metrics.collect()
    }
}

/// The most probable class, the first on a tie.
pub(crate) fn argmax(probabilities: &[f64]) -> usize {
    let greater = |best: usize, class: usize| {
        if probabilities[class] > probabilities[best] { class } else { best }
    };
    (1..probabilities.len()).fold(0, greater)
}
