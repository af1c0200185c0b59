//! What an objective does with margins, and how it reads `base_score`, as the version that wrote the file does it.

use covey_ml::forest::link::Link;
use covey_ml::forest::transform::Transform;

use super::file::Version;
use super::json::Json;
use super::{broken, excerpt, parse, unsupported};
use crate::error::Result;
use crate::model::Meaning;

/// The least distance of a probability from 0 and 1: XGBoost's `kRtEps`.
const PROBABILITY_MIN: f32 = 1e-6;

/// From an answer to its margin.
type Margin = fn(f32) -> f32;

/// An objective of a version.
pub(super) struct Objective {
    /// From margins to answers.
    pub(super) transform: Transform,
    /// What the answers mean together.
    pub(super) meaning: Meaning,
    /// From an answer to its margin.
    margin: Margin,
}

impl Objective {
    /// The objective of that name for so many outputs.
    ///
    /// # Errors
    /// [`crate::ImportError::Unsupported`] if its answers cannot be computed.
    pub(super) fn named(name: &str, version: Version, outputs: usize) -> Result<Objective> {
        let single = outputs == 1;
        let probability = if single {
            Meaning::Probability
        } else {
            Meaning::Numbers
        };
        let logit = if version < [3, 2, 0] { logit } else { bounded_logit };
        let (same, log): (Margin, Margin) = (|score| score, f32::ln);
        let link = Transform::Single;
        let (transform, meaning, margin) = match name {
            "reg:squarederror"
            | "reg:linear"
            | "reg:squaredlogerror"
            | "reg:pseudohubererror"
            | "reg:absoluteerror"
            | "rank:pairwise"
            | "rank:ndcg"
            | "rank:map" => (Transform::Identity, Meaning::Numbers, same),
            "reg:quantileerror" if version < [3, 4, 0] || single => {
                (Transform::Identity, Meaning::Numbers, same)
            }
            "reg:quantileerror" => (link(Link::Ascending), Meaning::Numbers, same),
            "reg:expectileerror" if single => (Transform::Identity, Meaning::Numbers, same),
            "binary:logitraw" if version <= [1, 3, 0] => (Transform::Identity, Meaning::Numbers, logit),
            "binary:logitraw" => (Transform::Identity, Meaning::Numbers, same),
            "binary:logistic" => (link(Link::Logistic), probability, logit),
            "reg:logistic" => (link(Link::Logistic), Meaning::Numbers, logit),
            "binary:hinge" => (link(Link::Positive), probability, same),
            "multi:softprob" => (link(Link::Softmax), Meaning::Classes, same),
            "multi:softmax" => (link(Link::Greatest), Meaning::Classes, same),
            "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => {
                (link(Link::Exponential), Meaning::Numbers, log)
            }
            _ => {
                let name = excerpt(name);
                return Err(unsupported(format!(
                    "the objective {name:?} and {outputs} outputs"
                )));
            }
        };
        Ok(Objective {
            transform,
            meaning,
            margin,
        })
    }

    /// The margin with which each output begins. `scores` is one number for all, or since version 3.1 a list: `[5E-1]`.
    ///
    /// # Errors
    /// [`crate::ImportError::Broken`] if there is none for an output, or it is none of the answers that the objective can give.
    pub(super) fn base(&self, scores: &str, outputs: usize) -> Result<Vec<f64>> {
        let json = Json::new(scores.as_bytes());
        let mut scores: Vec<f32> = if scores.starts_with('[') {
            parse("base_score", json)?
        } else {
            vec![parse("base_score", json)?]
        };
        if scores.len() == 1 {
            scores.resize(outputs, scores[0]);
        }
        let margins = scores.iter().map(|score| f64::from((self.margin)(*score)));
        let margins: Vec<f64> = margins.collect();
        if margins.len() != outputs || !margins.iter().all(|margin| margin.is_finite()) {
            let start = &scores[..scores.len().min(4)];
            return Err(broken(
                "base_score",
                format!("{start:?} are no base for {outputs} outputs"),
            ));
        }
        Ok(margins)
    }
}

fn logit(probability: f32) -> f32 {
    -(1.0 / probability - 1.0).ln()
}

/// A probability that is none becomes NaN.
fn bounded_logit(probability: f32) -> f32 {
    if !(0.0..=1.0).contains(&probability) {
        return f32::NAN;
    }
    logit(probability.clamp(PROBABILITY_MIN, 1.0 - PROBABILITY_MIN))
}
