//! Selects the columns of a dataset that a model reads: the features of its service, with strings as categories and vectors as their
//! components.

use std::collections::BTreeMap;

use arrow_schema::DataType as ArrowType;
use covey_ml::Output;
use covey_ml::feature::FeatureSpec;
use covey_ml::model::Artifact;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::JobSpec;
use covey_state::registry::{SignatureField, component};
use covey_state::value::FeatureKind;
use covey_state::{ClusterFeature, DataType};

use crate::training_data::stored_dataset::StoredDataset;

/// The inputs of a model trained on `dataset`, in service order, without the excluded ones and the sample weights.
pub(crate) fn features(
    catalog: &ControlState,
    dataset: &DatasetManifest,
    job: &JobSpec,
) -> Result<Vec<FeatureSpec>, Failure> {
    let plan = ServicePlan::from_catalog(catalog, dataset.pinned_service())?;
    let features = select(plan, dataset, job)?;
    // Workers of earlier releases cannot read vectors.
    if catalog.version().lacks(ClusterFeature::Vectors)
        && let Some(vector) = vectors(&features).into_keys().next()
    {
        let what = format!("training on the vector `{vector}`");
        return Err(crate::jobs::settings::too_old(catalog.version(), &what));
    }
    Ok(features)
}

/// The vectors whose components are among these inputs, with their dimensions.
pub(crate) fn vectors(features: &[FeatureSpec]) -> BTreeMap<String, u16> {
    component::vectors(features.iter().map(|feature| feature.name.as_str()))
}

/// Like [`features`], for these definitions of the dataset's service.
pub(crate) fn select(
    plan: ServicePlan,
    dataset: &DatasetManifest,
    job: &JobSpec,
) -> Result<Vec<FeatureSpec>, Failure> {
    let exclude = &job.exclude;
    let weights = crate::weight_column(job);
    if let Some(unknown) = exclude.iter().find(|name| !plan.names.contains(name)) {
        let reason = format!(
            "`{unknown}` is not a feature of service `{}`",
            dataset.spec.service
        );
        return Err(Failure::invalid("exclude", reason));
    }
    let available = plan.names.into_iter().zip(plan.data_types);
    let selected: Vec<Vec<FeatureSpec>> = available
        .filter(|(name, _)| dataset.columns.contains(name) && !exclude.contains(name))
        .filter(|(name, _)| weights.as_ref() != Some(name) && dataset.weight_column() != Some(name.as_str()))
        .map(|(name, data_type)| specs(&name, data_type))
        .collect::<Result<_, _>>()?;
    if selected.is_empty() {
        return Err(Failure::invalid("exclude", "no feature is left to train on"));
    }
    Ok(selected.concat())
}

/// The inputs that one feature provides.
fn specs(name: &str, data_type: DataType) -> Result<Vec<FeatureSpec>, Failure> {
    let fields = component::fields(name, data_type);
    if fields.is_empty() {
        let reason = format!(
            "`{name}` is {data_type}, but models accept only numbers, strings, booleans and vectors; exclude it"
        );
        return Err(Failure::invalid("exclude", reason));
    }
    let spec = |field: SignatureField| match field.kind {
        FeatureKind::Categorical => FeatureSpec::categorical(field.name),
        FeatureKind::Numeric => FeatureSpec::numeric(field.name),
    };
    Ok(fields.into_iter().map(spec).collect())
}

/// The class names from a model's label column. Empty for numeric classes, and in a cluster with release 0.1 nodes.
pub(crate) async fn classes(
    context: &Context,
    dataset: &DatasetManifest,
    model: &Artifact,
) -> Result<Vec<String>, Failure> {
    if !model.algorithm.classes().is_empty() {
        return Ok(model.algorithm.classes().to_vec());
    }
    if model.output != Output::Probability {
        return Ok(Vec::new());
    }
    let Some(label) = model.label.clone() else {
        return Ok(Vec::new());
    };
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::ExtendedTraining)
    {
        return Ok(Vec::new());
    }
    let stored = StoredDataset::open(context, dataset).await?;
    let column = stored.file().schema().field_with_name(&label);
    let is_boolean = column.is_ok_and(|column| *column.data_type() == ArrowType::Boolean);
    Ok(if is_boolean {
        ["false", "true"].map(str::to_owned).to_vec()
    } else {
        Vec::new()
    })
}
