//! Validates pipelines that write batch predictions to a view.

use covey_state::catalog::InstalledView;
use covey_state::jobs::dataset::{HORIZON_COLUMN, TARGET_TIME_COLUMN};
use covey_state::jobs::pipeline::{Pipeline, Predict, PredictInput};
use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_object_name, ensure};
use covey_state::machine::version::ClusterVersion;

use crate::draft::{Draft, PlanError};

/// Validates the names, and rejects the settings of a retraining pipeline.
pub(super) fn check(
    pipeline: &Pipeline,
    predict: &Predict,
    version: ClusterVersion,
) -> Result<(), Rejection> {
    check_object_name(version, "predict.deployment", &predict.deployment)?;
    if !pipeline.is_replay() {
        check_object_name(version, "predict.into", &predict.into)?;
    }
    match &predict.input {
        PredictInput::Entities(view) => check_object_name(version, "predict.entities", view)?,
        PredictInput::Grid(dataset) => check_object_name(version, "predict.grid", dataset)?,
        PredictInput::Replay(last) => ensure(*last > 0, "replay.last", || {
            format!("{last} is not a duration above zero")
        })?,
    }
    let unset = [
        ("model", pipeline.model.is_empty()),
        ("alias", pipeline.alias.is_empty()),
        ("dataset", pipeline.dataset.is_empty()),
        ("lookback", pipeline.lookback_micros.is_none()),
        ("algorithm", pipeline.algorithm.is_empty()),
        ("run", pipeline.run.is_none()),
        (
            "parameters",
            pipeline.parameters.is_empty() && pipeline.text_parameters.is_empty(),
        ),
        ("seed", pipeline.seed == 0),
        ("exclude", pipeline.exclude.is_empty()),
        ("holdout", pipeline.holdout_micros == 0),
        (
            "gate",
            pipeline.gate_metric.is_empty()
                && pipeline.gate_margin.to_bits() == 0
                && pipeline.gate_days_min.is_none(),
        ),
        ("label_maturity", pipeline.label_maturity_micros.is_none()),
        ("deployment", pipeline.deployment.is_none()),
        ("champion_features", !pipeline.champion_features),
    ];
    let kind = if pipeline.is_replay() { "replay" } else { "predict" };
    unset.into_iter().try_for_each(|(field, is_unset)| {
        ensure(is_unset, field, || {
            format!("a pipeline with `{kind}` does not train; remove this field, or declare two pipelines")
        })
    })
}

/// Rejects a target view that cannot hold one row for each input row.
pub(super) fn check_views(draft: &Draft<'_>, predict: &Predict) -> Result<(), PlanError> {
    let name = &predict.into;
    let into: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
    let identifies = |column: &str| {
        into.join_keys.iter().any(|key| key.name == column)
            || into.definition.event_key.iter().any(|key| key == column)
    };
    match &predict.input {
        PredictInput::Grid(_) => ensure(
            identifies(HORIZON_COLUMN) || identifies(TARGET_TIME_COLUMN),
            "predict.into",
            || {
                format!(
                    "view `{name}` would keep only one horizon per entity; add the join key `{HORIZON_COLUMN}` (int64) to its entity"
                )
            },
        )?,
        PredictInput::Replay(_) => {}
        PredictInput::Entities(source) => {
            let view: InstalledView = draft.require(&Key::View(source.clone()), "feature view", source)?;
            for key in &into.join_keys {
                let mut columns = view.definition.columns.iter();
                let is_provided = view.join_keys.contains(key)
                    || columns.any(|column| column.name == key.name && column.data_type == key.data_type);
                ensure(is_provided, "predict.into", || {
                    format!(
                        "view `{name}` needs the join key `{}` ({}), which view `{source}` does not have",
                        key.name, key.data_type
                    )
                })?;
            }
        }
    }
    Ok(())
}
