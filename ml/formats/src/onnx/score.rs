//! The `post_transform` functions that `ai.onnx.ml` operators apply to a row's scores.

use super::function;
use super::message::Node;
use super::operator::unsupported;
use super::tensor::{OperatorResult, Values};

/// `post_transform`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transform {
    None,
    Logistic,
    Softmax,
    SoftmaxZero,
}

impl Transform {
    pub(super) fn read(node: &Node<'_>) -> OperatorResult<Transform> {
        Transform::from_name(node.text("post_transform")?.unwrap_or("NONE"))
    }

    pub(super) fn from_name(name: &str) -> OperatorResult<Transform> {
        match name {
            "NONE" => Ok(Transform::None),
            "LOGISTIC" => Ok(Transform::Logistic),
            "SOFTMAX" => Ok(Transform::Softmax),
            "SOFTMAX_ZERO" => Ok(Transform::SoftmaxZero),
            other => unsupported(format!("the transform {other}")),
        }
    }

    /// Transforms a row of several scores, using C library functions.
    pub(super) fn apply(self, scores: &mut [f32]) {
        match self {
            Transform::None => {}
            Transform::Logistic => scores.iter_mut().for_each(|score| *score = logistic(*score)),
            Transform::Softmax => softmax(scores),
            Transform::SoftmaxZero => softmax_zero(scores),
        }
    }

    /// Like `apply`, but with the MLAS functions that the linear and SVM operators use.
    pub(super) fn apply_fast(self, scores: &mut [f32]) {
        match self {
            Transform::Logistic => {
                let fast = |score: &mut f32| *score = function::logistic(*score);
                scores.iter_mut().for_each(fast);
            }
            Transform::Softmax if scores.len() > 4 => function::softmax(scores),
            other => other.apply(scores),
        }
    }
}

/// A classifier's labels: strings, or the integers in the attribute `ints`.
pub(super) fn classes(node: &Node<'_>, ints: &str) -> OperatorResult<Values> {
    let strings = node.strings("classlabels_strings")?;
    Ok(if strings.is_empty() {
        Values::Int(node.ints(ints)?)
    } else {
        Values::Text(strings.into_iter().map(Into::into).collect())
    })
}

/// The index of the highest score. Ties go to the first.
pub(super) fn argmax(scores: &[f32]) -> usize {
    (1..scores.len()).fold(
        0,
        |best, next| if scores[next] > scores[best] { next } else { best },
    )
}

/// The logistic function, symmetric around 0.
pub(super) fn logistic(score: f32) -> f32 {
    let upper = 1.0 / (1.0 + (-score.abs()).exp());
    if score < 0.0 { 1.0 - upper } else { upper }
}

fn softmax(scores: &mut [f32]) {
    let greatest = max_score(scores);
    let mut sum = 0.0;
    for score in &mut *scores {
        *score = (*score - greatest).exp();
        sum += *score;
    }
    scores.iter_mut().for_each(|score| *score /= sum);
}

/// The softmax of the scores that are not zero.
fn softmax_zero(scores: &mut [f32]) {
    let greatest = max_score(scores);
    let factor = (-greatest).exp();
    let mut sum = 0.0;
    for score in &mut *scores {
        if score.abs() > 1e-7 {
            *score = (*score - greatest).exp();
            sum += *score;
        } else {
            *score *= factor;
        }
    }
    scores.iter_mut().for_each(|score| *score /= sum);
}

fn max_score(scores: &[f32]) -> f32 {
    scores
        .iter()
        .copied()
        .fold(f32::MIN, |best, next| if next > best { next } else { best })
}
