//! Masks PII in responses according to the caller's [`PiiPolicy`].

use std::collections::BTreeMap;

use covey_auth::{HiddenInModel, PiiPolicy};
use covey_proto::convert::inference::model::ServedModel;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::FeatureService;
use covey_state::dataset::DatasetManifest;
use covey_state::registry::ModelVersion;

/// Masks online features. A hidden feature has neither values nor a status.
pub fn online(mut reply: v1::GetOnlineFeaturesReply, pii_policy: &PiiPolicy) -> v1::GetOnlineFeaturesReply {
    let hidden = reply
        .features
        .as_mut()
        .map(|table| clear_hidden_columns(table, pii_policy))
        .unwrap_or_default();
    for position in hidden {
        if let Some(column) = reply.statuses.get_mut(position) {
            column.statuses.fill(v1::FeatureStatus::Masked.into());
        }
    }
    reply
}

/// Masks a prediction's input features, their contributions, and the outputs that derive from them.
pub fn prediction(mut reply: v1::PredictReply, pii_policy: &PiiPolicy) -> v1::PredictReply {
    if let Some(outputs) = &mut reply.output_values {
        let values = outputs.table.iter_mut().flat_map(|table| &mut table.columns);
        for (column, values) in outputs.columns.iter_mut().zip(values) {
            let sources = std::mem::take(&mut column.sources);
            column.masked = sources.iter().any(|source| pii_policy.hides(source));
            if column.masked {
                values.values.fill(v1::Value::default());
            }
        }
    }
    if let Some(table) = &mut reply.features {
        clear_hidden_columns(table, pii_policy);
    }
    if let Some(explained) = &mut reply.explanations {
        let inputs = explained.inputs.iter().enumerate();
        let hidden = inputs.filter(|(_, input)| pii_policy.hides(input));
        // The last value of each row and margin belongs to no input.
        let width = explained.inputs.len() + 1;
        for position in hidden.map(|(position, _)| position).collect::<Vec<_>>() {
            explained
                .values
                .iter_mut()
                .skip(position)
                .step_by(width)
                .for_each(|value| *value = f64::NAN);
        }
    }
    reply
}

/// Masks the features of recommended items.
pub fn recommendation(mut reply: v1::RecommendReply, pii_policy: &PiiPolicy) -> v1::RecommendReply {
    if let Some(table) = &mut reply.features {
        clear_hidden_columns(table, pii_policy);
    }
    reply
}

/// Masks a dead letter, whose reason may quote the rejected value.
pub fn dead_letter(mut letter: v1::DeadLetter, view: &str, pii_policy: &PiiPolicy) -> v1::DeadLetter {
    let columns = letter.row.iter_mut().flat_map(|row| &mut row.columns);
    for column in columns.filter(|column| pii_policy.hides_in_view(view, &column.name)) {
        column.values.fill(v1::Value::default());
    }
    // The reason has the name that the column had then.
    let hidden = letter
        .reason
        .split('`')
        .find(|name| pii_policy.hides_in_view(view, name));
    if let Some(name) = hidden {
        letter.reason =
            format!("column `{name}` is invalid; the reason is hidden because it has personal data");
    }
    letter
}

/// Masks a training set. The hashes that identify its file are omitted unless the caller may read all columns.
pub fn dataset(manifest: DatasetManifest, pii_policy: &PiiPolicy) -> v1::DatasetManifest {
    let personal = pii_policy.hidden_in_dataset(&manifest);
    let reply = v1::DatasetManifest::from(manifest);
    if personal.is_empty() {
        return reply;
    }
    v1::DatasetManifest {
        artifact: None,
        parts: Vec::new(),
        content_sha256: String::new(),
        personal,
        ..reply
    }
}

/// Masks a model version. The files of a model trained here contain input categories and bounds, so they are restricted like
/// training sets.
pub fn version(mut version: ModelVersion, hidden: HiddenInModel, pii_policy: &PiiPolicy) -> v1::ModelVersion {
    if !pii_policy.hidden_in_verification(&version.spec).is_empty() {
        let rows = version.spec.verification.as_ref().map(|it| it.file);
        version.spec.artifacts.retain(|file| Some(file.digest) != rows);
    }
    if hidden.label.is_some() {
        version.spec.classes.clear();
        remove_class_metrics(&mut version.spec.metrics);
    }
    let personal = hidden.into_columns();
    let mut reply = v1::ModelVersion::from(version);
    if let Some(spec) = reply.spec.as_mut().filter(|_| !personal.is_empty()) {
        spec.artifacts.clear();
        spec.profile_sha256.clear();
    }
    v1::ModelVersion { personal, ..reply }
}

