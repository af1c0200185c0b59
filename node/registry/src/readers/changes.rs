//! Authorizes the changes that give a PII column to another model: declarations, alias moves, registrations and rollbacks.
//!
//! Without a grant, a new read needs the permission of the deployment's owner and that of the caller, who could otherwise serve a
//! model that returns its input under another user's deployment.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::model_lock;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::project::project_of;
use covey_state::access::{Method, WorkOwner};
use covey_state::catalog::revision::ServiceRef;
use covey_state::jobs::job::JobState;
use covey_state::registry::{AliasMove, ModelVersion, VersionSpec};
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::{Ensemble, Member};
use covey_state::serving::retrieval::Retrieval;
use covey_state::{ClusterFeature, Key, Record};
use futures::future::BoxFuture;

use super::reads::{declared_reads, possible_reads};
use super::{ColumnRead, Reader, Reads, check_owner, deny, is_enforced, may_read, services};
use crate::registry;

type Checked<'a> = BoxFuture<'a, Result<(), Failure>>;
/// A member of a deployment, and the version that it is about to resolve to.
type Replacement<'a> = (&'a Member, &'a ModelVersion);

/// The check of one change.
#[derive(Clone, Copy)]
struct Check<'a> {
    context: &'a Context,
    caller: &'a Caller,
    /// Provides the definitions, marks and grants. Permissions are always the current ones.
    catalog: &'a ControlState,
}

/// Runs `change`, which checks and commits a change of this model or deployment. Two changes that each pass their check may
/// together give a column to a model, so those of callers with masked columns run one at a time in each project.
pub fn exclusively<'a, T: Send + 'a>(
    context: &'a Context,
    caller: &'a Caller,
    name: &'a str,
    change: BoxFuture<'a, Result<T, Failure>>,
) -> BoxFuture<'a, Result<T, Failure>> {
    let catalog = context.control.current();
    if catalog.version().lacks(ClusterFeature::ColumnGrants) || !is_enforced(context, &catalog) {
        return change;
    }
    let check = Check::new(context, caller, &catalog);
    let mut reads = catalog.views.values().flat_map(possible_reads);
    if reads.all(|read| check.unauthorized_user(&read).is_none()) {
        return change;
    }
    Box::pin(model_lock::run(context, caller, project_of(name), change))
}

/// Checks a new or changed deployment against the definitions in `catalog`.
pub fn check_declaration<'a>(
    context: &'a Context,
    caller: &'a Caller,
    catalog: &'a ControlState,
    spec: &'a Deployment,
) -> Checked<'a> {
    Box::pin(async move {
        let check = Check::new(context, caller, catalog);
        let current = context.control.current();
        let existing = current.deployments.get(&spec.name);
        let is_same = existing.is_some_and(|it| {
            it.spec.has_models_of(spec)
                && it.spec.retrieval == spec.retrieval
                && selection(&it.spec) == selection(spec)
        });
        if is_same || !is_enforced(context, catalog) {
            return Ok(());
        }
        let named = spec.ensemble.as_ref().and_then(|it| it.service.as_deref());
        let kept = existing.filter(|it| it.spec.keeps_pin(spec));
        let service = kept.and_then(DeploymentRecord::pinned_service);
        let service = service.or(named.map(ServiceRef::current));
        let mut after = check.reads(spec, service, None).await?;
        let Some(record) = existing else {
            return check.admit(&spec.name, None, &Reads::new(), after).await;
        };
        let stable = record.progress.as_ref().map_or(0, |it| it.stable);
        if stable > 0 && record.spec.model == spec.model {
            // The stable version may keep serving under the new declaration.
            after.extend(check.reads(&at_version(spec, stable), service, None).await?);
        }
        let mut before = served_reads(context, caller, catalog, record).await?;
        // Other cases, steps or filters reveal something else about the same column.
        if combination(&record.spec) != combination(spec) {
            before.clear();
        } else if selection(&record.spec) != selection(spec) {
            before.retain(|read| read.version.is_some());
        }
        check.admit(&spec.name, existing, &before, after).await
    })
}

/// Checks that the caller may make a deployment score with this version instead of its primary one.
pub fn check_version<'a>(
    context: &'a Context,
    caller: &'a Caller,
    record: &'a DeploymentRecord,
    version: &'a ModelVersion,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        if !is_enforced(context, &catalog) {
            return Ok(());
        }
        let check = Check::new(context, caller, &catalog);
        check.replace(record, (&record.spec.primary(), version)).await
    })
}

