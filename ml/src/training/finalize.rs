//! The final stages of training: evaluation and profiling.

use super::reduce::{merge_in_order, unexpected};
use super::task::Partial;
use super::trainer::Stage;
use super::{TrainedModel, TrainingSpec};
use crate::error::Result;
use crate::evaluation::EvaluationSums;
use crate::model::Artifact;
use crate::preprocess::sums::NumericSums;
use crate::profile::counts::ProfileCounts;
use crate::profile::{FeatureProfile, NumericShape, ReferenceProfile};

/// Adds the metrics to the model, and freezes the bins of its predictions.
pub(super) fn after_evaluate(
    spec: &TrainingSpec,
    (mut artifact, shapes): (Artifact, Vec<FeatureProfile>),
    partials: Vec<Partial>,
) -> Result<Stage> {
    let (sums, predictions) = merge_in_order(
        partials,
        |partial| match partial {
            Partial::Evaluate { sums, predictions } => Ok((sums, predictions)),
            other => Err(unexpected("evaluate", &other)),
        },
        |(sums, predictions): &mut (EvaluationSums, NumericSums), next| {
            predictions.merge(&next.1);
            sums.merge(&next.0)
        },
    )?;
    let mut measured = sums.metrics();
    measured.extend(sums.class_metrics(spec.algorithm.classes()));
    if artifact.metrics.contains_key("ndcg") {
        // Error metrics do not apply to ranking.
        measured.retain(|name, _| name == "rows");
    }
    artifact.metrics.extend(measured);
    Ok(Stage::Profile {
        artifact,
        profile: ReferenceProfile::new(shapes, NumericShape::of(&predictions)),
    })
}

/// Merges the reference counts into the profile.
pub(super) fn after_profile(
    artifact: Artifact,
    mut profile: ReferenceProfile,
    partials: Vec<Partial>,
) -> Result<Stage> {
    let extract = |partial| match partial {
        Partial::Profile(counts) => Ok(counts),
        other => Err(unexpected("profile", &other)),
    };
    let counts = merge_in_order(partials, extract, |counts: &mut ProfileCounts, next| {
        counts.merge(&next)
    })?;
    profile.seal(counts)?;
    Ok(Stage::Trained(TrainedModel { artifact, profile }))
}
