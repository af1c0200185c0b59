//! Impact analysis: what a changed definition does to datasets and deployments.

mod renames;

use std::collections::BTreeSet;

use covey_auth::Visibility;
use covey_features::nearest;
use covey_proto::diff;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_serving::required_inputs;
use covey_state::access::ObjectKind;
use covey_state::catalog::revision::ServiceRef;
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::governance::audit::Definition;
use covey_state::governance::graph::{Kind, Vertex};
use covey_state::governance::lifecycle::Declarations;
use covey_state::registry::{SignatureField, VersionSpec};
use covey_state::serving::retrieval::NearestSource;
use covey_state::time_span::format_time_span;
use covey_state::{ClusterFeature, Command, Record, Rejection};

use crate::dependencies::{Dependencies, is_visible};
use crate::dry_run::{self, DryRun, Edit, Mode};

/// Rejects view changes that would discard data that a deployed version reads.
pub(crate) async fn check_views(
    context: &Context,
    caller: &Caller,
    declared: &Declarations,
) -> Result<(), Failure> {
    if !declared
        .views
        .iter()
        .any(|view| may_discard_data(&context.control.current(), view))
    {
        return Ok(());
    }
    let views = declared.views.iter().cloned().map(Command::PutView);
    let commands = views
        .chain(declared.services.iter().cloned().map(Command::PutService))
        .collect();
    let run = dry_run::run(context, caller, commands, Mode::Atomic).await?;
    let impact = Impact {
        run: &run,
        dependencies: Dependencies::read(context, caller).await?,
    };
    // Applying the declarations reports any other rejection.
    Ok(run
        .edits
        .iter()
        .flatten()
        .try_for_each(|edit| impact.check(edit))?)
}

/// Whether a declaration drops a column or a previous name, or shortens the retention while there are deployments.
pub(crate) fn may_discard_data(catalog: &ControlState, next: &FeatureView) -> bool {
    let discards = |view: &InstalledView| {
        let mut former = view
            .definition
            .columns
            .iter()
            .filter_map(|it| view.definition.former_name(it));
        shortened_retention(&view.definition, next).is_some()
            || former.any(|name| next.columns.iter().all(|it| next.former_name(it) != Some(name)))
            || view
                .definition
                .columns
                .iter()
                .any(|column| next.column_position(&column.name).is_none())
    };
    catalog.version().supports(ClusterFeature::Revisions)
        && !catalog.deployments.is_empty()
        && catalog.views.get(&next.name).is_some_and(discards)
}

/// A column's previous name that a search still uses, and that the change gives to another column.
fn reassigned_name(before: &InstalledView, after: &InstalledView, search: &NearestSource) -> Option<String> {
    let filtered = nearest::filter_columns(before, &search.filter).unwrap_or_default();
    filtered.into_iter().chain([search.column.clone()]).find(|name| {
        let columns = before.column(name).zip(after.column(name));
        columns.is_some_and(|((earlier, column), (later, _))| column.name != *name && earlier != later)
    })
}

/// The new retention in microseconds, if it is shorter than before.
fn shortened_retention(before: &FeatureView, next: &FeatureView) -> Option<i64> {
    next.retention_micros
        .filter(|micros| *micros < before.retention_micros.unwrap_or(i64::MAX))
}

/// A dry run, and the objects that depend on the definitions that it changes.
pub(crate) struct Impact<'a> {
    pub(crate) run: &'a DryRun,
    pub(crate) dependencies: Dependencies,
}

