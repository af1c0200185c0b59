//! Each objective's output transform and `base_score` handling, by XGBoost version.

use covey_ml::forest::link::Link;
use covey_ml::forest::transform::Transform;

use super::file::Version;
use super::json::Json;
use super::{corrupt, excerpt, parse, unsupported};
use crate::error::Result;
use crate::model::OutputSemantics;

/// The minimum distance of a probability from 0 and 1: XGBoost's `kRtEps`.
const PROBABILITY_MIN: f32 = 1e-6;

/// Maps a prediction to its margin.
type Margin = fn(f32) -> f32;

/// An objective as implemented by a given version.
pub(super) struct Objective {
    /// Maps margins to predictions.
    pub(super) transform: Transform,
    /// How to interpret the outputs.
    pub(super) meaning: OutputSemantics,
    /// Maps a prediction to its margin.
    margin: Margin,
}

impl Objective {
    /// Looks up an objective for a model with `outputs` outputs.
    ///
    /// # Errors
    /// [`crate::ImportError::Unsupported`] if the objective is not supported.
    pub(super) fn from_name(name: &str, version: Version, outputs: usize) -> Result<Objective> {
        let single = outputs == 1;
        let probability = if single { OutputSemantics::Probability } else { OutputSemantics::Numbers };
        let logit = if version < [3, 2, 0] { logit } else { bounded_logit };
        let identity: Margin = |score| score;
        let log: Margin = f32::ln;
        let link = Transform::Single;
        let (transform, meaning, margin) = match name {
            "reg:squarederror"
            | "reg:linear"
            | "reg:squaredlogerror"
            | "reg:pseudohubererror"
            | "reg:absoluteerror"
            | "rank:pairwise"
            | "rank:ndcg"
            | "rank:map" => (Transform::Identity, OutputSemantics::Numbers, identity),
            "reg:quantileerror" if version < [3, 4, 0] || single => {
                (Transform::Identity, OutputSemantics::Numbers, identity)
            }
            "reg:quantileerror" => (link(Link::Ascending), OutputSemantics::Numbers, identity),
            "reg:expectileerror" if single => (Transform::Identity, OutputSemantics::Numbers, identity),
            "binary:logitraw" if version <= [1, 3, 0] => {
                (Transform::Identity, OutputSemantics::Numbers, logit)
            }
            "binary:logitraw" => (Transform::Identity, OutputSemantics::Numbers, identity),
            "binary:logistic" => (link(Link::Logistic), probability, logit),
            "reg:logistic" => (link(Link::Logistic), OutputSemantics::Numbers, logit),
            "binary:hinge" => (link(Link::Positive), probability, identity),
            "multi:softprob" => (link(Link::Softmax), OutputSemantics::Classes, identity),
            "multi:softmax" => (link(Link::Argmax), OutputSemantics::Classes, identity),
            "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => {
                (link(Link::Exponential), OutputSemantics::Numbers, log)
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

    /// The base margin of each output. `scores` is one number for all, or since version 3.1 a list: `[5E-1]`.
    ///
    /// # Errors
    /// [`crate::ImportError::Corrupt`] if an output has no base score, or it is outside the objective's range.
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
            return Err(corrupt(
                "base_score",
                format!("{start:?} is not a valid base for {outputs} outputs"),
            ));
        }
        Ok(margins)
    }
}

fn logit(probability: f32) -> f32 {
    -(1.0 / probability - 1.0).ln()
}

/// Returns NaN for an invalid probability.
fn bounded_logit(probability: f32) -> f32 {
    if !(0.0..=1.0).contains(&probability) {
        return f32::NAN;
    }
    logit(probability.clamp(PROBABILITY_MIN, 1.0 - PROBABILITY_MIN))
}
