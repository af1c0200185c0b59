//! Handles namespace commands: group allocation and placement policies.
//!
//! Invariants: namespace spans never overlap or change; a policy is accepted only if the active nodes can
//! satisfy it.

use std::ops::ControlFlow;

use covey_placement::feasible;
use covey_state::access::project::DEFAULT_NAMESPACE;
use covey_state::id::ViewId;
use covey_state::id::{GroupId, NodeId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_name, ensure, invalid, wrong_state};
use covey_state::record::Record;
use covey_state::slot::{SLOTS, Span};
use covey_state::topology::Cluster;
use covey_state::topology::namespace::{Namespace, Policy};
use covey_state::topology::regions::Regions;

use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology;
use crate::topology::{placement, regions, split};

/// Creates a new cluster's default namespace.
pub(crate) fn put_default(draft: &mut Draft<'_>, groups: u64) {
    let namespace = Namespace {
        name: DEFAULT_NAMESPACE.to_owned(),
        span: Span::initial(groups),
        policy: Policy::Anywhere,
        created_at: draft.now,
        regions: Regions::default(),
    };
    draft.put(Key::Namespace(namespace.name.clone()), namespace);
}

/// Creates a namespace, or changes its policy and regions. Without `regions`, it keeps those that it has.
pub(crate) fn put(
    draft: &mut Draft<'_>,
    name: &str,
    policy: &Policy,
    regions: Option<&Regions>,
    groups: Option<u64>,
) -> PlanResult {
    let cluster = draft.cluster()?;
    check_name("name", name)?;
    let key = Key::Namespace(name.to_owned());
    let existing = draft.get::<Namespace>(&key)?;
    if let Some((existing, groups)) = existing
        .as_ref()
        .zip(groups)
        .filter(|(existing, groups)| existing.span.groups != *groups)
    {
        let reason = format!(
            "{groups}, but namespace `{name}` has {} for ever",
            existing.span.groups
        );
        return Err(invalid("groups", reason).into());
    }
    let current = existing.as_ref().map(|existing| &existing.regions);
    let regions = regions.or(current).cloned().unwrap_or_default();
    if existing
        .as_ref()
        .is_some_and(|existing| existing.policy == *policy && existing.regions == regions)
    {
        return Ok(CommandOutput::Done);
    }
    regions::check_regions(draft, policy, &regions, existing.as_ref())?;
    if existing
        .as_ref()
        .is_none_or(|existing| existing.policy != *policy)
    {
        let nodes = topology::nodes(draft)?;
        feasible(policy, nodes.iter()).map_err(|reason| invalid("policy", reason))?;
    }
    let namespace = match existing {
        Some(existing) => Namespace {
            policy: policy.clone(),
            regions,
            ..existing
        },
        None => {
            let span = allocate_groups(draft, cluster, policy, &regions, groups.unwrap_or(1))?;
            let name = name.to_owned();
            let policy = policy.clone();
            Namespace {
                name,
                span,
                policy,
                created_at: draft.now,
                regions,
            }
        }
    };
    draft.put(key, namespace);
    Ok(CommandOutput::Done)
}

/// Deletes a namespace without entities. Its groups remain, and no longer constrain placement.
pub(crate) fn delete(draft: &mut Draft<'_>, name: &str) -> Result<(), PlanError> {
    let namespace = draft.ready_namespace(name)?;
    ensure(name != DEFAULT_NAMESPACE, "name", || {
        format!("`{name}` holds the model registry and cannot be deleted")
    })?;
    // Its groups would take the remaining log entries with them to any node.
    if !namespace.regions.is_anywhere() {
        let state = format!("restricted to {}", namespace.regions);
        let hint = format!("lift that first with `covey namespace restrict {name} --lift`");
        return Err(wrong_state("namespace", name, state, hint).into());
    }
    let has_rows = |(_, record): &(Key, Record)| matches!(record, Record::View(view) if view.span == namespace.span && !view.loads.is_empty());
    if draft
        .list(&Key::DeletedView(ViewId::new(0)))?
        .iter()
        .any(has_rows)
    {
        return Err(wrong_state(
            "namespace",
            name,
            "still purging the rows of a deleted view",
            "try again shortly",
        )
        .into());
    }
    split::remove_policy(draft, namespace.span)?;
    let spare = Namespace {
        name: namespace.deleted_name(),
        policy: Policy::Anywhere,
        ..namespace
    };
    draft.delete(Key::Namespace(name.to_owned()));
    draft.put(Key::Namespace(spare.name.clone()), spare);
    Ok(())
}

/// Allocates the next groups and spreads them over the nodes that will create them.
fn allocate_groups(
    draft: &mut Draft<'_>,
    cluster: Cluster,
    policy: &Policy,
    regions: &Regions,
    groups: u64,
) -> Result<Span, PlanError> {
    let namespaces = all(draft)?;
    // Spare groups can be on any node.
    if regions.is_anywhere()
        && let Some(spare) = namespaces
            .into_iter()
            .find(|it| it.is_deleted() && it.span.groups == groups && it.policy == *policy)
    {
        draft.delete(Key::Namespace(spare.name));
        return Ok(spare.span);
    }
    let span = Span {
        first: cluster.next_group,
        groups,
    };
    ensure(
        groups.is_power_of_two() && groups <= u64::from(SLOTS),
        "groups",
        || format!("{groups} is not a power of two from 1 to {SLOTS}"),
    )?;
    if span.end() > u64::from(SLOTS) + 1 {
        let what = "data groups of all namespaces".to_owned();
        return Err(Rejection::Limit {
            what,
            limit: u64::from(SLOTS),
        }
        .into());
    }
    let is_eligible =
        |region: &str| regions.admits(region) && policy.home().is_none_or(|home| home == region);
    let nodes = topology::nodes(draft)?;
    let creators = nodes
        .iter()
        .filter(|node| node.accepts_data() && is_eligible(&node.region));
    let creators: Vec<NodeId> = creators.map(|node| node.id).collect();
    if creators.is_empty() {
        return Err(wrong_state(
            "cluster",
            &cluster.name,
            "without an active node",
            "undrain a node first",
        )
        .into());
    }
    for (group, creator) in span.roots().zip(creators.into_iter().cycle()) {
        placement::assign_creator(draft, group, creator);
    }
    draft.put(
        Key::Cluster,
        Cluster {
            next_group: span.end(),
            ..cluster
        },
    );
    Ok(span)
}

/// The policy of a group's namespace. The control group belongs to none and has the default policy.
pub(crate) fn policy_of(draft: &Draft<'_>, group: GroupId) -> Result<Policy, PlanError> {
    let owner = of_group(draft, group)?;
    Ok(owner.map(|namespace| namespace.policy).unwrap_or_default())
}

/// The namespace of a data group.
pub(crate) fn of_group(draft: &Draft<'_>, group: GroupId) -> Result<Option<Namespace>, PlanError> {
    let root = split::table(draft)?.root(group);
    Ok(all(draft)?
        .into_iter()
        .find(|namespace| namespace.span.contains(root)))
}

/// All namespaces.
pub(crate) fn all(draft: &Draft<'_>) -> Result<Vec<Namespace>, PlanError> {
    let mut namespaces = Vec::new();
    draft.scan(&Key::Namespace(String::new()), &mut |_, record| {
        let Record::Namespace(namespace) = record else {
            return ControlFlow::Break(());
        };
        namespaces.push(namespace);
        ControlFlow::Continue(())
    })?;
    Ok(namespaces)
}
