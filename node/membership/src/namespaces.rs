//! Admin operations on namespaces: listing them, and setting and checking their survival policies and regions.

use covey_placement::{feasible, score};
use covey_proto::convert::cluster::policy;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::topology::namespace::{Namespace, Policy};
use covey_state::topology::regions::Regions;
use covey_state::{Command, GroupId};

use super::admin::{REPORT_TIMEOUT, fresh_catalog};
use super::report::Reports;
use super::residency;

/// Lists all namespaces with linearizable consistency.
pub async fn list(
    context: &Context,
    caller: &Caller,
    request: v1::ListNamespacesRequest,
) -> Result<v1::ListNamespacesReply, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let is_checked = request.check_residency && catalog.restricted().next().is_some();
    let reports = if is_checked {
        Some(Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await)
    } else {
        None
    };
    let mut namespaces = Vec::new();
    for namespace in catalog.namespaces.values() {
        if namespace.is_deleted() {
            continue;
        }
        let mut described = describe(&catalog, namespace);
        if let Some(reports) = &reports
            && !namespace.regions.is_anywhere()
        {
            described.residency_pending =
                residency::pending(context, caller, &catalog, reports, namespace).await;
        }
        namespaces.push(described);
    }
    Ok(v1::ListNamespacesReply { namespaces })
}

/// Creates a namespace, or changes its regions and which failures its groups must survive.
pub async fn put(
    context: &Context,
    caller: &Caller,
    request: v1::PutNamespaceRequest,
) -> Result<v1::Namespace, Failure> {
    let regions = request.regions.map(Regions::from);
    if let Some(regions) = &regions {
        residency::check_objects(context, caller, &request.name, regions).await?;
    }
    let has_regions = regions.is_some();
    let command = Command::PutNamespace {
        name: request.name.clone(),
        policy: policy(request.home, request.survive)?,
        groups: (request.groups > 0).then_some(request.groups),
        regions,
    };
    if has_regions {
        // Every node enforces the restriction by its own copy of the catalog.
        catalog_sync::commit(context, caller, command).await?;
    } else {
        context
            .groups
            .propose_unique(caller, GroupId::CONTROL, command)
            .await?;
    }
    let catalog = fresh_catalog(context, caller).await?;
    let found = catalog.namespaces.get(&request.name);
    let found = found.ok_or_else(|| Failure::not_found("namespace", request.name))?;
    Ok(describe(&catalog, found))
}

fn describe(catalog: &ControlState, namespace: &Namespace) -> v1::Namespace {
    let groups = catalog.slots.groups(namespace.span);
    let mut placements = groups.iter().filter_map(|group| catalog.placements.get(group));
    let first = GroupId::new(namespace.span.first);
    let splits = catalog.slots.policies.get(&first).copied().unwrap_or_default();
    v1::Namespace {
        made: placements.all(|placement| placement.is_created()),
        group_ids: groups.iter().map(|group| group.get()).collect(),
        current_groups: groups.len() as u64,
        target_groups: splits.target,
        auto_split: splits.auto.map(|auto| v1::AutoSplit {
            bytes: auto.bytes,
            load: auto.load,
            max_groups: Some(auto.groups_max),
        }),
        broken: policy_violation(catalog, namespace).unwrap_or_default(),
        ..namespace.clone().into()
    }
}

/// Why a namespace would not survive the failures that it must: because of the cluster's nodes, or of where its voters are
/// placed.
fn policy_violation(catalog: &ControlState, namespace: &Namespace) -> Option<String> {
    let policy = &namespace.policy;
    let inside = catalog
        .nodes
        .values()
        .filter(|node| namespace.regions.admits(&node.region));
    if let Err(reason) = feasible(policy, inside) {
        return Some(reason);
    }
    let factor = catalog
        .cluster
        .as_ref()
        .map_or(1, |cluster| cluster.replication_factor);
    let required = policy.voters(factor as usize);
    catalog
        .slots
        .groups(namespace.span)
        .into_iter()
        .find_map(|group| {
            let placed = catalog.placements.get(&group)?;
            let voters = catalog
                .nodes
                .values()
                .filter(|node| placed.voters.contains(&node.id));
            let [in_primary, within, ..] = score(policy, voters);
            let satisfied = match policy {
                Policy::Anywhere => true,
                Policy::SurviveZone { .. } => in_primary == required && within >= 3,
                Policy::SurviveRegion { .. } => in_primary == 2 && within == placed.voters.len(),
            };
            (!satisfied || placed.voters.len() < required)
                .then(|| format!("group {group} is not placed so yet"))
        })
}