/// Checks that a deployment may still serve its declared target, before a rollout gives it more traffic.
pub fn check_target<'a>(
    context: &'a Context,
    caller: &'a Caller,
    record: &'a DeploymentRecord,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        let name = record.spec.name.as_str();
        if !is_enforced(context, &catalog) {
            return Ok(());
        }
        let check = Check::new(context, caller, &catalog);
        let reads = check.reads(&record.spec, record.pinned_service(), None).await?;
        let mut ungranted = reads.iter().filter(|read| !read.is_granted(&catalog, name));
        ungranted.try_for_each(|read| check_owner(context, (name, record.owner.as_ref()), read))
    })
}

/// Checks that the models with traffic may use their columns. `plan` is that of the stable version. Nothing is audited.
pub fn check_serving<'a>(
    context: &'a Context,
    caller: &'a Caller,
    record: &'a DeploymentRecord,
    plan: &'a ServicePlan,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        let name = record.spec.name.as_str();
        let authorize = |read: &ColumnRead| {
            if read.is_granted(&catalog, name) {
                Ok(())
            } else {
                check_owner(context, (name, record.owner.as_ref()), read)
            }
        };
        // Avoids reading the registry if no column could be denied.
        let is_unrestricted = plan
            .views
            .iter()
            .filter_map(|it| catalog.views.get(&it.view.definition.name))
            .flat_map(|view| {
                let joined = view
                    .stored()
                    .joined
                    .iter()
                    .filter_map(|it| catalog.views.get(&it.view));
                joined.chain([view])
            })
            .flat_map(possible_reads)
            .all(|read| authorize(&read).is_ok());
        let rollout = record.progress.as_ref().and_then(|it| it.current.as_ref());
        let canary = rollout.filter(|it| it.step().is_some_and(|step| step.share > 0));
        if (is_unrestricted && canary.is_none()) || !is_enforced(context, &catalog) {
            return Ok(());
        }
        let mut spec = record.effective_spec();
        // A denied fallback does not stop the other models.
        spec.ensemble = Some(combination(&spec));
        let check = Check::new(context, caller, &catalog);
        let mut reads = check.reads(&spec, record.pinned_service(), None).await?;
        if let Some(canary) = canary {
            spec.target = Target::Version(canary.version);
            reads.extend(check.reads(&spec, record.pinned_service(), None).await?);
        }
        reads.iter().try_for_each(authorize)
    })
}

/// Checks the previous version of an alias, which stands in for one that cannot load. No user has chosen it for this deployment,
/// so it gets no further columns unless it is vetted.
pub fn check_stand_in<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
    member: Member,
    number: u64,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        let Some(record) = catalog.deployments.get(deployment) else {
            return Ok(());
        };
        if !is_enforced(context, &catalog) {
            return Ok(());
        }
        let check = Check::new(context, caller, &catalog);
        let version = registry::version(context, caller, &member.model, number).await?;
        let spec = &record.spec;
        let service = record.pinned_service();
        let before = check.reads(spec, service, None).await?;
        for read in check.reads(spec, service, Some((&member, &version))).await? {
            let is_known = before.iter().any(|it| it.column == read.column);
            if !is_known && !read.is_granted(&catalog, deployment) && !check.is_vetted(record, &read).await? {
                return Err(deny(
                    context,
                    deployment,
                    &read,
                    "the declared version does not read it",
                ));
            }
        }
        Ok(())
    })
}

/// Checks the deployments that follow an alias, before it moves to a version.
pub(crate) fn check_alias_move<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    alias: &'a str,
    number: u64,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        let is_followed = catalog
            .deployments
            .values()
            .any(|it| it.spec.follows(model, alias));
        if !is_followed || !context.checks_owners() {
            return Ok(());
        }
        let check = Check::new(context, caller, &catalog);
        let version = registry::version(context, caller, model, number).await?;
        check.followers(Target::Alias(alias.to_owned()), &version).await
    })
}

/// Checks the deployments that follow an alias, before it moves to a version that is not registered yet.
pub fn check_import<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    alias: &'a str,
    spec: &'a VersionSpec,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        if !context.checks_owners() {
            return Ok(());
        }
        let check = Check::new(context, caller, &catalog);
        let version = check.unregistered(model, spec);
        check.followers(Target::Alias(alias.to_owned()), &version).await
    })
}

/// Checks the deployments that wait for a version number that a new version may get.
pub(crate) fn check_registration<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    spec: &'a VersionSpec,
) -> Checked<'a> {
    Box::pin(async move {
        let catalog = context.control.current();
        if !context.checks_owners() {
            return Ok(());
        }
        let check = Check::new(context, caller, &catalog);
        let next = registry::model(context, caller, model).await?.next_version;
        let version = check.unregistered(model, spec);
        for record in catalog.deployments.values() {
            for member in members(&record.spec) {
                if member.model == model && matches!(member.target, Target::Version(number) if number >= next)
                {
                    check.follow(record, (&member, &version)).await?;
                }
            }
        }
        Ok(())
    })
}

