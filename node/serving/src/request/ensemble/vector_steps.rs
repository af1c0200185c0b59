//! Checks that the models of an ensemble read each vector step as it is returned. Pure.
//!
//! The vectors of two model versions are unrelated even if their dimensions match, and mixing them causes no error later.

use covey_runtime::error::Failure;
use covey_state::registry::{ModelVersion, component, embedding};
use covey_state::serving::deployment::Target;
use covey_state::serving::ensemble::{Ensemble, EnsembleStrategy, Step};

use super::active::OutputSchema;

/// Rejects a step that its readers cannot use. `versions` and `schemas` have the primary model first, then the members in order.
pub(super) fn check(
    ensemble: &Ensemble,
    versions: &[&ModelVersion],
    schemas: &[OutputSchema],
) -> Result<(), Failure> {
    for (index, step) in ensemble.steps.iter().enumerate() {
        let reject = |reason: String| Failure::invalid(format!("ensemble.steps[{index}].member"), reason);
        let member = &step.member;
        let version = versions[index + 1];
        if !version.spec.has_score() {
            return Err(reject(format!(
                "{member} returns no score; register it with `score`"
            )));
        }
        let dimension = embedding::dimension(&schemas[index + 1].outputs);
        let mut readers = versions[..1].iter().chain(&versions[index + 2..]);
        if let Some(reason) = readers.find_map(|reader| mismatch(step, version, dimension, reader)) {
            return Err(reject(reason));
        }
        if dimension.is_none() {
            continue;
        }
        if let Target::Alias(_) = member.target {
            return Err(reject(format!(
                "{member} returns a vector, which changes its meaning if the alias moves; use `version: {}`",
                version.number
            )));
        }
        if matches!(&ensemble.choice, EnsembleStrategy::Switch { feature, .. } if *feature == step.input) {
            let reason = format!("`{}` is a vector, which cannot select a model", step.input);
            return Err(Failure::invalid("ensemble.switch.feature", reason));
        }
    }
    Ok(())
}

/// Why a later model cannot read the output of a step, which is a vector if it has a `dimension`.
fn mismatch(
    step: &Step,
    version: &ModelVersion,
    dimension: Option<u16>,
    reader: &ModelVersion,
) -> Option<String> {
    let input = &step.input;
    let signature = &reader.spec.signature;
    if !signature.iter().any(|field| field.feature() == input.as_str()) {
        return None;
    }
    let name = |version: &ModelVersion| format!("{}/{}", version.model, version.number);
    let read = component::vectors_of(signature).get(input).copied();
    if read != dimension {
        let describe = |dimension: Option<u16>| match dimension {
            Some(dimension) => format!("vector({dimension})"),
            None => "a number".to_owned(),
        };
        return Some(format!(
            "{} returns {}, but {} reads `{input}` as {}",
            name(version),
            describe(dimension),
            name(reader),
            describe(read)
        ));
    }
    let is_older = reader.spec.lineage.job.is_some() && reader.created_at < version.created_at;
    (dimension.is_some() && is_older).then(|| {
        format!(
            "{} was trained before {} was registered, so it was trained on other vectors; use the version that computed them, \
             or compute them again and retrain",
            name(reader),
            name(version)
        )
    })
}
