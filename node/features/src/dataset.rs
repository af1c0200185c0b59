//! Training sets: the features of each example as they were at its time, computed from fixed log indexes.
//!
//! Invariant: the bytes of a training set depend only on its specification and on the log indexes and schema versions in its
//! manifest. They do not depend on the node, the number of threads, or later writes.

mod assembly;
mod destination;
mod examples;
mod file_spine;
mod layout;
pub mod null_features;
mod rebuild;
mod served_spine;
pub mod staleness;
mod view_spine;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::artifacts::Upload;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::revisions;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::erasure::Erasure;
use covey_state::labels::LabelRule;
use covey_state::lifecycle::{Deletion, LifecycleCommand};
use covey_state::output::CommandOutput;
use covey_state::read::Cutoff;
use covey_state::{ClusterVersion, Command, GroupId, Key, Record, Rejection, Timestamp};
use futures::future::try_join_all;
use tokio::time::Instant;

use crate::group::{self, Bounds, Query};

use crate::retention;
use crate::schema;
use assembly::assemble;
pub use rebuild::{for_model, rebuild};

/// The time limit of a single step of a build, which applies even if the caller's deadline is earlier.
const STEP_DEADLINE: Duration = Duration::from_secs(120);

/// Selects the columns to mask, because the caller may not read their PII.
pub type MaskPredicate<'a> = &'a (dyn Fn(&str) -> bool + Send + Sync);

/// The fixed log index of each data group.
type LogIndexes = BTreeMap<GroupId, u64>;

/// The fixed inputs of a build, in addition to its specification.
struct BuildInputs {
    plan: Arc<ServicePlan>,
    /// The revision that the plan computes; `None` before cluster version 3.
    revision: Option<u64>,
    /// The schemas of all views that are read, including the one with the examples.
    schemas: Schemas,
    log_indexes: LogIndexes,
    /// Whether an example sees rows from exactly its own time, and rows that became known later.
    cutoff: Cutoff,
    /// The columns to mask, if the set has them.
    masked: Vec<String>,
    /// The label policy and maturity cutoff for examples from a prediction log, if a policy applies.
    labels: Option<LabelRule>,
}

/// Builds a new version of a training set, and returns it with warnings. `progress` receives the number of finished rows and the total.
pub async fn build(
    ctx: &Context,
    caller: &Caller,
    mut spec: DatasetSpec,
    hidden: MaskPredicate<'_>,
    progress: impl Fn(u64, u64) + Send + Sync,
) -> Result<(DatasetManifest, Vec<String>), Failure> {
    let caller = &with_step_deadline(caller);
    let mut inputs = pin_inputs(ctx, caller, &spec).await?;
    inputs.mask(&spec, hidden)?;
    let now = ctx.clock.now();
    retention::set_default_start(&mut spec.spine, (&inputs.plan, &inputs.schemas), now);
    retention::check_spine(&spec.spine, (&inputs.plan, &inputs.schemas), now)?;
    let name = spec.name.clone();
    let mut upload = Upload::new(ctx.artifacts.clone(), &format!("{name}.parquet"));
    let built = assemble(ctx, caller, (&spec, &inputs), &mut upload, &progress).await?;
    let artifact = upload.finish().await?;
    let log_indexes = inputs.log_indexes.clone();
    let manifest = DatasetManifest {
        spec,
        version: 0,
        log_indexes: inputs.log_indexes,
        view_versions: inputs
            .schemas
            .iter()
            .map(|(name, view)| (name.clone(), view.schema_version))
            .collect(),
        rows: built.rows,
        masked: inputs
            .masked
            .into_iter()
            .filter(|name| built.columns.contains(name))
            .collect(),
        columns: built.columns,
        partitions: built.partitions,
        content: artifact.digest,
        artifact,
        created_at: Timestamp::default(),
        cutoff: inputs.cutoff,
        erased_at: None,
        service_revision: inputs.revision,
        labels: inputs.labels,
    };
    let caller = &with_step_deadline(caller);
    check_views_exist(ctx, caller, &inputs.schemas).await?;
    let group = ctx.groups.group_of_name(&name);
    let response = ctx
        .groups
        .propose_unique(caller, group, Command::PutDataset(manifest))
        .await?;
    match response.response {
        CommandOutput::Number(version) => {
            withdraw_if_erased(ctx, caller, (&name, version), &log_indexes).await?;
            withdraw_if_deleted(ctx, caller, (&name, version), &inputs.schemas).await?;
            Ok((
                self::manifest(ctx, caller, &name, Some(version)).await?,
                built.warnings,
            ))
        }
        other => Err(Failure::internal(
            "registering a dataset",
            format!("{other:?} is not a version"),
        )),
    }
}

