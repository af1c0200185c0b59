//! Checks a namespace's region restriction against the objects in the data groups, and reports what is still outside.
//!
//! The control group checks its own definitions when it applies a restriction.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::governance::graph::Graph;
use covey_state::governance::residency::{Flow, Violation};
use covey_state::topology::NodeState;
use covey_state::topology::namespace::Namespace;
use covey_state::topology::regions::Regions;
use covey_state::{Key, NodeId, Record};

use crate::report::Reports;

/// The objects of the data groups that concern one namespace's restriction.
#[derive(Default)]
struct Findings {
    /// Flows out of the namespace, or into it.
    violations: Vec<Violation>,
    /// For each running job in the namespace, the node that has claimed it.
    coordinators: Vec<NodeId>,
}

/// Rejects new regions for a namespace if a source, dataset, model or job would then violate the residency rule.
pub(crate) async fn check_objects(
    context: &Context,
    caller: &Caller,
    namespace: &str,
    regions: &Regions,
) -> Result<(), Failure> {
    let catalog = context.groups.sync_catalog(caller).await?;
    if !catalog.namespaces.contains_key(namespace)
        || (regions.is_anywhere() && catalog.restricted().next().is_none())
    {
        return Ok(());
    }
    let found = survey(context, caller, namespace, regions).await?;
    match found.violations.into_iter().next() {
        Some(violation) => Err(caller.note_failure(violation.rejection.into(), None)),
        None => Ok(()),
    }
}

/// Why data of a restricted namespace may still be outside its regions; empty once none is. Names no object, because the caller may
/// not be allowed to see it.
pub(crate) async fn pending(
    context: &Context,
    caller: &Caller,
    catalog: &ControlState,
    reports: &Reports,
    namespace: &Namespace,
) -> Vec<String> {
    let name = namespace.name.as_str();
    let regions = &namespace.regions;
    let mut reasons = Vec::new();
    for node in catalog.nodes.values() {
        if node.state == NodeState::Removed
            || regions.admits(&node.region)
            || reports.has_vacated(node.id, name)
        {
            continue;
        }
        let state = if reports.has_responded(node.id) {
            "has not removed its data yet"
        } else {
            "does not respond, and may hold data"
        };
        reasons.push(format!("node {} in region {} {state}", node.id, node.region));
    }
    match survey(context, caller, name, regions).await {
        Ok(found) => {
            if found
                .coordinators
                .iter()
                .any(|node| !catalog.is_inside(*node, regions))
            {
                reasons.push("a job is still running outside".to_owned());
            }
            if found.violations.iter().any(|it| it.namespaces[0] == name) {
                reasons
                    .push("an object outside holds its data; repeat the restriction to name it".to_owned());
            }
        }
        Err(failure) => reasons.push(format!(
            "dependent objects cannot be checked: {}",
            chain(&failure)
        )),
    }
    reasons
}

async fn survey(
    context: &Context,
    caller: &Caller,
    namespace: &str,
    regions: &Regions,
) -> Result<Findings, Failure> {
    let groups = &context.groups;
    let catalog = context.control.current();
    let mut found = Findings::default();
    for group in groups.data_groups() {
        let is_own = catalog.namespace_of(group).is_some_and(|it| it.name == namespace);
        for from in Graph::data_keys() {
            if matches!(from, Key::Alias(..)) {
                continue;
            }
            let mut pages = groups.pages(caller, group, from, same_kind, Consistency::Linearizable);
            while let Some(page) = pages.next().await? {
                let mut flows = Vec::new();
                for (_, record) in &page {
                    flows.extend(Flow::of_record(record));
                    if let Record::Job(job) = record
                        && is_own
                        && !job.state.is_final()
                    {
                        found.coordinators.extend(job.coordinator);
                    }
                }
                let assumed = Some((namespace.to_owned(), regions.clone()));
                let mut violations = groups.violations(caller, flows, assumed).await?;
                violations.retain(|it| it.namespaces.iter().any(|name| name == namespace));
                found.violations.extend(violations);
            }
        }
    }
    Ok(found)
}
