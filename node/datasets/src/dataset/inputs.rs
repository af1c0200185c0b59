//! The fixed inputs of a build: pinned once, and resolved again on each node that computes a part.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_features::group::{self, Bounds, Query, Reply};
use covey_features::{completeness, retention, schema, snapshot};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_runtime::{lineage, revisions};
use covey_state::catalog::FeatureService;
use covey_state::catalog::revision::{ServiceRef, ServiceRevision};
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::jobs::dataset::{DatasetSpec, PinnedInputs, Spine};
use covey_state::rows::read::Cutoff;
use covey_state::serving::labels::{LabelPolicy, LabelRule};
use covey_state::{ClusterFeature, ClusterVersion, GroupId, Rejection};

use super::{MaskPredicate, grid_spine, row_filter, with_step_deadline};

/// The number of marks in a part of a requested size, which determines how closely that size is met.
const MARKS_PER_PART_MIN: u64 = 64;

/// The choices of one build that are not part of its specification. They need cluster version 3.
#[derive(Debug, Clone, Default)]
pub struct BuildOptions {
    /// The rows per part; `None` lets the planner choose.
    pub part_rows: Option<u64>,
    /// The revision of the service; `None` for its current definitions.
    pub service_revision: Option<u64>,
    /// A policy whose default labels the mature events of a spine view with an event key. It needs cluster version 5.
    pub labels: Option<LabelPolicy>,
}

/// The fixed inputs of a build, in addition to its specification.
pub(super) struct BuildInputs {
    pub(super) plan: Arc<ServicePlan>,
    /// The schemas of all views that are read, including the one with the examples.
    pub(super) schemas: Schemas,
    pub(super) pinned: PinnedInputs,
}

/// What every step of a build needs.
#[derive(Clone, Copy)]
pub(super) struct Build<'a> {
    pub(super) ctx: &'a Context,
    pub(super) caller: &'a Caller,
    pub(super) spec: &'a DatasetSpec,
    pub(super) inputs: &'a BuildInputs,
}

impl Build<'_> {
    /// Whether all nodes support bulk queries.
    pub(super) fn is_bulk(self) -> bool {
        self.ctx
            .control
            .current()
            .version()
            .supports(ClusterFeature::BulkReads)
    }

    /// The number of examples between the positions at which a spine can be split: `default`, or less for small parts.
    pub(super) fn mark_spacing(self, default: u64) -> u64 {
        let part_rows = self.inputs.pinned.part_rows;
        part_rows.map_or(default, |rows| (rows / MARKS_PER_PART_MIN).clamp(1, default))
    }

    /// The log index at which a group shows the pinned state, also if it was split off later.
    pub(super) fn log_index(self, group: GroupId) -> u64 {
        let catalog = self.ctx.control.current();
        let indexes = &self.inputs.pinned.log_indexes;
        catalog.slots.position(indexes, group).unwrap_or(0)
    }

    /// Queries a group at its pinned log index. The memory that the query reserves is released when it returns.
    pub(super) async fn query(self, group: GroupId, query: Query) -> Result<Reply, Failure> {
        // A revocation also stops a running build.
        self.ctx.control.current().check_plan_shared(&self.inputs.plan)?;
        let step = with_step_deadline(self.caller);
        let bounds = Bounds::through(self.log_index(group));
        Ok(group::run_query(self.ctx, &step, group, bounds, query).await?.0)
    }
}

