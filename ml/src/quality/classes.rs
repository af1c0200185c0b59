//! Metrics of predicted classes: precision, recall, accuracy and macro F1.

use std::collections::BTreeMap;

use super::{Influence, Sample, none_found};
use crate::algorithm::Output;
use crate::error::{Error, Result};
use crate::evaluation::classes::ClassRows;

/// The probability from which a binary classifier predicts label 1.
pub(super) const THRESHOLD: f64 = 0.5;

/// The index of a named class.
pub(super) fn index(name: &str, classes: &[String]) -> Result<usize> {
    let index = match classes {
        [] => name.parse().ok(),
        _ => classes.iter().position(|class| class == name),
    };
    index.ok_or_else(|| Error::Setting {
        name: "class",
        value: format!("`{name}`"),
        expected: "the model has no such class",
    })
}

pub(super) fn precision(sample: &Sample<'_>, class: usize, threshold: f64) -> Result<Influence> {
    let rows = classify(sample, threshold);
    let hits = rows.map(|(label, predicted)| (predicted == class).then_some(label == class));
    proportion(hits, "rows for which the class is predicted")
}

pub(super) fn recall(sample: &Sample<'_>, class: usize, threshold: f64) -> Result<Influence> {
    let rows = classify(sample, threshold);
    let hits = rows.map(|(label, predicted)| (label == class).then_some(predicted == class));
    proportion(hits, "rows with the class as their label")
}

pub(super) fn accuracy(sample: &Sample<'_>) -> Result<Influence> {
    let hits = classify(sample, THRESHOLD).map(|(label, predicted)| Some(label == predicted));
    proportion(hits, "rows")
}

pub(super) fn macro_f1(sample: &Sample<'_>) -> Influence {
    let mut classes: BTreeMap<usize, ClassRows> = BTreeMap::new();
    for (label, predicted) in classify(sample, THRESHOLD) {
        classes.entry(predicted).or_default().predicted += 1;
        let class = classes.entry(label).or_default();
        class.rows += 1;
        class.hits += u64::from(label == predicted);
    }
    let count = classes.len() as f64;
    let size = |class: &ClassRows| (class.rows + class.predicted) as f64;
    let f1 = |class: &ClassRows| 2.0 * class.hits as f64 / size(class);
    let term = |(label, predicted): (usize, usize)| {
        let hit = f64::from(u8::from(label == predicted));
        let change = |class: &ClassRows| (hit - f1(class)) / size(class);
        (change(&classes[&label]) + change(&classes[&predicted])) / count
    };
    let smallest = classes.values().map(size).fold(f64::INFINITY, f64::min);
    Influence {
        value: classes.values().map(f1).sum::<f64>() / count,
        terms: classify(sample, THRESHOLD).map(term).collect(),
        events: sample.labels.len() as u64,
        resolution: 2.0 / (smallest * count),
        inflation: 0.0,
    }
}

/// The label and the predicted class of each row.
fn classify<'a>(sample: &Sample<'a>, threshold: f64) -> impl Iterator<Item = (usize, usize)> + use<'a> {
    let is_binary = sample.output == Output::Probability;
    sample.rows().map(move |(label, prediction)| {
        if is_binary {
            (usize::from(label > 0.5), usize::from(prediction >= threshold))
        } else {
            (label as usize, prediction as usize)
        }
    })
}

/// The fraction of hits among the rows that count, which are those with `Some`.
fn proportion(hits: impl Iterator<Item = Option<bool>>, counted: &'static str) -> Result<Influence> {
    let hits: Vec<Option<bool>> = hits.collect();
    let events = hits.iter().flatten().count();
    if events == 0 {
        return Err(none_found(counted));
    }
    let value = hits.iter().flatten().filter(|hit| **hit).count() as f64 / events as f64;
    let term = |hit: &Option<bool>| hit.map_or(0.0, |hit| (f64::from(u8::from(hit)) - value) / events as f64);
    Ok(Influence::of_rate(
        value,
        hits.iter().map(term).collect(),
        events as u64,
    ))
}
