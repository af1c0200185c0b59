//! Decides where the value of each feature of a logged prediction comes from.
//!
//! Invariant: a logged value is used only if it has the definition that the training set wants, so no column mixes two definitions.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::revision::ServiceRef;
use covey_state::monitoring::prediction_log::{Fingerprint, LoggedDefinitions, ServedColumn, ServedRows};
use covey_state::registry::VersionId;
use covey_state::{ClusterFeature, Key, Record};

use crate::dataset::inputs::Build;

/// What a prediction has logged of a feature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// Its value, in the column with this name.
    Logged(String),
    /// A value with its name, but possibly with another definition.
    Redefined,
    /// Nothing.
    Absent,
}

/// Matches the features of a training set with logged columns.
pub(super) struct Matcher {
    deployment: String,
    wanted: Vec<Fingerprint>,
    /// For the predictions without fingerprints, the definitions that their version may have had; `None` if they are unknown.
    inferred: BTreeMap<VersionId, Option<LoggedDefinitions>>,
    /// For a set from before cluster version 4, the names of the features that each version has redefined.
    redefined: BTreeMap<VersionId, BTreeSet<String>>,
}

impl Matcher {
    pub(super) fn new(deployment: &str, plan: &ServicePlan) -> Self {
        Self {
            deployment: deployment.to_owned(),
            wanted: plan.fingerprints(),
            inferred: BTreeMap::new(),
            redefined: BTreeMap::new(),
        }
    }

    /// The origin of each feature of the plan.
    pub(super) async fn origins(
        &mut self,
        build: Build<'_>,
        caller: &Caller,
        rows: &ServedRows,
    ) -> Result<Vec<Origin>, Failure> {
        let plan = &build.inputs.plan;
        if !build.inputs.pinned.follows(ClusterFeature::Fingerprints) {
            return self.by_name(build, caller, &rows.version).await;
        }
        if let Some(logged) = rows.features.iter().rev().find_map(ServedColumn::definitions) {
            return Ok(by_fingerprint(plan, &self.wanted, rows, Some(&logged)));
        }
        let inferred = match self.inferred.entry(rows.version.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(infer(build, caller, &self.deployment, &rows.version).await?)
            }
        };
        Ok(by_fingerprint(plan, &self.wanted, rows, inferred.as_ref()))
    }

    /// The rule before cluster version 4, by which earlier training sets are rebuilt.
    async fn by_name(
        &mut self,
        build: Build<'_>,
        caller: &Caller,
        version: &VersionId,
    ) -> Result<Vec<Origin>, Failure> {
        if let revision @ Some(_) = build.inputs.pinned.service_revision
            && let Entry::Vacant(entry) = self.redefined.entry(version.clone())
        {
            let service = ServiceRef::pinned(&build.spec.service, revision);
            entry.insert(redefined(build.ctx, caller, service, version).await?);
        }
        let redefined = self.redefined.get(version);
        let origin = |name: &String| match redefined {
            Some(names) if names.contains(name) => Origin::Redefined,
            Some(_) | None => Origin::Logged(name.clone()),
        };
        Ok(build.inputs.plan.names.iter().map(origin).collect())
    }
}

/// The origin of each feature of a plan that has the fingerprints `wanted`, in rows that were served with the `logged` definitions.
pub fn by_fingerprint(
    plan: &ServicePlan,
    wanted: &[Fingerprint],
    rows: &ServedRows,
    logged: Option<&LoggedDefinitions>,
) -> Vec<Origin> {
    let fingerprint = |name: &str| logged?.fingerprint(name);
    let names = || rows.features.iter().map(|column| column.name.as_str());
    let present: BTreeSet<&str> = names().collect();
    let defined: BTreeMap<Fingerprint, &str> = names()
        .filter_map(|name| Some((fingerprint(name)?, name)))
        .collect();
    let request = plan.stored_count()..plan.stored_count() + plan.request.len();
    let origin = |(position, (name, wanted)): (usize, (&String, &Fingerprint))| {
        let is_present = present.contains(name.as_str());
        // A join key or the output of a step can be a request feature of another service.
        let is_supplied = || {
            rows.keys.iter().any(|key| key.name == *name)
                || is_present && logged.is_some_and(|it| !it.defines(name))
        };
        if is_present && fingerprint(name) == Some(*wanted) || request.contains(&position) && is_supplied() {
            return Origin::Logged(name.clone());
        }
        match defined.get(wanted) {
            Some(former) => Origin::Logged((*former).to_owned()),
            None if is_present => Origin::Redefined,
            None => Origin::Absent,
        }
    };
    plan.names.iter().zip(wanted).enumerate().map(origin).collect()
}

/// The definitions that a version may have logged; `None` if one of its revisions was deleted.
async fn infer(
    build: Build<'_>,
    caller: &Caller,
    deployment: &str,
    version: &VersionId,
) -> Result<Option<LoggedDefinitions>, Failure> {
    let record = version_record(build.ctx, caller, version).await?;
    let catalog = build.ctx.control.current();
    let pinned = match &record {
        Some(Record::ModelVersion(version)) => version.spec.pinned_service(),
        _ => None,
    };
    // A deleted version, or one with its deployment's service, may have used any revision of the log's services.
    let mut services = BTreeSet::new();
    if pinned.is_none() {
        let provenance = lineage::of_log(build.ctx, caller, deployment, Some(&version.model)).await?;
        services.extend(provenance.services.into_iter().map(|(name, _)| name));
        services.insert(build.spec.service.clone());
    }
    let mut candidates: Vec<ServiceRef<'_>> = pinned.into_iter().collect();
    for name in &services {
        candidates.extend(
            catalog
                .revisions_of(name)
                .map(|(number, _)| ServiceRef::pinned(name, Some(number))),
        );
    }
    let mut definitions = LoggedDefinitions::default();
    for service in candidates {
        let Ok(plan) = ServicePlan::from_catalog(&catalog, service) else {
            return Ok(None);
        };
        for (name, fingerprint) in plan.names.iter().zip(plan.fingerprints()) {
            definitions.add(name, fingerprint);
        }
    }
    Ok(Some(definitions))
}

async fn version_record(
    ctx: &Context,
    caller: &Caller,
    version: &VersionId,
) -> Result<Option<Record>, Failure> {
    let group = ctx.groups.group_of_name(&version.model);
    let key = Key::ModelVersion(version.model.clone(), version.number);
    ctx.groups
        .get(caller, group, key, Consistency::Linearizable)
        .await
}

/// The features that a version logged with a definition other than that of `service`.
async fn redefined(
    ctx: &Context,
    caller: &Caller,
    service: ServiceRef<'_>,
    version: &VersionId,
) -> Result<BTreeSet<String>, Failure> {
    let record = version_record(ctx, caller, version).await?;
    let catalog = ctx.control.current();
    let served: Vec<_> = match &record {
        Some(Record::ModelVersion(version)) if version.spec.service.is_some() => version
            .spec
            .pinned_service()
            .into_iter()
            .filter(|it| it.name == service.name)
            .collect(),
        // A deleted version, or one with its deployment's service, may have used any revision.
        _ => catalog
            .revisions_of(service.name)
            .map(|(number, _)| ServiceRef::pinned(service.name, Some(number)))
            .collect(),
    };
    let wanted = catalog.definitions(service)?;
    let mut features = BTreeSet::new();
    for served in served {
        let served = catalog.definitions(served)?;
        let changed = served.changed_features(&wanted);
        features.extend(
            served
                .features()
                .into_iter()
                .map(|it| it.name)
                .filter(|name| changed.contains(name)),
        );
    }
    Ok(features)
}