impl Impact<'_> {
    /// Describes one edit of the dry run, and the visible objects that it affects.
    pub(crate) fn describe(
        &self,
        edit: &Edit,
        visibility: &Visibility,
    ) -> Result<v1::PlannedChange, Rejection> {
        self.check(edit)?;
        check_replaced(edit, visibility)?;
        let Some(before) = &edit.before else {
            // A share without projects has no record.
            let action = if edit.after.is_some() { "create" } else { "unchanged" };
            return Ok(v1::PlannedChange {
                action: action.to_owned(),
                ..Default::default()
            });
        };
        let mut change = v1::PlannedChange {
            action: "unchanged".to_owned(),
            ..Default::default()
        };
        let removed = Record::Marker;
        let after = edit.after.as_ref().unwrap_or(&removed);
        if after == before {
            return Ok(change);
        }
        "update".clone_into(&mut change.action);
        change.fields = diff::changes([before, after].map(|it| Definition::of(it.clone())));
        let object = match after {
            Record::View(view) => {
                change.backfills = view.backfill().map(|it| it.features.clone()).unwrap_or_default();
                change.warnings = self.warnings(&view.definition, visibility);
                change
                    .warnings
                    .extend(renames::warnings(self.run, &view.definition.name, visibility));
                Kind::View.named(&view.definition.name)
            }
            Record::Service(service) => Kind::Service.named(&service.name),
            _ => return Ok(change),
        };
        let downstream = self.dependencies.graph.downstream(&object);
        for (dataset, revision) in self.dependencies.graph.edges() {
            if (dataset.kind, revision.kind) == (Kind::Dataset, Kind::Revision)
                && downstream.contains(revision)
                && is_visible(visibility, dataset)
                && !self
                    .redefined(ServiceRef::pinned(&revision.name, revision.version))
                    .is_empty()
            {
                change.stale_datasets.push(dataset.label());
            }
        }
        for (deployment, service, model) in self.deployed(&downstream) {
            let redefined = self.redefined(service);
            if model
                .signature
                .iter()
                .any(|input| redefined.contains(input.feature()))
            {
                change.deployments.push(deployment.to_owned());
            }
        }
        change.deployments.dedup();
        change
            .deployments
            .retain(|name| visibility.describes(ObjectKind::Deployment, name));
        Ok(change)
    }

    /// Describes the data that a view's new declaration discards, and names the versions that need it.
    fn warnings(&self, next: &FeatureView, visibility: &Visibility) -> Vec<String> {
        let before = self.run.before.views.get(&next.name);
        let retention = before.and_then(|view| shortened_retention(&view.definition, next));
        let mut datasets = Vec::new();
        let mut broken = Vec::new();
        let mut limited = Vec::new();
        let downstream = self.dependencies.graph.downstream(&Kind::View.named(&next.name));
        for object in downstream.into_iter().filter(|it| is_visible(visibility, it)) {
            if retention.is_some() && self.dependencies.joined_datasets.contains(&object) {
                datasets.push(object.label());
            }
            if let Some(model) = self.dependencies.versions.get(&object)
                && let Some(service) = model.pinned_service()
                && self.reads_view(service, model, &next.name)
            {
                if self.new_problem(service, &model.signature).is_some() {
                    broken.push(object.label());
                } else if retention.is_some() {
                    limited.push(object.label());
                }
            }
        }
        let deleted = retention.map(|micros| {
            format!(
                "rows older than {} will be permanently deleted, except each entity's current row",
                format_time_span(micros)
            )
        });
        let affected = [
            (
                "datasets that cannot be verified or rebuilt once their rows are deleted",
                datasets,
            ),
            ("model versions that can no longer serve", broken),
            (
                "model versions that cannot predict as of times whose rows are deleted",
                limited,
            ),
        ];
        let affected = affected
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(label, names)| format!("{label}: {}", names.join(", ")));
        deleted.into_iter().chain(affected).collect()
    }

    /// Whether a model's inputs are computed from a view.
    fn reads_view(&self, service: ServiceRef<'_>, model: &VersionSpec, view: &str) -> bool {
        let Ok(revision) = self.run.before.definitions(service) else {
            return false;
        };
        let inputs = revision.inputs_of(model);
        inputs
            .iter()
            .flat_map(|input| &input.columns)
            .any(|(name, _)| name == view)
    }

    /// Why a model cannot compute its inputs after the dry run, if it could before.
    fn new_problem(&self, service: ServiceRef<'_>, inputs: &[SignatureField]) -> Option<Rejection> {
        let problem = |catalog: &ControlState| {
            ServicePlan::from_catalog(catalog, service)
                .ok()?
                .check_available(inputs)
                .err()
        };
        let after = problem(&self.run.after)?;
        if problem(&self.run.before).is_some() {
            return None;
        }
        Some(after)
    }

    /// Rejects an edit after which a deployed version could no longer compute its inputs or retrieve its candidates.
    fn check(&self, edit: &Edit) -> Result<(), Rejection> {
        let Some(Record::View(view)) = &edit.after else {
            return Ok(());
        };
        let name = &view.definition.name;
        if !may_discard_data(&self.run.before, &view.definition) {
            return Ok(());
        }
        let in_use = |deployment: &str, problem: String| Rejection::WrongState {
            kind: "feature view".to_owned(),
            name: name.clone(),
            state: format!("used by deployment `{deployment}`"),
            hint: format!("after this change, {problem}"),
        };
        let before = &self.run.before;
        let downstream = self.dependencies.graph.downstream(&Kind::View.named(name));
        for (deployment, service, model) in self.deployed(&downstream) {
            let Some(record) = before.deployments.get(deployment) else {
                continue;
            };
            let spec = &record.spec;
            let pinned = before.pinned_rule_inputs(&record.spec);
            let selectors = spec
                .rule_inputs()
                .filter(|it| spec.retrieval.is_some() && !pinned.contains(it));
            let inputs = required_inputs(&model.signature, selectors);
            let of_rules = || {
                self.new_problem(
                    spec.rules_reference()?,
                    &required_inputs(&[], pinned.iter().copied()),
                )
            };
            if let Some(problem) = self.new_problem(service, &inputs).or_else(of_rules) {
                return Err(in_use(deployment, problem.to_string()));
            }
        }
        // A search names the view's current columns, or their previous names, not those of a pinned revision.
        for record in before.deployments.values() {
            let searches = record.spec.retrieval.iter().flat_map(|it| it.searches());
            for search in searches.filter(|search| search.view == *name) {
                let earlier = before.views.get(name);
                if earlier.is_some_and(|it| covey_serving::check_search(it, search).is_ok())
                    && let Err(failure) = covey_serving::check_search(view, search)
                {
                    let problem = format!("its search fails ({failure}); change its `retrieval` first");
                    return Err(in_use(&record.spec.name, problem));
                }
                if let Some(name) = earlier.and_then(|it| reassigned_name(it, view, search)) {
                    let problem =
                        format!("`{name}` in its search is another column; change its `retrieval` first");
                    return Err(in_use(&record.spec.name, problem));
                }
            }
        }
        Ok(())
    }

    /// The features that the dry run changes, and that then differ from a pinned revision.
    fn redefined(&self, pinned: ServiceRef<'_>) -> BTreeSet<String> {
        let current = ServiceRef::current(pinned.name);
        let mut features = self.run.after.changed_since(pinned);
        if let (Ok(before), Ok(after)) = (
            self.run.before.definitions(current),
            self.run.after.definitions(current),
        ) {
            features = &features & &before.changed_features(&after);
        }
        features
    }

    /// Each model version of the deployments among `objects`, with the definitions that it is served with.
    fn deployed(&self, objects: &BTreeSet<Vertex>) -> Vec<(&str, ServiceRef<'_>, &VersionSpec)> {
        let mut found = Vec::new();
        for deployment in objects.iter().filter(|it| it.kind == Kind::Deployment) {
            let Some(record) = self.run.before.deployments.get(&deployment.name) else {
                continue;
            };
            let upstream = self.dependencies.graph.upstream(deployment);
            let models: Vec<&VersionSpec> = upstream
                .iter()
                .filter_map(|it| self.dependencies.versions.get(it))
                .collect();
            let shared = record
                .pinned_service()
                .or_else(|| models.iter().find_map(|model| model.pinned_service()));
            found.extend(models.iter().filter_map(|model| {
                Some((
                    record.spec.name.as_str(),
                    model.pinned_service().or(shared)?,
                    *model,
                ))
            }));
        }
        found
    }
}

/// Rejects an edit of a monitor or alert rule whose stored fields the caller may not read.
fn check_replaced(edit: &Edit, visibility: &Visibility) -> Result<(), Rejection> {
    let (kind, name) = match &edit.before {
        Some(Record::Monitor(it)) if !visibility.describes(ObjectKind::Deployment, &it.deployment) => {
            ("monitor", &it.name)
        }
        Some(Record::AlertRule(it)) if !crate::alerting::may_describe(visibility, &it.rule.name) => {
            ("alert rule", &it.rule.name)
        }
        _ => return Ok(()),
    };
    Err(Rejection::Exists {
        kind: kind.to_owned(),
        name: name.clone(),
    })
}
