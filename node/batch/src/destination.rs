//! Checks the view that receives the result of a batch prediction.
//!
//! Invariant: no PII is written to a column that is not marked `pii`, where any reader of the view would see it, and no data leaves
//! its regions.

use std::collections::BTreeMap;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_serving::{ModelSelection, PinnedDeployment};
use covey_state::DataType;
use covey_state::catalog::{Column, FeatureView};
use covey_state::governance::graph::Kind;
use covey_state::governance::lineage::{Owner, PiiColumn, Provenance};
use covey_state::governance::residency::Flow;
use covey_state::jobs::job::JobSpec;
use covey_state::jobs::pipeline::PredictInput;
use covey_state::registry::{SignatureField, VersionId, embedding};

use crate::layout::Layout;
use crate::row_file::RowFile;

/// The request field that names the view of a job.
const TO_VIEW: &str = "batch.to_view";

/// Checks the view, if any, that a client will push a job's result to. The job's models must be pinned.
pub(crate) async fn check_job(
    context: &Context,
    caller: &Caller,
    id: &str,
    spec: &JobSpec,
    to_view: Option<&str>,
) -> Result<(), Failure> {
    let (Some(view), Some(batch)) = (to_view, &spec.batch) else {
        return Ok(());
    };
    let into = covey_features::schema::usable(context, caller, view).await?;
    let flow = Flow {
        from: Kind::Job.named(id),
        to: Kind::View.named(view),
    };
    context.groups.check_flows(caller, vec![flow]).await?;
    let catalog = context.control.current();
    if !catalog.has_pii() {
        return Ok(());
    }
    let selection = ModelSelection {
        primary: VersionId {
            model: spec.model.clone(),
            number: batch.version,
        },
        service: batch.service.clone(),
        deployment: batch.pinned_deployment.clone(),
    };
    let models = PinnedDeployment::load(context, caller, &selection).await?;
    let mut provenance = crate::provenance_of(context, caller, &selection).await?;
    let mut dataset = None;
    if !spec.dataset.is_empty() {
        let found = lineage::stored_manifest(context, caller, &spec.dataset, spec.dataset_version).await?;
        let manifest = found.ok_or_else(|| context.control.missing("dataset", &spec.dataset))?;
        let origin = lineage::of_dataset(context, caller, &manifest.spec, manifest.service_revision).await?;
        provenance.spines.extend(origin.spines.iter().cloned());
        dataset = Some((manifest.spec, origin));
    }
    let file = RowFile::open(context, id, &batch.file).await?;
    let result = Layout::new(file.schema(), models.outputs(), &models.output_columns()).schema();
    let requests = catalog.lineage().request_features(&provenance);
    // The result starts with the input columns, some of which it renames.
    let mut inputs: BTreeMap<&str, PiiColumn> = BTreeMap::new();
    for (input, written) in file.schema().fields().iter().zip(result.fields().iter()) {
        let owner = match &dataset {
            Some((definition, origin)) => Owner::Dataset(definition, origin),
            None if requests.contains(input.name().as_str()) => Owner::Stored(&provenance),
            None => continue,
        };
        let source = catalog.lineage().pii_sources(owner, input.name()).pop_first();
        inputs.extend(source.map(|source| (written.name().as_str(), source)));
    }
    let copied = |name: &str| inputs.get(name).cloned();
    check_columns(&catalog, TO_VIEW, &into.definition, &models, &provenance, &copied)
}

/// Checks the columns of a pipeline's view. Its regions were checked when the pipeline was declared.
pub(crate) fn check_pipeline(
    catalog: &ControlState,
    (input, into): (&PredictInput, &FeatureView),
    models: &PinnedDeployment,
    provenance: &Provenance,
) -> Result<(), Failure> {
    let input = match input {
        PredictInput::Entities(view) => catalog.views.get(view).map(|view| &view.definition),
        PredictInput::Grid(_) | PredictInput::Replay(_) => None,
    };
    // Request features come from the input here, and not from the spine of the training set.
    let provenance = Provenance {
        spines: input.iter().map(|view| view.name.clone()).collect(),
        ..provenance.clone()
    };
    let copied = |name: &str| -> Option<PiiColumn> {
        let view = input.filter(|view| view.column_position(name).is_some())?;
        catalog
            .lineage()
            .pii_sources(Owner::View(&view.name), name)
            .pop_first()
    };
    check_columns(catalog, "predict.into", into, models, &provenance, &copied)
}

/// Rejects an unmarked column of `into` that would receive a PII column of the input, an output that derives from PII, or the vector
/// of a PII input. `copied` returns the PII that an input column holds. Predictions and join keys are not PII.
fn check_columns(
    catalog: &ControlState,
    field: &'static str,
    into: &FeatureView,
    models: &PinnedDeployment,
    provenance: &Provenance,
    copied: &dyn Fn(&str) -> Option<PiiColumn>,
) -> Result<(), Failure> {
    let read = |name: &str| {
        let mut sources = catalog.lineage().pii_sources(Owner::Stored(provenance), name);
        sources.pop_first().or_else(|| copied(name))
    };
    let output_columns = models.output_columns();
    for column in into.columns.iter().filter(|column| !column.pii) {
        let outputs = output_columns.iter().filter(|it| it.name == column.name);
        let mut inputs: Vec<&str> = outputs.flat_map(|it| &it.sources).map(String::as_str).collect();
        if embedding::dimension(models.outputs()).is_some() && takes_vector(into, column) {
            inputs.extend(
                models
                    .version()
                    .spec
                    .signature
                    .iter()
                    .map(SignatureField::feature),
            );
        }
        if let Some(source) = copied(&column.name).or_else(|| inputs.into_iter().find_map(read)) {
            let reason = format!(
                "column `{}` of view `{}` would receive personal data from `{source}`; add `pii: true` to it",
                column.name, into.name
            );
            return Err(Failure::invalid(field, reason));
        }
    }
    Ok(())
}

/// Whether a vector output is written to this column.
fn takes_vector(view: &FeatureView, column: &Column) -> bool {
    let is_vector = |column: &Column| matches!(column.data_type, DataType::Vector(_));
    let vectors = view.columns.iter().filter(|column| is_vector(column)).count();
    is_vector(column) && (vectors == 1 || column.name == embedding::NAME)
}
