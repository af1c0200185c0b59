//! Authorizes a definition for its own edges, and for what it makes a pipeline or deployment read through other objects.
//!
//! Invariant: only new indirect reads are checked, so a user who may apply a definition can always apply it again unchanged.

use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::ClusterFeature;
use covey_state::access::project::project_of;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::revision::ServiceRef;
use covey_state::catalog::{FeatureService, FeatureView, is_lookup_key};
use covey_state::governance::graph::Dependent as _;
use covey_state::governance::lifecycle::Declarations;
use covey_state::governance::lineage::{Owner, PiiColumn};
use covey_state::jobs::dataset::DatasetSpec;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::serving::deployment::Deployment;
use futures::future::BoxFuture;

use super::columns::{self, Clearance, Columns};
use super::{Permissions, inputs, records, shared_reads};
use crate::Visibility;

/// One request's access to the objects that its definitions use.
#[derive(Clone, Copy)]
pub struct ChangeAccess<'a> {
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
}

impl<'a> ChangeAccess<'a> {
    /// Creates the access for a request.
    pub const fn new(context: &'a Context, caller: &'a Caller, visibility: &'a Visibility) -> Self {
        Self {
            context,
            caller,
            visibility,
        }
    }

    /// Authorizes a pipeline whose owner has been assigned. A new use needs the permission of both the caller and that owner.
    pub fn pipeline(self, pipeline: &'a Pipeline) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.visibility.require_uses(pipeline)?;
            if self.visibility.principal().is_none() {
                return Ok(());
            }
            let control = self.context.control.current();
            // With another model, the same reads have other readers.
            let stored = control.pipelines.get(&pipeline.name);
            let stored = stored.filter(|it| it.owner() == pipeline.owner() && it.model == pipeline.model);
            let (mut permissions, mut read) = self.uses(pipeline).await?;
            if let Some(stored) = stored {
                let (earlier, earlier_read) = self.uses(stored).await?;
                permissions.retain(|it| !earlier.contains(it));
                read = &read - &earlier_read;
            }
            for (action, object) in permissions {
                self.require(action, object.clone(), "the pipeline's runs need it")?;
                self.context.check_owner(pipeline.owner(), &[(action, object)])?;
            }
            self.require_columns(pipeline, read).await?;
            self.choose_inputs(pipeline).await
        })
    }

    /// Authorizes and audits a build. Its specification becomes that of the pipelines that retrain on the dataset.
    pub fn dataset(self, spec: &'a DatasetSpec) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.visibility.require_uses(spec)?;
            let control = self.context.control.current();
            for pipeline in self.retraining(&control) {
                if pipeline.dataset == spec.name {
                    self.replace_template(pipeline, &[spec]).await?;
                }
            }
            self.visibility.audit_reads(spec);
            self.visibility
                .audit_inputs(shared_reads(&control, ServiceRef::current(&spec.service)));
            Ok(())
        })
    }

    /// Authorizes the deletion of a dataset version. Pipelines then retrain on the specification of the newest remaining one.
    pub fn dataset_deletion(self, name: &'a str, version: u64) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let control = self.context.control.current();
            for pipeline in self.retraining(&control) {
                if pipeline.dataset != name {
                    continue;
                }
                let mut versions = records::template_versions(self.context, self.caller, pipeline).await?;
                if versions.pop().is_none_or(|newest| newest.version != version) {
                    continue;
                }
                // Concurrent deletions can make any of them the newest.
                let remaining: Vec<&DatasetSpec> = versions.iter().map(|it| &it.spec).collect();
                self.replace_template(pipeline, &remaining).await?;
            }
            Ok(())
        })
    }

    /// Authorizes the services of a request, and the columns that its services and views add to retraining pipelines.
    pub fn catalog(self, declared: &'a Declarations) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let control = self.context.control.current();
            for service in &declared.services {
                self.service(&control, service)?;
            }
            for view in &declared.views {
                self.joins(&control, view)?;
            }
            let mut changed: Vec<&FeatureService> = declared.services.iter().collect();
            changed.retain(|it| control.services.get(&it.name) != Some(*it));
            changed.extend(with_changed_views(&control, declared));
            for pipeline in self.retraining(&control) {
                if changed
                    .iter()
                    .all(|it| project_of(&it.name) != project_of(&pipeline.name))
                {
                    continue;
                }
                let Some(spec) = records::template(self.context, self.caller, pipeline).await? else {
                    continue;
                };
                for &service in &changed {
                    if service.name == spec.service {
                        self.replace_service(pipeline, &spec, service, declared).await?;
                    }
                }
            }
            Ok(())
        })
    }

    /// Authorizes a deployment. Its responses and its log have the features of its models, so a caller that may get those also needs
    /// permission on their services.
    pub fn deployment(self, spec: &'a Deployment) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let visibility = self.visibility;
            visibility.require_uses(spec)?;
            let services = Object::in_project(ObjectKind::Service, project_of(&spec.name));
            if !self.gets_features(spec) || visibility.allows(Action::Read, &services) {
                return Ok(());
            }
            let control = self.context.control.current();
            let stored = control.deployments.get(&spec.name);
            // When a missing version appears, its service is checked for the owner, but not for other editors.
            let is_owner = control.version().supports(ClusterFeature::Owners)
                && stored.is_none_or(|it| it.owner == self.caller.work_owner(&control));
            let known = stored.map(|it| it.spec.declared_members()).unwrap_or_default();
            for member in spec.declared_members() {
                if is_owner || known.contains(&member) {
                    continue;
                }
                let version =
                    records::version(self.context, self.caller, &member.model, &member.target).await?;
                if version.is_none() {
                    let why = format!(
                        "model `{}` does not have that alias or version yet, so it could use any service",
                        member.model
                    );
                    self.require(Action::Read, services.clone(), &why)?;
                }
            }
            let earlier = match stored {
                Some(stored) => self.model_uses(&stored.spec).await?,
                None => Permissions::new(),
            };
            for permission in self.model_uses(spec).await? {
                if !earlier.contains(&permission) {
                    self.require(
                        permission.0,
                        permission.1,
                        "the deployment would return its features to you",
                    )?;
                }
            }
            Ok(())
        })
    }

    /// Authorizes the models of a stored deployment, as if the caller created it.
    pub fn deployed_models(self, spec: &'a Deployment) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if !self.gets_features(spec) {
                return Ok(());
            }
            self.visibility.require_each(&self.model_uses(spec).await?)
        })
    }

    /// Whether the caller may get a deployment's responses or its log.
    fn gets_features(self, spec: &Deployment) -> bool {
        let object = Object::named(ObjectKind::Deployment, &spec.name);
        self.visibility.allows(Action::Predict, &object) || self.visibility.allows(Action::Read, &object)
    }

    /// Checks the new joined columns of a view, whose readers need no permission on the other view.
    fn joins(self, control: &ControlState, view: &FeatureView) -> Result<(), Failure> {
        let stored = control.views.get(&view.name).map(|it| &it.definition);
        for join in &view.joined {
            if stored.is_none_or(|it| !it.joined.contains(join)) {
                let why = format!("view `{}` joins its column `{}`", view.name, join.column);
                self.require(
                    Action::Read,
                    Object::named(ObjectKind::View, join.view.clone()),
                    &why,
                )?;
            }
        }
        Ok(())
    }

    /// Checks the edges of a service, and its new lookups by a PII column.
    fn service(self, control: &ControlState, service: &FeatureService) -> Result<(), Failure> {
        self.visibility.require_uses(service)?;
        let stored = control.services.get(&service.name);
        let earlier = stored.map(|it| pii_lookups(control, it)).unwrap_or_default();
        for (view, key) in &pii_lookups(control, service) - &earlier {
            let (action, object) = columns::permission(&key);
            let why = format!("a lookup in view `{view}` by this PII column would reveal it");
            self.require(action, object, &why)?;
        }
        Ok(())
    }

    /// Checks the columns that a pipeline gains from this service and the declared views.
    async fn replace_service(
        self,
        pipeline: &Pipeline,
        spec: &DatasetSpec,
        service: &FeatureService,
        declared: &Declarations,
    ) -> Result<(), Failure> {
        let control = self.context.control.current();
        let stored = control.services.get(&service.name);
        let earlier = stored.map(|it| pii_joins(&control, declared, it, spec));
        let added = &pii_joins(&control, declared, service, spec) - &earlier.unwrap_or_default();
        let keys: Columns = added.into_iter().map(|(_, key)| key).collect();
        self.require_columns(pipeline, keys).await?;
        let before = self.trained_on(pipeline, spec).await?;
        let context = self.context;
        let views = &declared.views;
        let after = columns::of_candidate(context, self.caller, pipeline, spec, service, views).await?;
        self.require_columns(pipeline, &after - &before).await
    }

    /// Checks the dataset specifications that may become a pipeline's.
    async fn replace_template(self, pipeline: &Pipeline, specs: &[&DatasetSpec]) -> Result<(), Failure> {
        let current = records::template(self.context, self.caller, pipeline).await?;
        let (_, before) = self.uses(pipeline).await?;
        for &spec in specs {
            let after = self.trained_on(pipeline, spec).await?;
            self.require_columns(pipeline, &after - &before).await?;
        }
        if specs
            .iter()
            .all(|spec| inputs::keeps_sources(current.as_ref(), spec))
        {
            return Ok(());
        }
        let clearance = Clearance::of(self.context, self.caller, pipeline).await?;
        self.require_reachable(pipeline, &clearance)
    }

    /// Checks a declaration that gives a retraining pipeline other inputs or code.
    async fn choose_inputs(self, pipeline: &Pipeline) -> Result<(), Failure> {
        let context = self.context;
        let control = self.context.control.current();
        let stored = control.pipelines.get(&pipeline.name);
        let has_new_code = inputs::has_new_code(stored, pipeline);
        let is_changed = has_new_code || stored.is_some_and(|it| inputs::widens(it, pipeline));
        if !is_changed || pipeline.predict.is_some() {
            return Ok(());
        }
        // Without an owner, nothing limits a promotion, and the first version of the dataset decides what a run reads.
        let is_unlimited = if pipeline.owner().is_some() {
            false
        } else if control.version().supports(ClusterFeature::Owners) {
            has_new_code || records::template(context, self.caller, pipeline).await?.is_none()
        } else {
            // No pipeline can have an owner yet, so this applies only to code whose models are served.
            let mut deployments = control.deployments.values();
            has_new_code && deployments.any(|it| it.spec.follows(&pipeline.model, &pipeline.alias))
        };
        let clearance = if is_unlimited {
            Clearance::All
        } else {
            Clearance::of(context, self.caller, pipeline).await?
        };
        self.require_reachable(pipeline, &clearance)
    }

    /// Checks that the caller may read every column that a pipeline with this clearance could.
    fn require_reachable(self, pipeline: &Pipeline, clearance: &Clearance) -> Result<(), Failure> {
        let why = format!(
            "pipeline `{}` may read it, and this change chooses its inputs or code; \
             ask a user who may read it, or take the pipeline over with `covey owner transfer`",
            pipeline.name
        );
        for column in inputs::reachable(&self.context.control.current(), &pipeline.name, clearance) {
            let (action, object) = columns::permission(&column);
            self.require(action, object, &why)?;
        }
        Ok(())
    }

    /// The permissions for the edges of a deployment's model versions.
    async fn model_uses(self, spec: &Deployment) -> Result<Permissions, Failure> {
        let mut permissions = Permissions::new();
        for member in spec.declared_members() {
            if let Some(version) =
                records::version(self.context, self.caller, &member.model, &member.target).await?
            {
                permissions.extend(version.permissions());
            }
        }
        Ok(permissions)
    }

    /// The permissions of a pipeline's next run, and the PII columns that it would train on.
    async fn uses(self, pipeline: &Pipeline) -> Result<(Permissions, Columns), Failure> {
        let template = records::template(self.context, self.caller, pipeline).await?;
        let read = match (&template, &pipeline.predict) {
            (Some(spec), None) => self.trained_on(pipeline, spec).await?,
            _ => Columns::new(),
        };
        Ok((pipeline.run_permissions(template.as_ref()), read))
    }

    async fn trained_on(self, pipeline: &Pipeline, spec: &DatasetSpec) -> Result<Columns, Failure> {
        let control = self.context.control.current();
        match control.services.get(&spec.service) {
            Some(service) => {
                columns::of_candidate(self.context, self.caller, pipeline, spec, service, &[]).await
            }
            None => Ok(Columns::new()),
        }
    }

    /// The retraining pipelines; none if no column can be hidden from the caller.
    fn retraining(self, control: &ControlState) -> Vec<&Pipeline> {
        if self.visibility.principal().is_none() || !control.has_pii() {
            return Vec::new();
        }
        let all = control.pipelines.values();
        all.filter(|it| it.predict.is_none()).collect()
    }

    /// Checks that the caller may read those of these columns that the pipeline would not mask.
    async fn require_columns(self, pipeline: &Pipeline, added: Columns) -> Result<(), Failure> {
        if added.is_empty() {
            return Ok(());
        }
        let clearance = Clearance::of(self.context, self.caller, pipeline).await?;
        let control = self.context.control.current();
        let why = format!(
            "this change would make pipeline `{}` train on that personal data",
            pipeline.name
        );
        for column in added.iter().filter(|it| clearance.allows(&control, it)) {
            let (action, object) = columns::permission(column);
            self.require(action, object, &why)?;
        }
        Ok(())
    }

    /// Checks a permission on an object that the request does not name, so a denial says why it is needed.
    fn require(self, action: Action, object: Object, why: &str) -> Result<(), Failure> {
        self.visibility
            .require(action, object)
            .map_err(|failure| match failure {
                Failure::Denied { reason } => Failure::Denied {
                    reason: format!("{reason} ({why})"),
                },
                other => other,
            })
    }
}

