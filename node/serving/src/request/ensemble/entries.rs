//! Replica table entries for a deployment's additional models: `fraud-live/fraud_nz@champion` for a member of `fraud-live`, and
//! `fraud-live/fraud/5` for a rollout candidate.
//!
//! Invariant: these names cannot collide with a deployment's, because deployment names have no slash.

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_runtime::control::ControlState;
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::Member;

use super::active::ModelRouting;
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment};

/// The entry name for one of a deployment's models. The primary model uses the deployment's name.
pub(super) fn entry(spec: &Deployment, member: &Member) -> String {
    if *member == spec.primary() {
        spec.name.clone()
    } else {
        member_entry(&spec.name, member)
    }
}

/// The entry name for an additional model of this deployment.
pub(crate) fn member_entry(deployment: &str, member: &Member) -> String {
    format!("{deployment}/{member}")
}

/// The deployment to which an entry belongs.
pub(crate) fn deployment_of(entry: &str) -> &str {
    entry.split('/').next().unwrap_or(entry)
}

/// The declared deployment to which an entry belongs; `None` if there is no such entry.
pub(crate) fn find_deployment<'a>(catalog: &'a ControlState, name: &str) -> Option<&'a DeploymentRecord> {
    let record = catalog.deployments.get(deployment_of(name))?;
    let exists = name == record.spec.name || additional_models(&record.spec).any(|(entry, _)| entry == name);
    exists.then_some(record)
}

/// The additional entries that this node should have for a deployment, each as a deployment of its model. Includes those of an ensemble
/// or rollout candidate that is still serving.
pub(crate) fn records(
    record: &DeploymentRecord,
    replica_table: &ReplicaTable,
) -> BTreeMap<String, DeploymentRecord> {
    let mut records = BTreeMap::new();
    let local = replica_table.local(&record.spec.name);
    let routing = local.as_ref().map(|local| &local.routing);
    let active = routing.and_then(ModelRouting::ensemble);
    let specs = [Some(&record.spec), active.as_deref().map(|active| &active.spec)];
    let candidates = routing
        .and_then(ModelRouting::split)
        .map(|split| split.member.clone());
    let candidates = [record.candidate(), candidates];
    let candidates = candidates.iter().flatten();
    let candidates = candidates.map(|member| (member_entry(&record.spec.name, member), member));
    for (entry, member) in specs
        .into_iter()
        .flatten()
        .flat_map(additional_models)
        .chain(candidates)
    {
        let spec = Deployment {
            name: entry.clone(),
            model: member.model.clone(),
            target: member.target.clone(),
            ensemble: None,
            rollout: None,
            ..record.spec.clone()
        };
        let record = DeploymentRecord {
            spec,
            progress: None,
            ..record.clone()
        };
        records.insert(entry, record);
    }
    records
}

/// The serving versions of a deployment's additional models that follow an alias.
pub(crate) fn member_reports(
    replica_table: &ReplicaTable,
    local: &ServedDeployment,
) -> Vec<v1::replica::Member> {
    let spec = local.spec();
    let active = local.routing.ensemble();
    let report = |(entry, member): (String, &Member)| {
        let Target::Alias(alias) = &member.target else {
            return None;
        };
        let served = replica_table.local(&entry)?;
        // An ensemble keeps its versions while the loaded ones are incompatible.
        let pinned = active
            .iter()
            .flat_map(|it| &it.members)
            .find(|it| it.entry == entry);
        let loaded = || served.loaded().map_or(0, |it| it.id.number);
        Some(v1::replica::Member {
            model: member.model.clone(),
            alias: alias.clone(),
            version: pinned.map_or_else(loaded, |it| it.loaded.id.number),
            error: served.error(),
        })
    };
    additional_models(&spec).filter_map(report).collect()
}

/// A deployment's additional models with their entries, including the fallback.
fn additional_models(spec: &Deployment) -> impl Iterator<Item = (String, &Member)> {
    let members = spec.ensemble.iter().flat_map(|ensemble| {
        let members = ensemble.members().into_iter().map(|(_, member)| member);
        members.chain(ensemble.fallback_member())
    });
    let entries = members.map(move |member| (entry(spec, member), member));
    entries.filter(move |(entry, _)| *entry != spec.name)
}