/// Rejects a build that read a view which has since been deleted, even if another view has taken its name.
async fn check_views_exist(ctx: &Context, caller: &Caller, schemas: &Schemas) -> Result<(), Failure> {
    if ctx.control.current().version() < ClusterVersion::V3 {
        return Ok(());
    }
    let keys: Vec<Key> = schemas.keys().cloned().map(Key::View).collect();
    let records = ctx
        .groups
        .get_many(caller, GroupId::CONTROL, keys, Consistency::Linearizable)
        .await?;
    for ((name, read), record) in schemas.iter().zip(records) {
        if !matches!(record, Some(Record::View(view)) if view.ids().any(|id| id == read.id)) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "feature view".to_owned(),
                name: name.clone(),
                state: "gone: it was deleted or its rows were replaced while the dataset was built"
                    .to_owned(),
                hint: "apply the view if it was deleted, and build the dataset again".to_owned(),
            }));
        }
    }
    Ok(())
}

/// Deletes a new version if one of its views was deleted while it was being registered.
async fn withdraw_if_deleted(
    ctx: &Context,
    caller: &Caller,
    (name, version): (&str, u64),
    schemas: &Schemas,
) -> Result<(), Failure> {
    let checked = check_views_exist(ctx, caller, schemas).await;
    if matches!(checked, Err(Failure::Rejected(Rejection::WrongState { .. }))) {
        let deletion = Deletion::Dataset(name.to_owned(), Some(version));
        let command = Command::Lifecycle(LifecycleCommand::Delete(deletion));
        let group = ctx.groups.group_of_name(name);
        ctx.groups.propose_unique(caller, group, command).await?;
    }
    checked
}

/// Erases a new version if entities were erased after its rows had been read: the search for them may have come before the version was
/// registered.
async fn withdraw_if_erased(
    ctx: &Context,
    caller: &Caller,
    (name, version): (&str, u64),
    log_indexes: &LogIndexes,
) -> Result<(), Failure> {
    let clocks = log_indexes.iter().map(async |(group, index)| {
        let clock = ctx
            .groups
            .get(caller, *group, Key::Clock, Consistency::Linearizable);
        let is_later = |clock| matches!(clock, Some(Record::Clock(clock)) if clock.erased > *index);
        clock.await.map(is_later)
    });
    if !try_join_all(clocks).await?.contains(&true) {
        return Ok(());
    }
    let erasure = Erasure::Dataset {
        name: name.to_owned(),
        version,
    };
    let group = ctx.groups.group_of_name(name);
    ctx.groups
        .propose_unique(caller, group, Command::Erase(erasure))
        .await?;
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "dataset".to_owned(),
        name: format!("{name} version {version}"),
        state: "withdrawn, because entities were erased while it was built".to_owned(),
        hint: "build it again".to_owned(),
    }))
}

/// The manifest of a version; without a version number, that of the newest.
pub async fn manifest(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    version: Option<u64>,
) -> Result<DatasetManifest, Failure> {
    let Some(version) = version else {
        let newest = list(ctx, caller, name).await?.pop();
        let newest = newest.ok_or_else(|| Failure::not_found("dataset", name))?;
        return check_not_erased(newest);
    };
    let (group, key) = (
        ctx.groups.group_of_name(name),
        Key::Dataset(name.to_owned(), version),
    );
    match ctx
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?
    {
        Some(Record::Dataset(manifest)) => check_not_erased(*manifest),
        _ => Err(Failure::not_found("dataset", format!("{name} version {version}"))),
    }
}