/// The report of a version. Slices hold values of a feature; classes, calibration bins and slice means hold values of the label.
pub fn report(
    mut report: v1::ModelReport,
    hidden: &HiddenInModel,
    pii_policy: &PiiPolicy,
) -> v1::ModelReport {
    report
        .slices
        .retain(|slice| !pii_policy.hides(&slice.feature) && !hidden.inputs.contains(&slice.feature));
    if hidden.label.is_some() {
        remove_class_metrics(&mut report.metrics);
        if let Some(trained_on) = &mut report.trained_on {
            remove_class_metrics(&mut trained_on.search_metrics);
        }
        report.classes.clear();
        report.calibration.clear();
        report.slices.clear();
    }
    report
}

/// The metadata of a deployment. The classes of a hidden label are numbered instead of named.
pub async fn served_model(
    context: &Context,
    caller: &Caller,
    mut model: ServedModel,
    pii_policy: &PiiPolicy,
) -> Result<ServedModel, Failure> {
    if model.classes
        && !pii_policy.allows_predictions(&model.name)
        && let Some(number) = model.versions.last()
    {
        let version = registry::version(context, caller, &model.model, *number).await?;
        let hidden = pii_policy.hidden_in_model(context, caller, &version.spec).await?;
        if hidden.label.is_some() {
            model.output_names = (0..model.output_names.len())
                .map(|class| class.to_string())
                .collect();
        }
    }
    Ok(model)
}

/// Which part of a job has PII that the caller may not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HiddenInJob {
    /// No part is hidden.
    Nothing,
    /// The input and output of a batch prediction over a training set.
    Files,
    /// The label of a training job.
    Label,
}

/// A job without its hidden part.
pub fn job(mut job: v1::Job, hidden: HiddenInJob) -> v1::Job {
    if hidden == HiddenInJob::Label {
        remove_class_metrics(&mut job.metrics);
    }
    if hidden == HiddenInJob::Files {
        job.output.clear();
        job.parts.clear();
        if let Some(batch) = job.spec.as_mut().and_then(|spec| spec.batch.as_mut()) {
            batch.file.clear();
        }
    }
    job
}

/// Rejects a declaration that would expose PII to the caller.
pub fn check_marks(
    views: &[covey_state::catalog::FeatureView],
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    for view in views {
        let is_hidden = |column: &str| pii_policy.hides_in_view(&view.name, column);
        for column in &view.columns {
            if let Some(old) = column
                .renamed_from
                .as_ref()
                .filter(|old| is_hidden(old) && !is_hidden(&column.name))
            {
                let reason = format!(
                    "column `{old}` has PII: only users who may read column/{}__{old} may rename it",
                    view.name
                );
                return Err(Failure::Denied { reason });
            }
        }
        let unmarked = view.columns.iter().filter(|column| !column.pii);
        if let Some(column) = unmarked.into_iter().find(|column| is_hidden(&column.name)) {
            let (view, column) = (&view.name, &column.name);
            return Err(Failure::Denied {
                reason: format!(
                    "column `{column}` of view `{view}` has personal data: only users who may read column/{view}__{column} may \
                     declare it without `pii`"
                ),
            });
        }
    }
    Ok(())
}

/// Rejects a transformation of PII that the caller may not read, because its name would be hidden from others permanently.
pub fn check_transformations(services: &[FeatureService], pii_policy: &PiiPolicy) -> Result<(), Failure> {
    for transformation in services.iter().flat_map(|service| &service.transformations) {
        let mut inputs = transformation.expression.features().into_iter();
        if let Some(input) = inputs.find(|input| pii_policy.hides(input)) {
            let name = &transformation.name;
            let reason = format!(
                "transformation `{name}` reads `{input}`, which has personal data that you may not see"
            );
            return Err(Failure::Denied { reason });
        }
    }
    Ok(())
}

/// Removes the metrics that are named after a class, such as `recall:CLASS`.
fn remove_class_metrics(metrics: &mut BTreeMap<String, f64>) {
    metrics.retain(|name, _| !name.contains("recall:") && !name.contains("precision:"));
}

/// Empties the hidden columns, and returns their positions.
fn clear_hidden_columns(table: &mut v1::Table, pii_policy: &PiiPolicy) -> Vec<usize> {
    let columns = table.columns.iter_mut().enumerate();
    let hidden = columns.filter(|(_, column)| pii_policy.hides(&column.name));
    hidden
        .map(|(position, column)| {
            column.values.fill(v1::Value::default());
            position
        })
        .collect()
}