/// The reads of the versions that a deployment serves, including a rollout's candidate.
pub(super) async fn served_reads(
    context: &Context,
    caller: &Caller,
    catalog: &ControlState,
    record: &DeploymentRecord,
) -> Result<Reads, Failure> {
    let check = Check::new(context, caller, catalog);
    let mut spec = record.effective_spec();
    let mut reads = check.reads(&spec, record.pinned_service(), None).await?;
    if let Some(candidate) = record.candidate() {
        spec.target = candidate.target;
        reads.extend(check.reads(&spec, record.pinned_service(), None).await?);
    }
    Ok(reads)
}

/// The version that a deployment's model resolves to, if it exists.
pub(super) async fn resolve_member(
    context: &Context,
    caller: &Caller,
    catalog: &ControlState,
    member: &Member,
) -> Result<Option<ModelVersion>, Failure> {
    Check::new(context, caller, catalog).resolve(member).await
}

impl<'a> Check<'a> {
    const fn new(context: &'a Context, caller: &'a Caller, catalog: &'a ControlState) -> Self {
        Self {
            context,
            caller,
            catalog,
        }
    }

    /// Checks every deployment that has this target of the version's model.
    async fn followers(self, target: Target, version: &ModelVersion) -> Result<(), Failure> {
        let model = version.model.clone();
        let member = Member { model, target };
        for record in self.catalog.deployments.values() {
            if members(&record.spec).contains(&member) {
                self.follow(record, (&member, version)).await?;
            }
        }
        Ok(())
    }

    /// Checks the service and the columns of a version that a member is about to resolve to.
    async fn follow(self, record: &DeploymentRecord, replacement: Replacement<'_>) -> Result<(), Failure> {
        if let Some(service) = &replacement.1.spec.service
            && let Some(denial) = services::denial(self.context, self.caller, record, service)
            && !self.uses_service(record, service).await?
        {
            return Err(denial);
        }
        if !is_enforced(self.context, self.catalog) {
            return Ok(());
        }
        self.replace(record, replacement).await
    }