/// Rejects a version whose file was erased.
fn check_not_erased(manifest: DatasetManifest) -> Result<DatasetManifest, Failure> {
    if manifest.erased_at.is_none() {
        return Ok(manifest);
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "dataset".to_owned(),
        name: format!("{} version {}", manifest.spec.name, manifest.version),
        state: "erased, because it held an entity that was erased".to_owned(),
        hint: "build a new version with `covey dataset build`".to_owned(),
    }))
}

/// The manifests of all versions of a training set, oldest first; those of all training sets if the name is empty.
pub async fn list(ctx: &Context, caller: &Caller, name: &str) -> Result<Vec<DatasetManifest>, Failure> {
    let from = Key::Dataset(name.to_owned(), 0);
    let found = ctx.groups.list(caller, from).await?;
    let manifest = |record| match record {
        Record::Dataset(manifest) => Some(*manifest),
        _ => None,
    };
    Ok(found
        .into_iter()
        .filter_map(|(_, record)| manifest(record))
        .collect())
}

/// The same caller with enough time for one more step.
fn with_step_deadline(caller: &Caller) -> Caller {
    caller.restart(caller.deadline.max(Instant::now() + STEP_DEADLINE))
}

/// Determines the schemas first and the log indexes afterwards, so that the indexes include every row with these schemas.
async fn pin_inputs(ctx: &Context, caller: &Caller, spec: &DatasetSpec) -> Result<BuildInputs, Failure> {
    let (definitions, revision) = revisions::pin(ctx, caller, &spec.service).await?;
    let mut schemas: Schemas = definitions
        .views
        .into_iter()
        .map(|(name, view)| (name, Arc::new(view)))
        .collect();
    let plan = Arc::new(ServicePlan::resolve(&definitions.service, &schemas)?);
    if let Spine::View { view, .. } = &spec.spine
        && !schemas.contains_key(view)
    {
        schemas.insert(view.clone(), schema::usable(ctx, caller, view).await?);
    }
    let mut groups: BTreeSet<GroupId> = schemas.values().flat_map(|view| view.span.iter()).collect();
    let mut labels = None;
    if let Spine::Served { deployment, .. } = &spec.spine {
        groups.insert(ctx.groups.group_of_name(deployment));
        let catalog = ctx.control.current();
        let policy = catalog
            .deployments
            .get(deployment)
            .and_then(|it| it.spec.labels.as_ref());
        labels = (policy.is_some() && spec.label.is_some()).then(|| LabelRule::new(policy, ctx.clock.now()));
    }
    Ok(BuildInputs {
        plan,
        revision,
        schemas,
        log_indexes: log_indexes(ctx, caller, groups).await?,
        cutoff: Cutoff::of(ctx.control.current().version()),
        masked: Vec::new(),
        labels,
    })
}

/// The current log index of each group.
async fn log_indexes(
    ctx: &Context,
    caller: &Caller,
    groups: BTreeSet<GroupId>,
) -> Result<LogIndexes, Failure> {
    let points = try_join_all(groups.into_iter().map(async |group| {
        let bounds = Bounds::fresh(Consistency::Linearizable);
        let (_, point) = group::run_query(ctx, caller, group, bounds, Query::Point).await?;
        Ok::<_, Failure>((group, point.index))
    }));
    Ok(points.await?.into_iter().collect())
}

impl BuildInputs {
    /// Marks the hidden features and spine view columns as masked.
    fn mask(&mut self, spec: &DatasetSpec, hidden: MaskPredicate<'_>) -> Result<(), Failure> {
        let view = match &spec.spine {
            Spine::View { view, .. } => self.schemas.get(view),
            Spine::File { .. } | Spine::Served { .. } => None,
        };
        let columns = view.into_iter().flat_map(|view| &view.definition.columns);
        let names = self.plan.names.iter().chain(columns.map(|column| &column.name));
        let masked: BTreeSet<&String> = names.filter(|name| hidden(name)).collect();
        if let Some(label) = spec.label.as_ref().filter(|label| masked.contains(label)) {
            let reason = format!("the label `{label}` has personal data that you may not see");
            return Err(Failure::Denied { reason });
        }
        self.masked = masked.into_iter().cloned().collect();
        Ok(())
    }
}