/// The stored services that select from a view which a request changes.
fn with_changed_views<'c>(control: &'c ControlState, declared: &Declarations) -> Vec<&'c FeatureService> {
    let views = declared.views.iter();
    let changed = views.filter(|view| {
        control
            .views
            .get(&view.name)
            .is_some_and(|it| it.definition != **view)
    });
    let names: BTreeSet<&String> = changed.map(|view| &view.name).collect();
    let services = control.services.values();
    services
        .filter(|service| service.views.iter().any(|it| names.contains(&it.view)))
        .collect()
}

/// The views that a service looks up by a PII column, each with that column.
fn pii_lookups(control: &ControlState, service: &FeatureService) -> BTreeSet<(String, PiiColumn)> {
    let mut lookups = BTreeSet::new();
    for selection in &service.views {
        for key in selection.keys.values().filter(|key| is_lookup_key(key)) {
            let sources = control.lineage().pii_sources(Owner::Service(service), key);
            lookups.extend(sources.into_iter().map(|column| (selection.view.clone(), column)));
        }
    }
    lookups
}

/// Like [`pii_lookups`], for the join keys that a dataset's spine supplies. The service's views may be declared along with it.
fn pii_joins(
    control: &ControlState,
    declared: &Declarations,
    service: &FeatureService,
    dataset: &DatasetSpec,
) -> BTreeSet<(String, PiiColumn)> {
    let mut joins = BTreeSet::new();
    let Some(spine) = dataset.spine.view() else {
        return joins;
    };
    for selection in &service.views {
        let stored = control.views.get(&selection.view).map(|view| &view.join_keys);
        let views = declared.views.iter().filter(|view| view.name == selection.view);
        let entities = views.flat_map(|view| {
            let new = declared
                .entities
                .iter()
                .filter(move |entity| entity.name == view.entity);
            new.chain(control.entities.get(&view.entity))
        });
        for key in entities.map(|entity| &entity.join_keys).chain(stored).flatten() {
            let name = selection.key_name(&key.name);
            let computed = service.transformations.iter().find(|it| it.name == name);
            for column in computed.map_or_else(|| [name].into(), |it| it.expression.features()) {
                let sources = control.lineage().pii_sources(Owner::View(spine), column);
                joins.extend(sources.into_iter().map(|column| (selection.view.clone(), column)));
            }
        }
    }
    joins
}
