//! Records the vectors that steps compute: withholds those of personal data, and counts those that only a search reads.

use covey_drift::{LoggedColumns, ScoredBatch};
use covey_runtime::context::Context;
use covey_runtime::rows::TableRows;
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::registry::embedding;
use covey_state::{Timestamp, Value};

use super::active::LoadedEnsemble;
use crate::replicas::replica_table::ServedDeployment;

/// The vector steps that are null in responses and in the log. A vector can reveal the PII that it was computed from, and readers
/// are checked by column name, so it is kept only under the name of a PII feature.
pub(super) fn withheld(context: &Context, models: &LoadedEnsemble) -> Vec<String> {
    let catalog = context.control.current();
    let combined = &models.combined;
    let is_pii = |owner: Owner<'_>, name: &str| !catalog.lineage().pii_sources(owner, name).is_empty();
    let steps = models.spec.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
    let mut names: Vec<String> = Vec::new();
    for (step, member) in steps.zip(&models.members[1..]) {
        if embedding::dimension(member.loaded.model.outputs()).is_none() {
            continue;
        }
        let encoder = &member.loaded.version;
        let read = Provenance::of_read(&combined.model, combined.spec.pinned_service());
        let mut inputs = Provenance::of_version(&combined.model, &combined.spec);
        inputs.merge(Provenance::of_version(&encoder.model, &encoder.spec));
        let reads_pii = encoder.spec.signature.iter().any(|field| {
            names.iter().any(|name| name == field.feature()) || is_pii(Owner::Stored(&inputs), &field.name)
        });
        if reads_pii && !is_pii(Owner::Response(&read), &step.input) {
            names.push(step.input.clone());
        }
    }
    names
}

/// The [`withheld`] steps of a deployment on this node.
pub(crate) fn withheld_steps(context: &Context, local: &ServedDeployment) -> Vec<String> {
    let models = local.routing.ensemble();
    models.map_or_else(Vec::new, |models| withheld(context, &models))
}

/// Sets these columns to null.
pub(crate) fn withhold(features: TableRows, names: &[String]) -> TableRows {
    let clear = |features: TableRows, name: &String| features.map_column(name, |_| Value::Null);
    names.iter().fold(features, clear)
}

/// Counts a recommendation's vectors that no model reads, against the reference of their encoder. They are the same in all rows.
pub(crate) fn count_query_vectors(
    context: &Context,
    local: &ServedDeployment,
    features: &TableRows,
    at: &[Timestamp],
) {
    let Some(models) = local.routing.ensemble() else {
        return;
    };
    let catalog = context.control.current();
    let name = models.spec.name.as_str();
    let steps = models.spec.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
    for (step, member) in steps.zip(&models.members[1..]) {
        let mut inputs = models.members[0].loaded.version.spec.signature.iter();
        let is_read = inputs.any(|field| field.feature() == step.input.as_str());
        if is_read {
            continue;
        }
        let value = features.column(&step.input).and_then(<[Value]>::first);
        let Some(Value::Vector(vector)) = value else {
            continue;
        };
        let outputs: Vec<f64> = vector.numbers().map(f64::from).collect();
        let Some(components) = member.loaded.monitored_outputs(&outputs) else {
            continue;
        };
        let served = ScoredBatch {
            has_result: &[],
            version: &member.loaded.id,
            profile: member.loaded.profile.as_ref(),
            inputs: &components,
            predictions: &outputs[..1],
            at,
            keys: &[],
            ids: &[],
            columns: &LoggedColumns::default(),
            window_micros: covey_drift::window_micros_of(&catalog, name),
        };
        if local.tally.count(&served, &[]) {
            covey_drift::flush_soon(context, name);
        }
    }
}
