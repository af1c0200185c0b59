//! Masks PII in responses according to the caller's [`PiiPolicy`].

use std::collections::BTreeMap;

use covey_auth::{HiddenInModel, PiiPolicy};
use covey_proto::convert::inference::model::ServedModel;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::catalog::transformation::TRANSFORMATIONS_MAX;
use covey_state::catalog::{FeatureService, is_lookup_key};
use covey_state::governance::lineage::{Owner, Provenance, is_class_metric};
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::registry::ModelVersion;

/// What the features in the reply of a model were read with. A node of an earlier release reports no origins.
pub fn reply_provenance(model: &str, origins: Vec<v1::predict_reply::Origin>) -> Provenance {
    if origins.is_empty() {
        return Provenance::unknown();
    }
    let services = origins.into_iter().filter(|it| !it.service.is_empty());
    Provenance {
        services: services
            .map(|it| (it.service, (it.revision > 0).then_some(it.revision)))
            .collect(),
        ..Provenance::in_project_of(model)
    }
}

/// Masks a prediction's input features, their contributions, and the outputs that derive from them.
pub fn prediction(mut reply: v1::PredictReply, pii_policy: &PiiPolicy) -> v1::PredictReply {
    let provenance = reply_provenance(&reply.model, std::mem::take(&mut reply.origins));
    let owner = Owner::Response(&provenance);
    if let Some(outputs) = &mut reply.output_values {
        let values = outputs.table.iter_mut().flat_map(|table| &mut table.columns);
        for (column, values) in outputs.columns.iter_mut().zip(values) {
            let sources = std::mem::take(&mut column.sources);
            column.masked = sources.iter().any(|source| pii_policy.hides(owner, source));
            if column.masked {
                values.values.fill(v1::Value::default());
            }
        }
    }
    if let Some(table) = &mut reply.features {
        clear_hidden_columns(table, owner, pii_policy);
    }
    if let Some(explained) = &mut reply.explanations {
        let inputs = explained.inputs.iter().enumerate();
        let hidden = inputs.filter(|(_, input)| pii_policy.hides(owner, input));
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
pub fn recommendation(
    mut reply: v1::RecommendReply,
    provenance: &Provenance,
    pii_policy: &PiiPolicy,
) -> v1::RecommendReply {
    if let Some(table) = &mut reply.features {
        clear_hidden_columns(table, Owner::Response(provenance), pii_policy);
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

/// Masks a training set with these hidden columns. The hashes that identify its file are omitted if there are any.
pub fn dataset(manifest: DatasetManifest, personal: Vec<String>) -> v1::DatasetManifest {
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
    if !pii_policy.hidden_in_examples(&version).is_empty() {
        let examples = version.spec.example_files();
        version
            .spec
            .artifacts
            .retain(|file| !examples.contains(&file.digest));
    }
    if hidden.label.is_some() {
        version.spec.classes.clear();
        remove_class_metrics(&mut version.spec.metrics);
    }
    let personal = hidden.into_columns();
    let mut reply = v1::ModelVersion::from(version);
    if let Some(spec) = reply.spec.as_mut()
        && !personal.is_empty()
    {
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
        .retain(|slice| !pii_policy.hides_input(Some(hidden), &slice.feature));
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

/// An evaluation of a version. Its per-class metrics name the version's classes, whatever the labels of the dataset are.
pub fn evaluation(mut evaluation: v1::Evaluation, hidden: &HiddenInModel) -> v1::Evaluation {
    if hidden.label.is_some() {
        remove_class_metrics(&mut evaluation.metrics);
    }
    evaluation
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
        let hidden = pii_policy.hidden_in_model(context, caller, &version).await?;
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
    /// The input and output of a batch prediction.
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
                return Err(pii_policy.deny_change(ObjectKind::View, &view.name, reason));
            }
        }
        let unmarked = view
            .columns
            .iter()
            .filter(|it| !it.pii && !pii_policy.inherits_marks(view, &it.name));
        if let Some(column) = unmarked.into_iter().find(|column| is_hidden(&column.name)) {
            let view = &view.name;
            let column = &column.name;
            let reason = format!(
                "column `{column}` of view `{view}` has personal data: only users who may read column/{view}__{column} may \
                 declare it without `pii`"
            );
            return Err(pii_policy.deny_change(ObjectKind::View, view, reason));
        }
    }
    Ok(())
}

/// Rejects a service that removes the mark of a request feature, or transforms a column, that the caller may not read. The name of
/// such a transformation would be hidden in the objects that are traced by name.
pub fn check_services(services: &[FeatureService], pii_policy: &PiiPolicy) -> Result<(), Failure> {
    for service in services {
        let mut unmarked = service.request.iter().filter(|feature| !feature.pii);
        if let Some(feature) = unmarked.find(|it| pii_policy.hides_request(&service.name, &it.name)) {
            let service = &service.name;
            let feature = &feature.name;
            let reason = format!(
                "request feature `{feature}` of service `{service}` has personal data: only users who may read \
                 column/{service}__{feature} may declare it without `pii`"
            );
            return Err(pii_policy.deny_change(ObjectKind::Service, service, reason));
        }
        // A service with more is rejected when it is applied.
        if service.transformations.len() > TRANSFORMATIONS_MAX {
            continue;
        }
        for transformation in &service.transformations {
            let mut stored = transformation
                .expression
                .features()
                .into_iter()
                .filter(|it| is_lookup_key(it));
            if let Some(input) = stored.find(|input| pii_policy.hides(Owner::Service(service), input)) {
                let name = &transformation.name;
                let reason = format!(
                    "transformation `{name}` reads `{input}`, which has personal data that you may not see"
                );
                return Err(pii_policy.deny_change(ObjectKind::Service, &service.name, reason));
            }
        }
    }
    Ok(())
}

/// Removes the metrics that are named after a class, such as `recall:CLASS`.
fn remove_class_metrics(metrics: &mut BTreeMap<String, f64>) {
    metrics.retain(|name, _| !is_class_metric(name));
}

/// Empties the hidden columns.
fn clear_hidden_columns(table: &mut v1::Table, owner: Owner<'_>, pii_policy: &PiiPolicy) {
    for column in &mut table.columns {
        if pii_policy.hides(owner, &column.name) {
            column.values.fill(v1::Value::default());
        }
    }
}