impl BuildInputs {
    /// Pins the inputs of a new build, and sets the spine's default start. The schemas are determined before the log indexes, so
    /// that the indexes include every row with these schemas.
    pub(super) async fn pin(
        ctx: &Context,
        caller: &Caller,
        spec: &mut DatasetSpec,
        options: BuildOptions,
        hidden: MaskPredicate<'_>,
    ) -> Result<Self, Failure> {
        grid_spine::prepare(spec, ctx.control.current().version(), ctx.clock.now())?;
        check_options(spec, ctx.control.current().version())?;
        let has_rules = matches!(spec.spine, Spine::Served { .. } | Spine::Grid(_));
        let rules = Some(ctx.control.current().version())
            .filter(|it| has_rules && it.supports(ClusterFeature::Fingerprints));
        let (definitions, service_revision) =
            pin_revision(ctx, caller, &spec.service, options.service_revision).await?;
        let views = definitions.views.into_iter();
        let mut schemas: Schemas = views.map(|(name, view)| (name, Arc::new(view))).collect();
        let plan = Arc::new(ServicePlan::resolve(&definitions.service, &schemas)?);
        ctx.control.current().check_plan_shared(&plan)?;
        if let Some(view) = spec.spine.view()
            && !schemas.contains_key(view)
        {
            schemas.insert(view.to_owned(), schema::usable(ctx, caller, view).await?);
        }
        if let Some(view) = spec.spine.view() {
            row_filter::check(&ctx.control.current(), spec, &schemas[view])?;
        }
        let mut groups: BTreeSet<GroupId> = schemas.values().flat_map(|view| view.span.roots()).collect();
        let mut labels = None;
        if let Spine::Served { deployment, .. } = &spec.spine {
            groups.extend(covey_features::prediction_log::layout(ctx, deployment).all());
            let catalog = ctx.control.current();
            let policy = catalog
                .deployments
                .get(deployment)
                .and_then(|it| it.spec.labels.as_ref());
            labels =
                (policy.is_some() && spec.label.is_some()).then(|| LabelRule::new(policy, ctx.clock.now()));
        }
        if let Spine::View { view, .. } = &spec.spine
            && let Some(policy) = options.labels.filter(|policy| policy.default.is_some())
            && !schemas[view].definition.event_key.is_empty()
        {
            labels = Some(LabelRule::new(Some(&policy), ctx.clock.now()));
        }
        let views: Vec<&str> = schemas.keys().map(String::as_str).collect();
        let pin = || snapshot::pin(ctx, caller, groups.clone());
        let log_indexes = completeness::when_complete(ctx, caller, &views, pin).await?;
        // After the log indexes, so that it covers every version among the examples.
        let provenance = lineage::of_dataset(ctx, caller, spec, service_revision).await?;
        let pinned = PinnedInputs {
            log_indexes,
            view_versions: schemas
                .iter()
                .map(|(name, view)| (name.clone(), view.schema_version))
                .collect(),
            view_ids: schemas
                .iter()
                .map(|(name, view)| (name.clone(), view.id))
                .collect(),
            service_revision,
            cutoff: Cutoff::of(ctx.control.current().version()),
            masked: masked(spec, &provenance, &plan, &schemas, hidden)?,
            labels,
            part_rows: options.part_rows,
            pinned_at: service_revision.map(|_| ctx.clock.now()),
            rules,
        };
        let now = ctx.clock.now();
        retention::set_default_start(&mut spec.spine, &plan, &schemas, now);
        retention::check_spine(&spec.spine, (&plan, &schemas), now)?;
        Ok(Self {
            plan,
            schemas,
            pinned,
        })
    }

    /// Restores the inputs that [`Self::pin`] has determined. Rejects views that have since been deleted or replaced.
    pub(super) async fn resolve(
        ctx: &Context,
        caller: &Caller,
        spec: &DatasetSpec,
        pinned: &PinnedInputs,
    ) -> Result<Self, Failure> {
        let service = ServiceRef::pinned(&spec.service, pinned.service_revision);
        let (service, schemas) = definitions(ctx, caller, pinned, service).await?;
        Ok(Self {
            plan: Arc::new(ServicePlan::resolve(&service, &schemas)?),
            schemas,
            pinned: pinned.clone(),
        })
    }
}

/// The definitions of a revision on the current rows of its views, or else the current definitions.
async fn pin_revision(
    ctx: &Context,
    caller: &Caller,
    service: &str,
    revision: Option<u64>,
) -> Result<(ServiceRevision, Option<u64>), Failure> {
    if revision.is_none() {
        return revisions::pin(ctx, caller, service).await;
    }
    let catalog = ctx.control.current();
    let mut definitions = catalog
        .definitions(ServiceRef::pinned(service, revision))?
        .into_owned();
    for (name, view) in &mut definitions.views {
        let current = catalog
            .views
            .get(name)
            .ok_or_else(|| ctx.control.missing("view", name))?;
        *view = view.on_rows_of(current);
    }
    Ok((definitions, revision))
}

