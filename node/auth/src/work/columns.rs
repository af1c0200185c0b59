//! The PII columns that jobs and retraining runs read.

use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::{Action, Object, ObjectKind, Principal};
use covey_state::catalog::revision::ServiceRef;
use covey_state::catalog::{FeatureService, FeatureView};
use covey_state::governance::lineage::{Owner, PiiColumn, Provenance};
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec};
use covey_state::jobs::job::JobSpec;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::registry::VersionSpec;
use covey_state::serving::deployment::Target;

use super::records;

pub(super) type Columns = BTreeSet<PiiColumn>;

/// The PII columns that a retraining pipeline may read. The others are masked in its training sets.
pub(super) enum Clearance {
    /// All, because authentication is off.
    All,
    /// Those that its owner may read.
    Owner(Principal),
    /// Without an owner, those that a version of its dataset has already read. So it keeps running, but gains no access.
    Established(Columns),
}

impl Clearance {
    pub(super) async fn of(context: &Context, caller: &Caller, pipeline: &Pipeline) -> Result<Self, Failure> {
        // Masking is silent, so it must not follow from the assumption that a restarted node makes until it has caught up.
        if !context.checks_owners() || !context.control.current().access.settings.authentication {
            return Ok(Self::All);
        }
        if let Some(owner) = pipeline.owner() {
            return Ok(Self::Owner(owner.principal()));
        }
        let mut columns = Columns::new();
        let control = context.control.current();
        if control.has_pii() {
            for version in records::template_versions(context, caller, pipeline).await? {
                columns.extend(of_dataset(context, caller, &version).await?);
                columns.extend(of_selectors(&control, &version.spec, version.pinned_service()));
            }
        }
        Ok(Self::Established(columns))
    }

    pub(super) fn allows(&self, control: &ControlState, column: &PiiColumn) -> bool {
        match self {
            Self::All => true,
            Self::Owner(principal) => {
                let (action, object) = permission(column);
                control.access.rules.allows(principal, action, &object)
            }
            Self::Established(columns) => columns.contains(column),
        }
    }
}

/// Whether a job reads a column of its training set. A parameter can name an excluded one, such as the sample weights.
pub fn reads_column(job: &JobSpec, column: &str) -> bool {
    let folds = job
        .search
        .as_ref()
        .and_then(|search| search.group_column.as_ref());
    !job.is_training()
        || !job.exclude.iter().any(|name| name == column)
        || job
            .text_parameters
            .values()
            .chain(folds)
            .any(|name| name == column)
}

pub(super) fn permission(column: &PiiColumn) -> (Action, Object) {
    (
        Action::Read,
        Object::named(ObjectKind::Column, column.to_string()),
    )
}

/// The columns that a job puts into a training set, or reads from one.
pub(super) async fn of_job(context: &Context, caller: &Caller, job: &JobSpec) -> Result<Columns, Failure> {
    if let Some(build) = &job.build {
        let spec = &build.spec;
        let revision = build.pinned.service_revision;
        let provenance = lineage::of_dataset(context, caller, spec, revision).await?;
        let control = context.control.current();
        let service = ServiceRef::pinned(&spec.service, revision);
        // The build itself reports missing definitions.
        let plan = ServicePlan::from_catalog(&control, service).unwrap_or_default();
        let names = plan.names.iter().chain(&spec.label).chain(&spec.keep);
        let names = names.filter(|name| !build.pinned.masked.contains(name));
        let mut columns = sources(&control, Owner::Dataset(spec, &provenance), names);
        columns.extend(of_selectors(&control, spec, service));
        return Ok(columns);
    }
    if let (Some(batch), Some(replay)) = (&job.batch, job.replay()) {
        let provenance = lineage::of_replay(context, caller, job).await?;
        let control = context.control.current().with_proposal(replay);
        let mut columns = sources(&control, Owner::Stored(&provenance), &batch.sources);
        columns.extend(control.lineage().label_sources(&provenance));
        return Ok(columns);
    }
    if job.dataset.is_empty() {
        return Ok(Columns::new());
    }
    let Some(mut dataset) =
        lineage::stored_manifest(context, caller, &job.dataset, job.dataset_version).await?
    else {
        return Ok(Columns::new());
    };
    dataset.columns.retain(|name| reads_column(job, name));
    of_dataset(context, caller, &dataset).await
}

/// The columns that a retraining run cannot mask: the label, those that select the examples, and the champion's inputs.
pub(super) async fn required_by_run(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    spec: &DatasetSpec,
) -> Result<Columns, Failure> {
    let provenance = lineage::of_dataset(context, caller, spec, None).await?;
    let control = context.control.current();
    let mut columns = control.lineage().label_sources(&provenance);
    columns.extend(of_selectors(&control, spec, ServiceRef::current(&spec.service)));
    columns.extend(of_champion(context, caller, pipeline).await?);
    Ok(columns)
}