    async fn uses_service(self, record: &DeploymentRecord, service: &str) -> Result<bool, Failure> {
        for member in members(&record.spec) {
            let version = self.resolve(&member).await?;
            if version.is_some_and(|it| it.spec.service.as_deref() == Some(service)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn replace(self, record: &DeploymentRecord, replacement: Replacement<'_>) -> Result<(), Failure> {
        let after = self
            .reads(&record.spec, record.pinned_service(), Some(replacement))
            .await?;
        if after.is_empty() {
            return Ok(());
        }
        let before = served_reads(self.context, self.caller, self.catalog, record).await?;
        self.admit(&record.spec.name, Some(record), &before, after).await
    }

    /// Authorizes the reads that a change adds. The caller will own a deployment that does not exist yet.
    async fn admit(
        self,
        name: &str,
        existing: Option<&DeploymentRecord>,
        before: &Reads,
        after: Reads,
    ) -> Result<(), Failure> {
        for read in after {
            if before.contains(&read) || read.is_granted(self.catalog, name) {
                continue;
            }
            check_owner(
                self.context,
                (name, existing.and_then(|it| it.owner.as_ref())),
                &read,
            )?;
            let Some(user) = self.unauthorized_user(&read) else {
                continue;
            };
            let is_known = before.iter().any(|it| it.column == read.column);
            if let Some(record) = existing
                && is_known
                && self.is_vetted(record, &read).await?
            {
                continue;
            }
            return Err(deny(
                self.context,
                name,
                &read,
                &format!("`{user}` may not read it"),
            ));
        }
        Ok(())
    }

    /// The user for whom the caller acts, unless that user may read the column. Background work without an owner has no user.
    fn unauthorized_user(self, read: &ColumnRead) -> Option<String> {
        match self.caller.work_owner(&self.context.control.current()) {
            Some(user) => (!may_read(self.context, &user.principal(), read)).then(|| user.to_string()),
            None => {
                let sender = self.caller.sender().filter(|it| it.method != Method::Claimed);
                sender.map(|_| self.caller.by.to_string())
            }
        }
    }

    /// Whether the caller cannot have written a version to reveal the column: the deployment has served it, its owner has
    /// registered it, or a training job has learned it from that column.
    async fn is_vetted(self, record: &DeploymentRecord, read: &ColumnRead) -> Result<bool, Failure> {
        let Some(id) = read.version.as_ref().filter(|id| id.number > 0) else {
            return Ok(false);
        };
        let version = registry::version(self.context, self.caller, &id.model, id.number).await?;
        if record
            .owner
            .as_ref()
            .is_some_and(|owner| self.is_author(owner, &version))
        {
            return Ok(true);
        }
        for (model, alias) in record.spec.aliases() {
            if model == id.model
                && let Some(last) = self.last_move(model, alias).await?
                && last.previous == Some(id.number)
                && last.at > record.changed_at
            {
                return Ok(true);
            }
        }
        let reader = Reader::of(self.context, &version).await?;
        if !reader.reads(self.catalog, reader.service(), &[]).contains(read) {
            return Ok(false);
        }
        let was_replaced = record.last_switch.is_some_and(|(old, ..)| old == id.number);
        Ok((was_replaced && record.spec.model == id.model) || self.is_trained(&version).await?)
    }

    /// A version records only a name, which a token and a user may share.
    fn is_author(self, owner: &WorkOwner, version: &ModelVersion) -> bool {
        let name = owner.name();
        version.created_by == name && (owner.is_token() || self.catalog.access.token_named(name).is_none())
    }

    /// A client can register any lineage, so the job must confirm it.
    async fn is_trained(self, version: &ModelVersion) -> Result<bool, Failure> {
        let Some(id) = &version.spec.lineage.job else {
            return Ok(false);
        };
        let groups = &self.context.groups;
        let group = groups.group_of_name(id);
        let key = Key::Job(id.clone());
        let Some(Record::Job(job)) = groups
            .get(self.caller, group, key, Consistency::Linearizable)
            .await?
        else {
            return Ok(false);
        };
        let is_result =
            matches!(job.state, JobState::Succeeded { version: number } if number == version.number);
        Ok(is_result && job.spec.is_training() && job.spec.model == version.model)
    }

    /// The reads of a declaration that names `service`. A model that does not exist yet is checked when it appears.
    async fn reads(
        self,
        spec: &Deployment,
        service: Option<ServiceRef<'_>>,
        replacement: Option<Replacement<'_>>,
    ) -> Result<Reads, Failure> {
        let mut readers = BTreeMap::new();
        for member in members(spec) {
            let version = match replacement {
                Some((replaced, version)) if *replaced == member => Some(version.clone()),
                Some(_) | None => self.resolve(&member).await?,
            };
            if let Some(version) = version {
                readers.insert(member, Reader::of(self.context, &version).await?);
            }
        }
        Ok(declared_reads(self.catalog, spec, service, &readers))
    }

    /// A deleted alias resolves to its last version, which keeps serving.
    async fn resolve(self, member: &Member) -> Result<Option<ModelVersion>, Failure> {
        let number = match &member.target {
            Target::Version(number) => Some(*number),
            Target::Alias(alias) => {
                let last = self.last_move(&member.model, alias).await?;
                last.and_then(|last| last.version.or(last.previous))
            }
        };
        let Some(number) = number else {
            return Ok(None);
        };
        match registry::version(self.context, self.caller, &member.model, number).await {
            Err(Failure::NotFound { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    async fn last_move(self, model: &str, alias: &str) -> Result<Option<AliasMove>, Failure> {
        Ok(registry::alias_history(self.context, self.caller, model, alias)
            .await?
            .pop())
    }

    fn unregistered(self, model: &str, spec: &VersionSpec) -> ModelVersion {
        ModelVersion {
            model: model.to_owned(),
            number: 0,
            spec: spec.clone(),
            created_at: self.context.clock.now(),
            created_by: self.caller.by.to_string(),
        }
    }
}

/// All models of a deployment, including its fallback.
fn members(spec: &Deployment) -> Vec<Member> {
    let mut members = vec![spec.primary()];
    if let Some(ensemble) = &spec.ensemble {
        let others = ensemble.members().into_iter().map(|(_, member)| member);
        members.extend(others.chain(ensemble.fallback_member()).cloned());
    }
    members
}

/// How a deployment feeds and combines its models.
fn combination(spec: &Deployment) -> Ensemble {
    Ensemble {
        fallback: None,
        ..spec.ensemble.clone().unwrap_or_default()
    }
}

/// How a deployment selects items, however many it returns.
fn selection(spec: &Deployment) -> Option<(Retrieval, Option<ServiceRef<'_>>)> {
    let retrieval = spec.retrieval.as_deref()?.clone();
    Some((
        Retrieval {
            count: 0,
            ..retrieval
        },
        spec.rules_reference(),
    ))
}

fn at_version(spec: &Deployment, number: u64) -> Deployment {
    Deployment {
        target: Target::Version(number),
        ..spec.clone()
    }
}
