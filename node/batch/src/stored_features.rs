//! Scores a training set that lacks the model's join keys, from its own feature columns.
//!
//! A set from a view spine keeps only that view's keys. Invariant: its columns are used only if they are unmasked, and were computed
//! by the model's definitions at the requested time.

use covey_datasets::dataset;
use covey_features::online;
use covey_features::push::EVENT_TIME;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_serving::PinnedDeployment;
use covey_state::catalog::revision::ServiceRef;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::jobs::job::{BatchPrediction, RowTime};
use covey_state::registry::{SignatureField, VersionSpec};

use super::input_types;
use super::inputs::InputColumns;
use super::row_file::RowFile;

/// Whether the rows are scored without a feature lookup. `name` is the training set, or empty for a file.
pub(super) async fn is_raw(
    context: &Context,
    caller: &Caller,
    (name, version): (&str, u64),
    batch: &BatchPrediction,
    file: &RowFile,
    pinned: &PinnedDeployment,
) -> Result<bool, Failure> {
    if batch.raw || name.is_empty() {
        return Ok(batch.raw);
    }
    let model = &pinned.version().spec;
    let Some(service) = model.pinned_service() else {
        return Ok(batch.raw);
    };
    let types = input_types(context, pinned.version(), batch.raw)?;
    let rows = InputColumns::new(&types, batch, context.clock.now(), file.head())?.empty_table()?;
    let plan = online::plan(
        context,
        caller,
        service,
        (Some(model.signature.as_slice()), &rows),
    )
    .await?;
    let keys = plan.request_keys();
    let missing: Vec<&String> = keys
        .map(|key| &key.name)
        .filter(|key| rows.column(key).is_none())
        .collect();
    let Some(key) = missing.first() else {
        return Ok(false);
    };
    let set = dataset::manifest(context, caller, name, Some(version)).await?;
    match obstacle(&context.control.current(), &set, model, service, batch)? {
        None => Ok(true),
        Some(obstacle) => {
            let reason = format!(
                "`{name}@{version}` lacks the join key `{key}`, and its feature columns cannot be scored instead, because {obstacle}, \
                 or score a file that has the join keys"
            );
            Err(Failure::invalid("dataset", reason))
        }
    }
}

/// Why the set's columns may differ from the features that a lookup would return, and the fix.
fn obstacle(
    catalog: &ControlState,
    set: &DatasetManifest,
    model: &VersionSpec,
    service: ServiceRef<'_>,
    batch: &BatchPrediction,
) -> Result<Option<String>, Failure> {
    let own_time = match &set.spec.spine {
        Spine::View { timestamp, .. } => timestamp.as_deref().unwrap_or(EVENT_TIME),
        Spine::File { timestamp, .. } => timestamp.as_str(),
        Spine::Grid(_) => EVENT_TIME,
        Spine::Served { .. } => {
            let reason = "other model versions may have been served with them; build a set from a view";
            return Ok(Some(reason.to_owned()));
        }
    };
    let is_own_time = |time: &RowTime| matches!(time, RowTime::Column(name) if name.as_str() == own_time);
    if !batch.as_of.as_ref().is_none_or(is_own_time) {
        return Ok(Some(format!("they were read as of `{own_time}`; omit `as_of`")));
    }
    if set.service_revision.is_none() {
        let reason = "it predates service revisions; rebuild it once the upgrade is finalized";
        return Ok(Some(reason.to_owned()));
    }
    if service.rules.is_some() {
        let reason = "the deployment's outputs read its `rules_service`; use a deployment without one";
        return Ok(Some(reason.to_owned()));
    }
    let needed = catalog.definitions(service)?.inputs_of(model);
    let built = catalog.definitions(set.pinned_service())?.inputs_of(model);
    let changed = needed.iter().filter(|feature| !built.contains(feature));
    let mut differing: Vec<&str> = changed.map(|feature| feature.name.as_str()).collect();
    if differing.is_empty() {
        let inputs = model.signature.iter().map(SignatureField::feature);
        differing.extend(inputs.filter(|name| !set.columns.iter().any(|column| column.as_str() == *name)));
        differing.dedup();
    }
    if !differing.is_empty() {
        return Ok(Some(format!(
            "it does not have {} as the model defines them; use a set and a model from the same revision of service `{}`",
            quoted(&differing),
            service.name
        )));
    }
    let names = needed.iter().map(|feature| &feature.name);
    let masked: Vec<&str> = names
        .filter(|name| set.masked.contains(name))
        .map(String::as_str)
        .collect();
    Ok((!masked.is_empty()).then(|| {
        format!(
            "it masks {}; rebuild it with permission to read these PII columns",
            quoted(&masked)
        )
    }))
}