/// The columns that a pipeline's champion receives.
pub(super) async fn of_champion(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
) -> Result<Columns, Failure> {
    let alias = Target::Alias(pipeline.alias.clone());
    let Some(mut champion) = records::version(context, caller, &pipeline.model, &alias).await? else {
        return Ok(Columns::new());
    };
    lineage::complete(context, caller, &mut champion).await?;
    let provenance = Provenance::of_version(&pipeline.model, &champion);
    Ok(sources(
        &context.control.current(),
        Owner::Stored(&provenance),
        &unmasked_inputs(&champion),
    ))
}

/// The columns that a pipeline with every permission would train on, given its dataset and these declarations of the service and views.
pub(super) async fn of_candidate(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    spec: &DatasetSpec,
    service: &FeatureService,
    views: &[FeatureView],
) -> Result<Columns, Failure> {
    let provenance = lineage::of_dataset(context, caller, spec, None).await?;
    let control = context.control.current();
    let computed = service
        .transformations
        .iter()
        .filter(|it| !pipeline.exclude.contains(&it.name));
    let mut used: BTreeSet<&str> = computed.map(|it| it.name.as_str()).collect();
    used.extend(pipeline.text_parameters.values().map(String::as_str));
    // A transformation reads only earlier ones.
    for transformation in service.transformations.iter().rev() {
        if used.contains(transformation.name.as_str()) {
            used.extend(transformation.expression.features());
        }
    }
    let is_read = |name: &String| !pipeline.exclude.contains(name) || used.contains(name.as_str());
    let mut columns = control.lineage().label_sources(&provenance);
    for selection in &service.views {
        let declared = views.iter().rfind(|it| it.name == selection.view);
        let stored = control.views.get(&selection.view).map(|it| &it.definition);
        let mut features = match declared.or(stored) {
            Some(view) if selection.features.is_empty() => view.feature_names(),
            _ => selection.features.clone(),
        };
        features.retain(|feature| is_read(&selection.name_of(feature)));
        columns.extend(sources(&control, Owner::View(&selection.view), &features));
        let Some(view) = declared else { continue };
        // The catalog cannot trace a new aggregate or column name yet.
        for column in features.iter().flat_map(|it| view.exposed_columns(it)) {
            let names = column.renamed_from.iter().chain([&column.name]);
            columns.extend(sources(&control, Owner::View(&view.name), names));
            if let Some(join) = view.join(&column.name) {
                columns.extend(sources(&control, Owner::View(&join.view), [&join.column]));
            }
        }
    }
    for feature in service.request.iter().filter(|it| is_read(&it.name)) {
        columns.extend(control.lineage().request_sources(&service.name, &feature.name));
        for view in &provenance.spines {
            columns.extend(sources(&control, Owner::View(view), [&feature.name]));
        }
    }
    columns.extend(of_selectors(&control, spec, ServiceRef::current(&spec.service)));
    Ok(columns)
}

/// The features whose real values a version receives.
pub(super) fn unmasked_inputs(version: &VersionSpec) -> BTreeSet<String> {
    let training = version.lineage.training.as_deref();
    let inputs = version.signature.iter().map(|input| input.feature().to_owned());
    inputs
        .filter(|name| training.is_none_or(|it| !it.masked.contains(name)))
        .collect()
}

/// The columns that have values in a training set.
pub(super) async fn of_dataset(
    context: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
) -> Result<Columns, Failure> {
    let provenance = lineage::of_dataset(context, caller, &dataset.spec, dataset.service_revision).await?;
    let names = dataset
        .columns
        .iter()
        .filter(|name| !dataset.masked.contains(name));
    Ok(sources(
        &context.control.current(),
        Owner::Dataset(&dataset.spec, &provenance),
        names,
    ))
}

/// The columns among [`ServicePlan::spine_selectors`] and the inputs of the spine's filter.
fn of_selectors(control: &ControlState, spec: &DatasetSpec, service: ServiceRef<'_>) -> Columns {
    let Some(view) = spec.spine.view() else {
        return Columns::new();
    };
    let plan = ServicePlan::from_catalog(control, service).unwrap_or_default();
    let mut names = plan.spine_selectors(&spec.spine);
    names.extend(spec.filter_inputs());
    sources(control, Owner::View(view), &names)
}

fn sources<'a>(
    control: &ControlState,
    owner: Owner<'_>,
    names: impl IntoIterator<Item = &'a String>,
) -> Columns {
    let names = names.into_iter();
    names
        .flat_map(|name| control.lineage().pii_sources(owner, name))
        .collect()
}