/// The definition of a service and the pinned schemas.
pub(super) async fn definitions(
    ctx: &Context,
    caller: &Caller,
    pinned: &PinnedInputs,
    service: ServiceRef<'_>,
) -> Result<(FeatureService, Schemas), Failure> {
    let catalog = ctx.groups.catalog_for(caller, &pinned.log_indexes).await?;
    catalog.check_shared(service.name, pinned.view_versions.keys())?;
    let mut schemas = Schemas::new();
    for (name, version) in &pinned.view_versions {
        let view = catalog
            .views
            .get(name)
            .ok_or_else(|| ctx.control.missing("view", name))?;
        if pinned.view_ids.get(name).is_some_and(|id| *id != view.id) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "feature view".to_owned(),
                name: name.clone(),
                state: "gone: it was deleted or its rows were replaced while the dataset was built"
                    .to_owned(),
                hint: "apply the view if it was deleted, and build the dataset again".to_owned(),
            }));
        }
        let recorded = schema::version(ctx, caller, view, *version).await?;
        schemas.insert(name.clone(), Arc::new(recorded.on_rows_of(view)));
    }
    let definitions = catalog
        .definitions(service)
        .map_err(|failure| ctx.control.adjust_not_found(failure))?;
    let mut service = definitions.service.clone();
    // The revision is shared by all schema versions that agree on its features, and these may have others too.
    for selection in service
        .views
        .iter_mut()
        .filter(|it| it.features.is_empty() && pinned.service_revision.is_some())
    {
        selection.features = definitions.views[&selection.view].definition.feature_names();
    }
    Ok((service, schemas))
}

fn check_options(spec: &DatasetSpec, version: ClusterVersion) -> Result<(), Failure> {
    if let Some(field) = spec.option_of_version_4()
        && version.lacks(ClusterFeature::Fingerprints)
    {
        return Err(Failure::invalid(
            field,
            "it needs cluster version 4: finalize the upgrade first",
        ));
    }
    let reason = match spec.sampling {
        Some(_) if spec.label.is_none() => "it needs a binary label, but `label` is not set",
        Some(_) if version.lacks(ClusterFeature::DatasetBuilds) => {
            "it needs cluster version 3: finalize the upgrade first"
        }
        _ => return Ok(()),
    };
    Err(Failure::invalid("negative_sampling", reason))
}

/// The hidden features and spine view columns.
fn masked(
    spec: &DatasetSpec,
    provenance: &Provenance,
    plan: &ServicePlan,
    schemas: &Schemas,
    hidden: MaskPredicate<'_>,
) -> Result<Vec<String>, Failure> {
    for column in spec.filter_inputs() {
        if spec
            .spine
            .view()
            .is_some_and(|view| hidden(Owner::View(view), &column))
        {
            let reason = format!(
                "the spine column `{column}` has personal data that you may not see, and filtering by it would reveal it"
            );
            return Err(Failure::Denied { reason });
        }
    }
    for column in plan.spine_selectors(&spec.spine) {
        if spec
            .spine
            .view()
            .is_some_and(|view| hidden(Owner::View(view), &column))
        {
            let reason = format!(
                "the spine column `{column}` has personal data that you may not see, and using it as the time or a join key would reveal it"
            );
            return Err(Failure::Denied { reason });
        }
    }
    let view = spec.spine.view().and_then(|view| schemas.get(view));
    // The view's other columns are not read, and must not be audited.
    let inputs = plan
        .inputs()
        .into_iter()
        .filter(|name| view.is_some_and(|view| view.column(name).is_some()));
    let inputs: Vec<String> = inputs.map(str::to_owned).collect();
    let keys = view.into_iter().flat_map(|view| &view.join_keys);
    let names = plan
        .names
        .iter()
        .chain(&inputs)
        .chain(&spec.keep)
        .chain(keys.map(|key| &key.name));
    let owner = Owner::Dataset(spec, provenance);
    let masked: BTreeSet<&String> = names
        .chain(&spec.label)
        .filter(|name| hidden(owner, name))
        .collect();
    if let Some(label) = spec.label.as_ref().filter(|label| masked.contains(label)) {
        let reason = format!("the label `{label}` has personal data that you may not see");
        return Err(Failure::Denied { reason });
    }
    Ok(masked.into_iter().cloned().collect())
}
